"""When a unit tries the staged build, what follows from the verdict, and what the status says of it."""

from collections.abc import Iterator

from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.facts import Facts, UnitName
from etcd_charm.cluster.operations.tables import find_event
from etcd_charm.cluster.operations.trial.state import (
    RETRIES,
    TRANSITIONS,
    Cause,
    Event,
    Phase,
    Upgrade,
    Verdict,
)


def must_repeat(facts: Facts) -> bool:
    """Whether the member runs a build without a verdict, so that its trial goes before all else."""
    return facts.engine.upgrade.phase is Phase.ON_TRIAL


def must_wait(facts: Facts) -> bool:
    """Whether the cause that interrupted the last trial is still there.

    Without any quorum, only a trial that may be the cure runs at all: see `rollout.may_upgrade`.
    """
    engine, own = facts.engine, facts.member
    upgrade, disk = engine.upgrade, engine.disk
    if upgrade.phase is not Phase.POSTPONED:
        return False
    has_quorum = facts.view is not None and facts.view.has_quorum
    is_apart = has_quorum and not (own is not None and own.takes_part)
    lasts = {
        Cause.DATA_DISK: disk.is_bad,
        Cause.ROOT_DISK: disk.lacks_scratch_space,
        Cause.NETWORK: is_apart and engine.is_running and not engine.process.is_crashing,
    }
    return upgrade.postponed_by is not None and lasts[upgrade.postponed_by]


def conclude(verdict: Verdict, interruptions: int, *, is_compiled: bool) -> Event:
    """Return how a trial ends, given how often it was interrupted before."""
    happened = {
        Event.PASSED: not verdict.failure,
        Event.REFUSES_DATA: verdict.is_irreversible,
        Event.STOPPED_BY_HAND: verdict.is_stopped_by_hand,
        Event.INTERRUPTED_TOO_OFTEN: verdict.cause and interruptions >= RETRIES,
        Event.INTERRUPTED: verdict.cause,
        Event.COMPILED_FAILED: is_compiled,
    }
    return find_event(TRANSITIONS, Phase.ON_TRIAL, happened) or Event.CHECK_FAILED


def describe_failure(verdict: Verdict, event: Event) -> str:
    """Return the failure that a unit publishes."""
    if verdict.cause is None or event is not Event.INTERRUPTED_TOO_OFTEN:
        return verdict.failure
    return f"interrupted {RETRIES + 1} times: {verdict.cause.value}; resume-refresh tries again"


def list_postponed(unit: UnitName, upgrade: Upgrade) -> Iterator[Condition]:
    """Name the cause for which a unit's trial waits."""
    if upgrade.phase is Phase.POSTPONED and upgrade.postponed_by is not None:
        yield Code.UPGRADE_POSTPONED.report(
            f"the change to {upgrade.staged_version} on {unit} was interrupted: "
            f"{upgrade.postponed_by.value}. It is tried again once that is over"
        )
