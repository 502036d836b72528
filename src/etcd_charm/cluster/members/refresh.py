"""Rolling out a new engine: who is next, and when the rollout halts.

| who | sees | does |
|---|---|---|
| each unit | a new charm or resource | stages the engine beside the present one, and shows that |
| Juju leader | all units show the same build | names the unit that is next: followers first |
| that unit | its name, and its turn to restart | tests the engine, tries it, and keeps it or returns |
| Juju leader | that unit has upgraded | names the next one, unless it is to pause |
| Juju leader | that unit shows a failure | names no other: the operator rolls back or tries again |

Naming a unit only orders the rollout. The lock is the turn to restart; see `turns`.
"""

from collections.abc import Iterator
from dataclasses import replace

from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.facts import Facts, Refresh, UnitName, number_of
from etcd_charm.cluster.operations.tables import Work
from etcd_charm.cluster.operations.trial import decisions as trial
from etcd_charm.cluster.operations.trial.state import Upgrade
from etcd_charm.cluster.steps import UpgradeMember

FROM_CHARM = "charm-"
FROM_BUNDLE = "bundle-"
"""How the names of raftkv's builds begin."""
AUTO = "-auto"
"""Ends the name of the charm's build if each machine chooses its compiled or its interpreted wheel."""


def find_refresh(facts: Facts) -> Refresh:
    """Return the record of the build that is staged here; a blank one if the leader has none."""
    build, record = facts.engine.upgrade.staged, facts.record.refresh
    return record if record is not None and record.build == build else Refresh(build)


def list_upgrades(facts: Facts) -> dict[UnitName, Upgrade]:
    """Return the engines of the units that stay and have shown themselves."""
    shown = {peer.unit: peer.upgrade for peer in facts.peers if peer.peer_url}
    shown[facts.unit] = facts.engine.upgrade
    return {unit: shown[unit] for unit in sorted(shown) if unit in facts.units_alive}


def list_pending(facts: Facts) -> list[UnitName]:
    """Return the units that have yet to upgrade."""
    return [unit for unit, upgrade in list_upgrades(facts).items() if upgrade.is_pending]


def list_failures(facts: Facts) -> dict[UnitName, Upgrade]:
    """Return the units on which the build that is staged here has failed in the present attempt."""
    record = find_refresh(facts)
    return {
        unit: upgrade
        for unit, upgrade in list_upgrades(facts).items()
        if upgrade.forbids(Work.ROLLOUT)
        and upgrade.staged == record.build
        and upgrade.attempt >= record.attempt
    }


def is_paused(facts: Facts) -> bool:
    """Whether the rollout waits for `resume-refresh` after a unit that has upgraded."""
    record, pending = find_refresh(facts), list_pending(facts)
    if not pending or record.unit in pending or record.begun <= record.resumed:
        return False
    policy = facts.settings.refresh_pause
    return policy == "all" or (policy == "first" and not record.resumed)


def decide_refresh(facts: Facts) -> Refresh | str | None:
    """Return what the Juju leader records: the next unit, an empty text for the end, or nothing."""
    shown = list_upgrades(facts)
    if not facts.is_leader or len({upgrade.staged for upgrade in shown.values()}) != 1:
        return None  # the refresh has not reached all units yet
    record, pending = find_refresh(facts), list_pending(facts)
    if not pending:
        return "" if facts.record.refresh is not None and not _has_failure(shown) else None
    if record.unit in pending or list_failures(facts) or is_paused(facts):
        return None
    if set(facts.internal_errors) - set(pending) and not record.skips_checks:
        return None  # an upgraded member has begun to fail since its check
    unit = min(pending, key=lambda unit: _rank(facts, unit))
    return replace(record, unit=unit, begun=record.begun + 1)


def _has_failure(shown: dict[UnitName, Upgrade]) -> bool:
    return any(upgrade.failure for upgrade in shown.values())


def _rank(facts: Facts, unit: UnitName) -> tuple[bool, bool, int]:
    """Members that are not sound go first, because all others wait for them. The Raft leader is last."""
    view = facts.view
    member = view.find(unit, "") if view else None
    if view is None or member is None:
        return True, True, -number_of(unit)
    return member.is_sound, member.member_id == view.leader_id, -number_of(unit)


def make_upgrade(facts: Facts) -> UpgradeMember:
    """Return the step with all checks that the cluster allows at this moment."""
    record, view, own = find_refresh(facts), facts.view, facts.member
    is_checked = not record.skips_checks
    can_serve = (
        facts.engine.is_running
        and view is not None
        and view.has_quorum
        and (view.standby is None or view.standby.phase == "following")
        and own is not None
        and not own.is_learner
    )
    must_serve = is_checked and (can_serve or trial.must_repeat(facts))
    return UpgradeMember(record.attempt, is_checked, must_serve)


def describe_rollback(application: str, upgrade: Upgrade) -> str:
    """Return the command that makes the current build the staged one again."""
    version, attach = upgrade.current_version, f"juju attach-resource {application}"
    if upgrade.current.startswith(FROM_BUNDLE):
        return f"{attach} raftkv=<bundle of {version}>"
    if not upgrade.current.startswith(FROM_CHARM):
        return f"{attach} etcd=<etcd {version}>"
    if upgrade.staged.startswith(FROM_BUNDLE):
        return f"{attach} raftkv=<empty file>"
    if upgrade.staged == upgrade.current + AUTO:
        return f"juju config {application} compiled-engine=false"
    if upgrade.current == upgrade.staged + AUTO:
        return f"juju config {application} compiled-engine=true"
    return f"juju refresh {application} --path <charm of {version}>"


def _name_change(upgrade: Upgrade) -> str:
    return "rollback" if upgrade.is_rollback else "upgrade"


def _name_undoing(upgrade: Upgrade) -> str:
    return "cancel it" if upgrade.is_rollback else "roll back"


def find_version_being_replaced(facts: Facts) -> str:
    """Return the version that a rollback has yet to remove from some unit; empty if there is none.

    Juju shows whichever version a unit reported last as the application's. Units report this one until
    all have rolled back, so that the first does not announce the end.
    """
    leaving = (one for one in list_upgrades(facts).values() if one.is_rollback)
    return next((one.current_version for one in leaving), "")


def _describe_failure(unit: UnitName, upgrade: Upgrade) -> Condition:
    text = (
        f"{_name_change(upgrade)} to {upgrade.staged_version} failed on {unit} ({upgrade.failure})"
    )
    if not upgrade.is_pending:
        return Code.UPGRADE_IRREVERSIBLE.report(f"{text}, and the former engine refuses the data")
    rollback = describe_rollback(unit.partition("/")[0], upgrade)
    return Code.UPGRADE_FAILED.report(
        f"{text}, which stays on {upgrade.current_version}",
        undo=_name_undoing(upgrade),
        command=rollback,
    )


def list_unit_conditions(facts: Facts) -> Iterator[Condition]:
    """Yield what a unit says of its own engine."""
    own = facts.engine.upgrade
    if facts.unit in list_failures(facts):
        yield _describe_failure(facts.unit, own)
    elif own.is_pending:
        text = f"{_name_change(own)} to {own.staged_version} pending"
        yield Code.CHANGE_PENDING.report(text)
    yield from trial.list_postponed(facts.unit, own)
    if reason := facts.engine.build.compiled_failure:
        yield Code.COMPILED_DROPPED.report(
            f"runs interpreted: the compiled engine failed ({reason})"
        )


def list_app_conditions(facts: Facts) -> Iterator[Condition]:
    """Yield how far the rollout is."""
    failures, pending, shown = list_failures(facts), list_pending(facts), list_upgrades(facts)
    for unit, upgrade in failures.items():
        yield _describe_failure(unit, upgrade)
    if failures or not pending:
        return
    for unit in pending:
        yield from trial.list_postponed(unit, shown[unit])
    former = shown[pending[0]]
    done = sum(one.staged == former.staged and not one.is_pending for one in shown.values())
    progress = f"{former.staged_version} ({done} of {len(shown)} units done)"
    if not is_paused(facts):
        verb = "rolling back" if former.is_rollback else "upgrading"
        yield Code.UPGRADING.report(f"{verb} to {progress}")
        return
    application = facts.unit.partition("/")[0]
    yield Code.UPGRADE_PAUSED.report(
        f"paused the {_name_change(former)} to {progress}",
        unit=find_refresh(facts).unit,
        application=application,
        undo=_name_undoing(former),
        command=describe_rollback(application, former),
    )
