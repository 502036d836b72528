"""What each unit does for a rebuild, and with data that a rebuild has given up.

The log of a unit that leaves counts too. Juju shows a leaver no new databags of its peers, so a Juju leader
that leaves cannot compare logs. It calls the rebuild off instead of going with its own.

The storage of removed units may come back with new units, and be a majority of the previous list. So each
member notes on its storage which rebuild it has outlived, and data without that note stays stopped.
Where nothing was rebuilt, Raft allows no second majority, and the data starts: its vote may be needed.

Only logs that this cluster can continue from count. A unit that was paused during a restore still
has the previous cluster's, whose terms say nothing here. Nor do those of a log that the last rebuild has
given up: an earlier rebuild may have raised them just as far.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from etcd_charm.cluster.ages import format_age, has_passed
from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.facts import DataState, Facts, UnitName, number_of
from etcd_charm.cluster.notices import REPORTED_S
from etcd_charm.cluster.operations.rebuild.state import (
    LEADER,
    UNITS,
    Event,
    Finding,
    LogPosition,
    Phase,
    Rebuild,
    RebuildFailure,
    RebuildStep,
    Stage,
)
from etcd_charm.cluster.operations.tables import find_event
from etcd_charm.cluster.steps import (
    AppWrites,
    ForceAlone,
    Plan,
    StopForRebuild,
    Waiting,
    WokenBy,
)

SOON_S: Final = 1
LEAVER_S: Final = 5
ELECTION_S: Final = 15
"""A majority that runs gets this long to elect a leader before its members stop."""
WITHOUT_LOG: Final = (DataState.NEW, DataState.FOREIGN, DataState.DAMAGED)
GIVEN_UP: Final = (
    "waiting for the cluster to answer with a quorum: this storage is from before a rebuild; if the "
    "quorum is lost, run rebuild-cluster again"
)


def decide(facts: Facts, order: Rebuild) -> Plan:
    """Return what this unit does for a rebuild under way."""
    phase = _find_phase(facts, order)
    is_manual = facts.engine.manual.is_stopped_since(order.ordered_s, facts.now_s)
    if phase is Phase.UNAWARE:
        following = _find_first_phase(facts, order)
        if following is Phase.STOPPED:
            waiting = Waiting("rebuilding: stopped to compare logs", WokenBy.TIMER, SOON_S)
            return Plan((StopForRebuild(order.rebuild_id, is_manual),), waiting=waiting)
        why = "the cluster has a quorum" if following is Phase.REFUSED else "an election may end"
        return Plan(waiting=Waiting(f"rebuilding: not stopping, {why}", WokenBy.TIMER, LEAVER_S))
    if order.unit == facts.unit and phase is Phase.STOPPED:
        if is_manual:
            reason = "rebuilding: stopped by hand, run resume to start it now"
            return Plan(waiting=Waiting(reason, WokenBy.TIMER, LEAVER_S))
        waiting = Waiting("rebuilding: continuing alone", WokenBy.TIMER, SOON_S)
        return Plan((ForceAlone(order.rebuild_id),), waiting=waiting)
    if facts.is_leader:
        missing = _list_missing(facts, order)
        reason = f"rebuilding: waiting for {', '.join(missing)}" if missing else "rebuilding"
        return Plan(waiting=Waiting(reason, WokenBy.TIMER, LEAVER_S))
    who = order.unit or "the comparison of all logs"
    woken_by = WokenBy.TIMER if facts.is_dying else WokenBy.PEER
    return Plan(waiting=Waiting(f"rebuilding: waiting for {who}", woken_by, LEAVER_S))


def _find_phase(facts: Facts, order: Rebuild) -> Phase:
    """Return the phase that this machine has stored. A refusal rests on each hook's own probe instead."""
    local = facts.engine.rebuild
    return local.phase if local.rebuild_id == order.rebuild_id else Phase.UNAWARE


def _find_first_phase(facts: Facts, order: Rebuild) -> Phase:
    """Return whether a unit that has not stopped does so now, refuses, or has to look again.

    Once a survivor is named, a quorum is the survivor's own.
    """
    view, since_s = facts.view, facts.engine.process.no_quorum_since_s
    happened = {Event.NO_QUORUM: True}
    is_ours = view is not None and f"{view.cluster_id:x}" == facts.record.cluster_id
    if view is not None and is_ours and order.stage is Stage.COMPARING:
        has_majority = sum(voter.is_reachable for voter in view.voters) > len(view.voters) // 2
        is_lasting = bool(since_s) and has_passed(ELECTION_S, since_s, facts.now_s)
        happened = {Event.QUORUM: view.has_quorum, Event.NO_QUORUM: is_lasting or not has_majority}
    event = find_event(UNITS, Phase.UNAWARE, happened)
    return Phase.UNAWARE if event is None else UNITS[Phase.UNAWARE][event]


def needs_leaver(facts: Facts, order: Rebuild) -> bool:
    """Whether this unit has to take part although it leaves. Its log may be the most recent."""
    if order.stage is Stage.CHOSEN:
        return order.unit == facts.unit
    return facts.engine.data is DataState.OURS


def is_final(order: Rebuild) -> bool:
    """Whether the survivor may have removed the other members already."""
    return order.stage is Stage.CHOSEN


def describe_hold(facts: Facts) -> str:
    """Return why a stopped member must not start on its data; empty if it may."""
    done = facts.record.rebuilt
    if done is None or facts.member is not None or not _is_left_behind(facts):
        return ""
    if done.rebuild_id not in facts.engine.rebuild.stopped_for:
        return GIVEN_UP
    return (
        f"waiting for an answer of {done.unit}, which continued alone; if it is lost, remove it by "
        "force and run rebuild-cluster again"
    )


def _is_left_behind(facts: Facts) -> bool:
    """Whether the last rebuild went on without this unit's data."""
    done, engine = facts.record.rebuilt, facts.engine
    if done is None:
        return False
    is_from_before = engine.storage.is_homeless and engine.rebuild.outlived != done.rebuild_id
    return is_from_before or done.rebuild_id in engine.rebuild.stopped_for


def find_outlived(facts: Facts) -> str:
    """Return the rebuild that this unit's member is now known to have outlived, if that is news."""
    done, view = facts.record.rebuilt, facts.view
    if done is None or view is None or not view.has_quorum or facts.member is None:
        return ""
    is_news = facts.engine.is_running and facts.engine.rebuild.outlived != done.rebuild_id
    return done.rebuild_id if is_news else ""


def has_failed(facts: Facts) -> bool:
    """Whether the last rebuild could not start this member, which has had no quorum since."""
    done, local = facts.record.rebuilt, facts.engine.rebuild
    if done is None or local.phase is not Phase.FAILED:
        return False
    return local.rebuild_id == done.rebuild_id != local.outlived


def find_obstacle(facts: Facts) -> str:
    """Return why a rebuild cannot succeed: no unit that is left has the data, or nobody compares it."""
    if (
        facts.is_dying
        and facts.engine.data is DataState.OURS
        and not facts.engine.membership.has_left
    ):
        return (
            f"{facts.unit} is leaving, so it cannot lead a rebuild, and it may have the most recent "
            "data: switch its machine off until another unit leads, start it again, and run the "
            "action on the new leader"
        )
    has_data = facts.engine.data not in WITHOUT_LOG or facts.has_shown_members
    if facts.has_lost_voters or not has_data:
        return "no unit has the data of the cluster: restore a snapshot"
    return ""


def publish_step(facts: Facts) -> RebuildStep | None:
    """Return the phase that this unit publishes after its steps."""
    order = facts.record.rebuild
    if order is None:
        return None
    phase = _find_phase(facts, order)
    if phase is Phase.UNAWARE:
        is_refused = _find_first_phase(facts, order) is Phase.REFUSED
        return RebuildStep(order.rebuild_id, Phase.REFUSED) if is_refused else None
    position = LogPosition() if facts.engine.data in WITHOUT_LOG else facts.engine.rebuild.position
    is_left_behind = phase is Phase.STOPPED and _is_left_behind(facts)
    return RebuildStep(order.rebuild_id, phase, position, is_left_behind)


def _list_steps(facts: Facts, order: Rebuild) -> dict[UnitName, RebuildStep]:
    """Return what each unit in the model has published for this rebuild, this one included."""
    steps = {peer.unit: peer.rebuild_step for peer in (*facts.peers, *facts.leavers)}
    steps[facts.unit] = publish_step(facts)
    return {
        unit: step
        for unit, step in steps.items()
        if step is not None and step.rebuild_id == order.rebuild_id and unit in facts.units_known
    }


def _list_missing(facts: Facts, order: Rebuild) -> list[UnitName]:
    """Return the units in the model that have not answered yet.

    A unit that was added since has no log: nobody waits, stopped, for its machine.
    """
    awaited = facts.units_known & order.units if order.units else facts.units_known
    return sorted(awaited - set(_list_steps(facts, order)), key=number_of)


def _list_logs(facts: Facts, steps: dict[UnitName, RebuildStep]) -> dict[UnitName, LogPosition]:
    """Return the logs to choose from: those that go on from the last rebuild, or else all.

    The log of a learner that has not caught up with that rebuild is not one of those.
    """
    logs = {unit: step.position for unit, step in steps.items() if step.position != LogPosition()}
    before = facts.record.rebuilt.term if facts.record.rebuilt else 0
    present = {unit: end for unit, end in logs.items() if not steps[unit].is_left_behind}
    return present if any(end.term > before for end in present.values()) else logs


def _choose_survivor(facts: Facts, order: Rebuild, logs: dict[UnitName, LogPosition]) -> Rebuild:
    if facts.settings.engine == "etcd" and any(one.term == 1 for one in logs.values()):
        # An earlier charm published this in the place of every term of etcd.
        logs = {unit: LogPosition(1, one.index) for unit, one in logs.items()}
    best = max(logs, key=lambda unit: (logs[unit], unit in facts.units_alive, -number_of(unit)))
    return replace(order, unit=best, term=logs[best].term)


def decide_outcome(facts: Facts, order: Rebuild) -> AppWrites:
    """Return how the Juju leader goes on with a rebuild."""
    steps, missing = _list_steps(facts, order), _list_missing(facts, order)
    logs, survivor = _list_logs(facts, steps), steps.get(order.unit)
    serving = sorted((unit for unit in steps if steps[unit].phase is Phase.REFUSED), key=number_of)
    happened = {
        Finding.REFUSAL: serving,
        Finding.LEAVING: missing and facts.is_dying,
        Finding.NO_LOG: not (missing or logs),
        Finding.ALL_STOPPED: not missing,
        Finding.SURVIVOR_GONE: order.unit not in facts.units_known,
        Finding.SURVIVOR_STARTED: survivor is not None and not UNITS[survivor.phase],
    }
    finding = find_event(LEADER, order.stage, happened)
    if finding is None:
        return AppWrites()
    match LEADER[order.stage][finding]:
        case Stage.CHOSEN:
            return AppWrites(rebuild=_choose_survivor(facts, order, logs))
        case Stage.DONE:
            failure = RebuildFailure(f"{order.unit} did not start alone", facts.now_s)
            is_failed = steps[order.unit].phase is Phase.FAILED
            return AppWrites(
                ends_rebuild=True, rebuilt=order, rebuild_failure=failure if is_failed else None
            )
    reasons = {
        Finding.REFUSAL: f"the cluster has a quorum, as seen from {', '.join(serving)}",
        Finding.LEAVING: f"{facts.unit}, which led it, was removed",
        Finding.NO_LOG: "no unit has the data of the cluster",
        Finding.SURVIVOR_GONE: f"{order.unit}, which was to continue alone, is gone",
    }
    failure = RebuildFailure(reasons[finding], facts.now_s)
    return AppWrites(ends_rebuild=True, rebuild_failure=failure)


def list_notes(facts: Facts) -> Iterator[Condition]:
    """Report for a day why the last rebuild did not happen."""
    failure = facts.record.rebuild_failure
    if failure is not None and not has_passed(REPORTED_S, failure.at_s, facts.now_s):
        age = format_age(facts.now_s - failure.at_s)
        yield Code.REBUILD_CALLED_OFF.report(f"rebuild called off {age} ago: {failure.reason}")
