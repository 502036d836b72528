"""Replacing a member whose data is damaged, diverged, outdated or gone.

| the unit sees | it |
|---|---|
| damage, and a healthy majority without its member | asks for the turn to restart |
| its turn | stops the member and removes it from the cluster |
| a quorum that no longer lists the member | sets the data aside |
| an empty data directory | joins like a new unit |
| its new member votes | returns the turn, verifies the copy, and deletes those of earlier repairs |

The member is always replaced, never refilled: one that has forgotten its votes or acknowledged entries
can undo a committed write. The turn keeps repairs apart from each other and from restarts.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from etcd_charm.cluster.ages import format_age, has_passed
from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.damage import Cause, Damage
from etcd_charm.cluster.facts import (
    ClusterView,
    DataState,
    Facts,
    MemberId,
    MemberView,
    UnitName,
    name_member,
)
from etcd_charm.cluster.members import refresh
from etcd_charm.cluster.members.turns import holds_turn
from etcd_charm.cluster.steps import (
    BeginRepair,
    FinishRepair,
    Plan,
    RemoveMember,
    SetDataAside,
    Waiting,
    WokenBy,
)

REPAIR: Final = "repair"
"""What a unit publishes in place of a configuration when it needs the turn for a repair."""
DAY_S: Final = 86_400
WINDOW_S: Final = 7 * DAY_S
REPAIRS_MAX: Final = 3
"""More in one window point to a bad disk or bad memory, and each copy loads the leader."""
LOG_RESERVE_BYTES: Final = 192 << 20
"""Room for the new member's first log segments."""
NEXT_STEP_S: Final = 1
ELECTION_RETRY_S: Final = 10
SALVAGE: Final = "run restore; without a snapshot, run restore salvage=true"
FILES_LOST: Final = "its open files were moved or destroyed"
RESCUE: Final = {
    "raftkv": "move them back, or run snapshot, then restore. Do not restart it first",
    # etcd reads a snapshot by path, and goes on writing to the files that it has open.
    "etcd": "stop it, move them back and run resume, or run restore",
}


def find_damage(facts: Facts) -> Damage | None:
    """Return why this unit's member has to be replaced, if it does."""
    engine, view, own = facts.engine, facts.view, facts.member
    if engine.data is DataState.DAMAGED:
        return engine.storage.damage
    has_run = engine.manual.has_lost_files or (own is not None and own.name)
    if engine.data is DataState.NEW and has_run:
        return Damage(Cause.EMPTY)
    if view is None or not view.has_quorum:
        return None
    if _is_replaced(facts, view):
        return Damage(Cause.OUTDATED, "the cluster has removed the member that wrote it")
    if own is None:
        return None
    is_outvoted = engine.data is DataState.OURS and own.member_id in facts.diverged
    if is_outvoted and has_healthy_majority(facts, view):
        return Damage(Cause.DIVERGED, "check-consistency found another hash on a majority")
    return None


def _is_replaced(facts: Facts, view: ClusterView) -> bool:
    """Whether the data is that of a member which was replaced since, or was removed as dead."""
    found, own = facts.engine.storage.identity, facts.member
    if facts.engine.data is not DataState.OURS or found is None:
        return False
    if any(one.member_id == found.member_id for one in view.members):
        return False
    return facts.unit in facts.removed_as_dead if own is None else not own.is_reachable


def decide_repair(facts: Facts) -> Plan | None:
    """Return the next move of a repair, up to the empty data directory; `None` without damage."""
    damage, view, own = find_damage(facts), facts.view, facts.member
    if damage is None:
        return None
    if view is None or not has_healthy_majority(facts, view):
        return _decide_without_majority(facts, damage)
    rejoining = Waiting(f"repairing: {damage}", WokenBy.TIMER, NEXT_STEP_S)
    if (
        own is None
        and facts.engine.data is DataState.OURS
        and (found := facts.engine.storage.identity)
    ):
        return Plan(steps=(BeginRepair(MemberId(found.member_id), damage),), waiting=rejoining)
    if own is None:
        if facts.unit in facts.removed_as_dead and (obstacle := _check_room(facts, view, damage)):
            return Plan(blocked=obstacle)
        step = SetDataAside(str(damage), is_repair=facts.engine.storage.repairs.is_under_way)
        return Plan(steps=(step,), waiting=rejoining)
    is_serving = facts.engine.data is DataState.OURS
    if not is_serving and (obstacle := _find_obstacle(facts, view, own, damage)):
        return Plan(blocked=obstacle)
    if not own.is_learner and not holds_turn(facts):
        waiting = Waiting(f"{damage}: waiting for its turn to be repaired", WokenBy.PEER)
        return Plan(waiting=waiting, restart_wanted=REPAIR)
    # A member that serves wrong values stops even if its repair then has to wait for the operator.
    removal = () if is_serving else (RemoveMember(own.member_id, str(damage)),)
    steps = (BeginRepair(own.member_id, damage), *removal)
    return Plan(steps=steps, waiting=rejoining, restart_wanted=REPAIR if holds_turn(facts) else "")


def has_healthy_majority(facts: Facts, view: ClusterView) -> bool:
    """Whether a majority of the present voters is healthy and caught up without this member.

    A member takes part only if a linearizable read through it has just succeeded.
    """
    suspects = set(map(name_member, (facts.unit, *facts.internal_errors)))
    healthy = sum(
        voter.is_sound
        and not voter.is_full
        and voter.name not in suspects
        and voter.member_id not in facts.diverged
        for voter in view.voters
    )
    return view.has_quorum and healthy > len(view.voters) // 2


def _decide_without_majority(facts: Facts, damage: Damage) -> Plan:
    view, has_lost_files = facts.view, facts.engine.manual.has_lost_files
    is_untried = facts.engine.upgrade.is_pending and facts.unit not in refresh.list_failures(facts)
    if is_untried and damage.cause is Cause.DAMAGED and not has_lost_files:
        # A faulty engine can call sound data damaged on every member, so a rollback must get through.
        waiting = Waiting(f"{damage}: trying the staged engine", WokenBy.TIMER, NEXT_STEP_S)
        return Plan(steps=(refresh.make_upgrade(facts),), waiting=waiting)
    if has_lost_files and _is_only_copy(facts):
        return Plan(
            blocked=replace(
                Code.DATA_LOST.report(FILES_LOST), remedy=RESCUE[facts.settings.engine]
            )
        )
    if _is_only_copy(facts):
        lost = Code.DATA_LOST.report(f"{damage}, and no other member has a copy")
        return Plan(blocked=replace(lost, remedy=SALVAGE) if can_salvage(facts) else lost)
    # Without a quorum, the others may have lost their files too and still answer.
    can_wait = view is not None and (view.has_quorum or not has_lost_files)
    reachable = sum(one.is_reachable for one in facts.other_voters)
    if view is not None and can_wait and reachable > len(view.voters) // 2:
        reason = f"{damage}: waiting for a healthy majority"
        return Plan(waiting=Waiting(reason, WokenBy.TIMER, ELECTION_RETRY_S))
    cause = FILES_LOST if has_lost_files else str(damage)
    if has_lost_files and facts.settings.engine == "raftkv":
        cause += " (run snapshot before a restart)"
    text = f"{cause}, and the members that answer are no majority"
    return Plan(blocked=Code.REPAIR_NEEDS_MAJORITY.report(text))


def _is_only_copy(facts: Facts) -> bool:
    return not (facts.other_voters or facts.has_shown_members or facts.silent_units)


def can_salvage(facts: Facts) -> bool:
    """Whether this unit has the only copy of the data, and `raftkvctl salvage` may read most of it."""
    damage = facts.engine.storage.damage
    is_damaged = damage is not None and damage.cause is Cause.DAMAGED
    return is_damaged and facts.settings.engine == "raftkv" and _is_only_copy(facts)


def _find_obstacle(
    facts: Facts, view: ClusterView, own: MemberView, damage: Damage
) -> Condition | None:
    earlier = sum(
        member_id != own.member_id and not has_passed(WINDOW_S, started_s, facts.now_s)
        for member_id, started_s in facts.engine.storage.repairs.started_s
    )
    if earlier >= REPAIRS_MAX:
        return Code.REPAIRED_TOO_OFTEN.report(
            f"{damage}, after {earlier} repairs in a week", unit=facts.unit
        )
    return _check_room(facts, view, damage)


def _check_room(facts: Facts, view: ClusterView, damage: Damage) -> Condition | None:
    # The leader's snapshot and the store that is built from it exist side by side for a moment.
    needed = 2 * max(one.db_size_bytes for one in view.members) + LOG_RESERVE_BYTES
    disk = facts.engine.disk
    if damage.cause is not Cause.EMPTY and disk.total_bytes and disk.free_bytes < needed:
        return Code.REPAIR_NEEDS_SPACE.report(
            f"{damage}, and a new copy needs {needed >> 20} MiB of the data disk, which has "
            f"{disk.free_bytes >> 20} MiB free"
        )
    return None


def _has_rejoined(facts: Facts) -> bool:
    own = facts.member
    is_voting = own is not None and own.takes_part and not own.is_learner
    return is_voting and facts.engine.data is DataState.OURS and find_damage(facts) is None


def keep_turn(facts: Facts, plan: Plan) -> Plan:
    """Ask for the turn, or keep it, until the new member votes."""
    is_rejoining = facts.engine.storage.repairs.is_under_way and not _has_rejoined(facts)
    is_needed = plan.restart_wanted == REPAIR or (is_rejoining and holds_turn(facts))
    if not is_needed or plan.blocked or _is_locked_out(facts):
        return plan
    return replace(plan, restart_wanted=REPAIR, turn_done=facts.shown.turn_done)


def _is_locked_out(facts: Facts) -> bool:
    """Whether this unit cannot join because etcd accepts no learner while a voter is down.

    That voter may be damaged too, and would wait for the turn for ever.
    """
    view = facts.view
    if facts.settings.engine != "etcd" or view is None or facts.member is not None:
        return False
    return not all(voter.is_reachable for voter in view.voters)


def decide_finish(facts: Facts) -> FinishRepair | None:
    """Return the last step of a repair once it is due."""
    return (
        FinishRepair()
        if facts.engine.storage.repairs.is_under_way and _has_rejoined(facts)
        else None
    )


def list_repairing(facts: Facts, plan: Plan) -> list[UnitName]:
    """Return the units that are being repaired, or wait for that."""
    wishes = {peer.unit: peer.restart_wanted for peer in facts.peers}
    wishes[facts.unit] = plan.restart_wanted
    return [unit for unit in sorted(facts.units_alive) if wishes.get(unit) == REPAIR]


def list_notes(facts: Facts) -> Iterator[Condition]:
    """Report each repair for a day, because its cause may be a failing disk."""
    times = {peer.unit: peer.repaired_s for peer in facts.peers}
    times[facts.unit] = facts.engine.storage.repairs.last_s
    for unit, at_s in sorted(times.items()):
        if at_s and not has_passed(DAY_S, at_s, facts.now_s):
            yield Code.REPAIRED.report(f"repaired {unit} {format_age(facts.now_s - at_s)} ago")
