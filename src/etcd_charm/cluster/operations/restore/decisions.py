"""What each unit does for a restore. Writes stop before the swap, so none is acknowledged and then lost."""

from dataclasses import replace
from typing import Final

from etcd_charm.cluster.ages import has_passed
from etcd_charm.cluster.facts import Claim, DataState, Facts, UnitName, number_of
from etcd_charm.cluster.interfaces.access import UNKNOWN
from etcd_charm.cluster.operations.restore.state import (
    OTHERS,
    RESTORER,
    Event,
    Phase,
    Restore,
    RestoreFacts,
    RestoreStep,
)
from etcd_charm.cluster.operations.tables import find_event
from etcd_charm.cluster.steps import (
    AppWrites,
    EndLostRestore,
    GiveUpRestore,
    Plan,
    StopMember,
    SwapRestored,
    Waiting,
    WokenBy,
)

SWAP_S: Final = 1
"""The leader's record is the next hook's."""
GATHER_S: Final = 900
"""Members serve until all have heard of a restore, and nobody knows when the last one stopped. One that
began hours later would take all that was written since the operator asked for it. In this time a busy
machine has run its hooks."""
LEAVER_S: Final = 5
"""Juju sends no hook when a unit that leaves is gone, and few hooks to the unit itself."""
STOPPED_S: Final = 20
"""Juju 4.0 does not tell a stopped member that the restorer was removed by force."""
REVISION_STEP: Final = 1_000_000
"""Each record gives all units a hook. A restore adds ten times as much to what is known."""


def find_seen_revision(facts: Facts) -> int:
    """Return the highest revision that is known, although members may be lost."""
    return max(facts.record.revision, facts.view.revision if facts.view else 0)


def decide_revision(facts: Facts) -> int | None:
    """Return the revision that the Juju leader records for a later restore, `None` to leave it."""
    seen = find_seen_revision(facts)
    return seen if facts.is_leader and seen >= facts.record.revision + REVISION_STEP else None


def decide(facts: Facts, order: Restore) -> Plan:
    """Return what this unit does for a restore under way."""
    if order.unit == facts.unit:
        return _decide_restorer(facts, order)
    stop = list_stop(facts, order)
    if facts.engine.is_running and not stop:
        reason = "restoring: serving until all units have heard of it"
        return Plan(waiting=Waiting(reason, WokenBy.PEER))
    reason = f"restoring: stopped, {order.unit} restores"
    is_urgent = facts.is_dying or order.unit not in facts.units_alive
    return Plan(stop, waiting=Waiting(reason, WokenBy.TIMER, LEAVER_S if is_urgent else STOPPED_S))


def list_stop(facts: Facts, order: Restore) -> tuple[StopMember, ...]:
    """Return the step that stops this member for another unit's restore, if it is due.

    A member that does not run needs it too. Its machine would start it at the next boot, and several
    such members may be a majority of the cluster that was replaced.
    """
    if order.unit == facts.unit:
        return ()
    published, is_running = _read_phase(facts.shown.restore_step, order), facts.engine.is_running
    phase = published if published is not None and published in OTHERS else Phase.UNAWARE
    happened = {
        Event.CALLED: is_running and _is_called(facts, order),
        Event.DOWN: not is_running,
        Event.RUNS: is_running,
    }
    event = find_event(OTHERS, phase, happened)
    if event is None or OTHERS[phase][event] is not Phase.STOPPED:
        return ()
    return (StopMember(keeps_manual_stop=_is_stopped_by_hand(facts, order)),)


def _is_called(facts: Facts, order: Restore) -> bool:
    """Whether this member stops now. A leaver does, because Juju sends it few more hooks."""
    is_alone = facts.is_dying or order.unit not in facts.units_alive
    has_called = _find_restorer_phase(facts, order) in (Phase.STOPPING, Phase.SWAPPED)
    return not order.gathers or is_alone or has_called


def _is_stopped_by_hand(facts: Facts, order: Restore) -> bool:
    return facts.engine.manual.is_stopped_since(order.ordered_s, facts.now_s)


def _read_phase(step: RestoreStep | None, order: Restore) -> Phase | None:
    return step.phase if step is not None and step.restore_id == order.restore_id else None


def _find_own_phase(facts: Facts, order: Restore) -> Phase:
    """Return the phase of this unit as the restorer. Knowing nothing of the restore is a failure."""
    local, published = facts.engine.restore, _read_phase(facts.shown.restore_step, order)
    if local.phase is None or local.restore_id != order.restore_id:
        return Phase.FAILED
    if local.phase is Phase.READY and published in (Phase.STOPPING, Phase.FAILED):
        return published  # with a full disk, only the databag remembers a failure
    return local.phase


def _find_restorer_phase(facts: Facts, order: Restore) -> Phase | None:
    if order.unit == facts.unit:
        return _find_own_phase(facts, order)
    steps = {peer.unit: peer.restore_step for peer in (*facts.peers, *facts.leavers)}
    return _read_phase(steps.get(order.unit), order)


def _list_silent(facts: Facts, order: Restore) -> list[UnitName]:
    """Return the other units that stay and have not heard of the restore."""
    heard = {peer.unit for peer in facts.peers if _read_phase(peer.restore_step, order) in OTHERS}
    return sorted(facts.units_alive - {facts.unit} - heard, key=number_of)


def _list_awaited(facts: Facts, order: Restore, phase: Phase) -> frozenset[UnitName]:
    """Return the units whose members have to stop. A leaver may serve until it is gone.

    A unit that is silent after the call to stop was added since. It reads of the restore before it can
    join, so nobody waits, stopped, for its machine.
    """
    added = _list_silent(facts, order) if phase is Phase.STOPPING else []
    return facts.units_known - {facts.unit, *added}


def _list_serving(facts: Facts, order: Restore, phase: Phase) -> list[UnitName]:
    peers = (*facts.peers, *facts.leavers)
    stopped = {p.unit for p in peers if _read_phase(p.restore_step, order) is Phase.STOPPED}
    return sorted(_list_awaited(facts, order, phase) - stopped, key=number_of)


def _list_ungathered(facts: Facts, order: Restore, phase: Phase) -> list[UnitName]:
    return _list_silent(facts, order) if order.gathers and phase is Phase.READY else []


def _describe_timeout(facts: Facts, order: Restore, phase: Phase) -> str:
    if not order.ordered_s or not has_passed(GATHER_S, order.ordered_s, facts.now_s):
        return ""
    if facts.now_s < order.ordered_s:
        return f"the clock of {facts.unit} was set back meanwhile"
    late = _list_ungathered(facts, order, phase) or _list_serving(facts, order, phase)
    text = f"{', '.join(late or [facts.unit])} did not take part within {GATHER_S // 60} minutes"
    full = [unit for unit in late if unit in facts.bad_disks]
    return f"{text}: the disk of {', '.join(full)} is full or read-only" if full else text


def _list_failures(facts: Facts, order: Restore, phase: Phase) -> dict[Event, str]:
    """Return the reason of each event that makes the restorer give up; empty if it has not happened."""
    is_stopped = _is_stopped_by_hand(facts, order)
    return {
        Event.REMOVED: f"{facts.unit} was removed before it restored" if facts.is_dying else "",
        Event.CANCELLED: "it was cancelled" if order.is_cancelled else "",
        Event.STOPPED_BY_HAND: f"{facts.unit} was stopped by hand" if is_stopped else "",
        Event.TIMED_OUT: _describe_timeout(facts, order, phase),
    }


def _decide_restorer(facts: Facts, order: Restore) -> Plan:
    phase = _find_own_phase(facts, order)
    if not RESTORER[phase]:
        return Plan(waiting=Waiting("restoring: recording the outcome", WokenBy.TIMER, SWAP_S))
    if phase is Phase.SWAPPED and _is_stopped_by_hand(facts, order):
        reason = "restoring: stopped by hand, run resume to start it now"
        return Plan(waiting=Waiting(reason, WokenBy.TIMER, STOPPED_S))
    failures, serving = _list_failures(facts, order, phase), _list_serving(facts, order, phase)
    event = find_event(RESTORER, phase, {**failures, Event.ALL_STOPPED: not serving})
    following = phase if event is None else RESTORER[phase][event]
    if event is not None and following is Phase.FAILED:
        waiting = Waiting(f"restoring: given up, {failures[event]}", WokenBy.TIMER, SWAP_S)
        return Plan((GiveUpRestore(order.restore_id, failures[event]),), waiting=waiting)
    if following is Phase.SWAPPED:
        waiting = Waiting("restoring: starting on the restored data", WokenBy.TIMER, SWAP_S)
        return Plan((SwapRestored(order.restore_id),), waiting=waiting)
    awaited = len(_list_awaited(facts, order, phase))
    reason = f"restoring: {awaited - len(serving)} of {awaited} members stopped"
    if silent := _list_ungathered(facts, order, phase):
        reason = f"restoring: waiting for {', '.join(silent)} to hear of it"
    return Plan(waiting=Waiting(reason, WokenBy.TIMER, LEAVER_S))


def list_idle_steps(facts: Facts, order: Restore, why: str) -> tuple[GiveUpRestore, ...]:
    """Return how a restorer gives up that waits for the operator: the others would wait, stopped.

    After the swap, that step completes the restore instead, unless the data went with the storage.
    """
    if order.unit != facts.unit:
        return ()
    phase = _find_own_phase(facts, order)
    can_complete = phase is Phase.SWAPPED and facts.engine.data is DataState.OURS
    if Event.UNABLE in RESTORER[phase] or can_complete:
        return (GiveUpRestore(order.restore_id, f"{facts.unit} {why}"),)
    return ()


def withdraw(order: Restore | None, unit: UnitName, local: RestoreFacts) -> RestoreStep | None:
    """Return what a restorer publishes that can run no steps; `None` if it cannot give up."""
    if order is None or (order.unit, order.restore_id) != (unit, local.restore_id):
        return None
    following = RESTORER[local.phase].get(Event.UNABLE) if local.phase else None
    return RestoreStep(order.restore_id, following) if following else None


def decide_lost(facts: Facts) -> Plan | None:
    """End a restore whose action was cut short after the swap, so that Juju dropped its record.

    Only an application's sole unit swaps within the action. No other unit has data from before, so the
    token may stay. The snapshot may have brought users: that is recorded first.
    """
    if not facts.engine.restore.is_unrecorded:
        return None
    waiting = Waiting("restoring: ending a restore that was cut short", WokenBy.TIMER, SWAP_S)
    if facts.is_leader and facts.record.access != UNKNOWN:
        return Plan(app=AppWrites(access=UNKNOWN), waiting=waiting)
    return Plan(steps=(EndLostRestore(),), waiting=waiting)


def publish_step(facts: Facts) -> RestoreStep | None:
    """Return the phase that this unit publishes after its steps."""
    order = facts.record.restore
    if order is None:
        return None
    if order.unit != facts.unit:
        if not facts.engine.is_running:
            return RestoreStep(order.restore_id, Phase.STOPPED)
        return RestoreStep(order.restore_id, Phase.GATHERED) if order.gathers else None
    phase = _find_own_phase(facts, order)
    if order.gathers and not _list_silent(facts, order):
        phase = RESTORER[phase].get(Event.ALL_GATHERED, phase)
    return RestoreStep(order.restore_id, phase)


def may_serve(order: Restore | None, unit: UnitName, local: RestoreFacts) -> bool:
    """Whether a member may answer this unit. Probes of stopped members would only time out."""
    return order is None or (
        order.unit == unit and local.phase not in (Phase.READY, Phase.SWAPPED)
    )


def needs_leaver(facts: Facts, order: Restore) -> bool:
    """Whether this unit has to take part although it leaves.

    Juju does not announce new databags of peers to a dying unit. So a dying leader cannot learn how a
    restore on another unit ends: it leaves, and the next leader records the outcome.
    """
    is_member = facts.engine.data is DataState.OURS
    return order.unit == facts.unit or (is_member and not facts.is_leader)


def refuse_cancel(facts: Facts, order: Restore) -> str:
    """Return why it is too late to cancel a restore; empty if it is not."""
    match _find_restorer_phase(facts, order):
        case Phase.RESTORED:
            return "the restored data serves already: restore another snapshot instead"
        case Phase.SWAPPED:
            return f"{order.unit} is starting on the restored data: see juju status"
    return ""


def cancel(facts: Facts, order: Restore) -> Restore | None:
    """Return what an operator leaves of a restore on the Juju leader: a request, or nothing.

    The restorer may swap its data at this very moment, and then only it can tell. It cannot while the
    member of this unit runs, because it waits for all others to stop.
    """
    is_unswapped = order.unit == facts.unit or facts.engine.is_running
    return None if is_unswapped else replace(order, is_cancelled=True)


def decide_outcome(facts: Facts, order: Restore) -> AppWrites:
    """Return how the Juju leader ends a restore, if it is over."""
    if order.unit not in facts.units_known:
        reason = f"{order.unit}, which had the restored data, is gone"
        return AppWrites(ends_restore=True, restore_failure=reason)
    phase = _find_restorer_phase(facts, order)
    if phase is Phase.RESTORED:
        claim = Claim(order.unit, order.token, facts.settings.engine)
        return AppWrites(
            claim=claim, replaces_claim=True, cluster_id="", ends_restore=True, access=UNKNOWN
        )
    if phase is not Phase.FAILED:
        return AppWrites()
    if order.is_cancelled:
        return AppWrites(ends_restore=True)
    problems = {peer.unit: peer.restore_problem for peer in (*facts.peers, *facts.leavers)}
    problems[facts.unit] = facts.engine.restore.problem
    reason = problems[order.unit] or f"{order.unit} went on with the former data"
    return AppWrites(ends_restore=True, restore_failure=reason)
