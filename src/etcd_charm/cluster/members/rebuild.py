"""Recovery after the quorum is lost for good.

| who | sees | does |
|---|---|---|
| each unit | a rebuild is recorded | stops its engine, shows the last term and index of its log |
| Juju leader | all units in the model show theirs | names the survivor: highest term, then index |
| survivor | its own name | starts once as the only member, with its whole log |
| Juju leader | survivor shows `rebuilt`, or `failed` | the rebuild is over |

The others then find that they are not on the list: they move their data aside and join again. Until
they have seen the list they stay stopped, because together they may be a majority of the former one.
A unit that is in the model and does not answer may hold a fresher log, so the rebuild waits for it
until it answers or is removed by force. So units that come back later never have a majority.

The log of a unit that leaves counts too. Juju shows a leaver no new databags of its peers, so a Juju leader
that leaves cannot compare logs. It calls the rebuild off instead of going with its own.

The storage of removed units may come back with new units, and be such a majority too. So each member
notes on its storage which rebuild it has outlived, and data without that note stays stopped as well.
Where nothing was rebuilt, Raft allows no second majority, and the data starts: its vote may be needed.

Only logs that this cluster can continue from count. A unit that was paused during a restore still
has the former cluster's, whose terms say nothing here. Nor do those of a log that the last rebuild has
given up: an earlier rebuild may have raised them just as far.
"""

from etcd_charm.cluster.facts import (
    DataState,
    Facts,
    LogPosition,
    Rebuild,
    RebuildState,
    UnitName,
    number_of,
)
from etcd_charm.cluster.steps import (
    AppWrites,
    ForceAlone,
    Plan,
    StopForRebuild,
    Waiting,
    WokenBy,
)

SOON_S = 1
LEAVER_S = 5
WITHOUT_LOG = (DataState.NEW, DataState.FOREIGN, DataState.DAMAGED)
LEFT_BEHIND = "left-behind"
"""Shown in the place of `stopped` for a log that the last rebuild has given up."""
GIVEN_UP = (
    "waiting for the cluster to answer with a quorum: this storage is from before a rebuild; if the "
    "quorum is lost, run rebuild-cluster again"
)


def decide_rebuild(facts: Facts) -> Plan | None:
    """Return what this unit does for a rebuild under way, `None` if there is none."""
    order = facts.record.rebuild
    if order is None:
        return None
    if facts.engine.rebuild_id != order.rebuild_id:
        waiting = Waiting("rebuilding: stopped to compare logs", WokenBy.TIMER, SOON_S)
        return Plan(steps=(StopForRebuild(order.rebuild_id),), waiting=waiting)
    if order.unit == facts.unit and facts.engine.rebuild_state is RebuildState.STOPPED:
        waiting = Waiting("rebuilding: continuing alone", WokenBy.TIMER, SOON_S)
        return Plan(steps=(ForceAlone(order.rebuild_id),), waiting=waiting)
    if facts.is_leader:
        missing = sorted(list_missing(facts, order), key=number_of)
        reason = f"rebuilding: waiting for {', '.join(missing)}" if missing else "rebuilding"
        return Plan(waiting=Waiting(reason, WokenBy.TIMER, LEAVER_S))
    who = order.unit or "the comparison of all logs"
    woken_by = WokenBy.TIMER if facts.is_dying else WokenBy.PEER
    return Plan(waiting=Waiting(f"rebuilding: waiting for {who}", woken_by, LEAVER_S))


def describe_hold(facts: Facts) -> str:
    """Return why a stopped member must not start on its data; empty if it may."""
    done = facts.record.rebuilt
    if done is None or facts.member is not None or not _is_left_behind(facts):
        return ""
    if done.rebuild_id not in facts.engine.stopped_for:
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
    is_from_before = engine.is_homeless and engine.outlived != done.rebuild_id
    return is_from_before or done.rebuild_id in engine.stopped_for


def find_outlived(facts: Facts) -> str:
    """Return the rebuild that this unit's member is now known to have outlived, if that is news."""
    done, view = facts.record.rebuilt, facts.view
    if done is None or view is None or not view.has_quorum or facts.member is None:
        return ""
    is_news = facts.engine.is_running and facts.engine.outlived != done.rebuild_id
    return done.rebuild_id if is_news else ""


def has_failed(facts: Facts) -> bool:
    """Whether the last rebuild could not start this member, which has had no quorum since."""
    done, engine = facts.record.rebuilt, facts.engine
    if done is None or engine.rebuild_state is not RebuildState.FAILED:
        return False
    return engine.rebuild_id == done.rebuild_id != engine.outlived


def find_obstacle(facts: Facts) -> str:
    """Return why a rebuild cannot succeed: no unit that is left has the data, or nobody compares it."""
    if facts.is_dying and facts.engine.data is DataState.OURS and not facts.engine.has_left:
        return (
            f"{facts.unit} is leaving, so it cannot lead a rebuild, and it may have the most recent "
            "data: switch its machine off until another unit leads, start it again, and run the "
            "action on the new leader"
        )
    has_data = facts.engine.data not in WITHOUT_LOG or facts.has_shown_members
    if facts.has_lost_voters or not has_data:
        return "no unit has the data of the cluster: restore a snapshot"
    return ""


def describe_step(facts: Facts) -> str:
    """Return what this unit shows its peers: `a1b2 stopped 3 712`."""
    order = facts.record.rebuild
    if order is None or facts.engine.rebuild_id != order.rebuild_id:
        return ""
    position = LogPosition() if facts.engine.data in WITHOUT_LOG else facts.engine.position
    state = facts.engine.rebuild_state.value
    if facts.engine.rebuild_state is RebuildState.STOPPED and _is_left_behind(facts):
        state = LEFT_BEHIND
    return f"{order.rebuild_id} {state} {position.term} {position.index}"


def parse_step(text: str, order: Rebuild) -> tuple[str, LogPosition] | None:
    """Return state and position of what a unit shows for this rebuild."""
    words = text.split()
    if len(words) != 4 or words[0] != order.rebuild_id:
        return None
    return words[1], LogPosition(int(words[2]), int(words[3]))


def list_shown(facts: Facts, order: Rebuild) -> dict[UnitName, tuple[str, LogPosition]]:
    """Return what each unit in the model shows, this one included."""
    texts = {peer.unit: peer.rebuild_step for peer in (*facts.peers, *facts.leavers)}
    texts[facts.unit] = describe_step(facts)
    parsed = {unit: parse_step(text, order) for unit, text in texts.items()}
    return {unit: step for unit, step in parsed.items() if step and unit in facts.units_known}


def list_missing(facts: Facts, order: Rebuild) -> frozenset[UnitName]:
    """Return the units in the model that do not show their log yet.

    A unit that was added since has none: nobody waits, stopped, for its machine.
    """
    awaited = facts.units_known & order.units if order.units else facts.units_known
    return awaited - set(list_shown(facts, order))


def _list_logs(
    facts: Facts, shown: dict[UnitName, tuple[str, LogPosition]]
) -> dict[UnitName, LogPosition]:
    """Return the logs to choose from: those that go on from the last rebuild, or else all.

    The log of a learner that has not caught up with that rebuild is not one of those.
    """
    logs = {unit: end for unit, (_, end) in shown.items() if end != LogPosition()}
    before = facts.record.rebuilt.term if facts.record.rebuilt else 0
    present = {unit: end for unit, end in logs.items() if shown[unit][0] != LEFT_BEHIND}
    return present if any(end.term > before for end in present.values()) else logs


def decide_outcome(facts: Facts) -> AppWrites:
    """Return how the Juju leader goes on with a rebuild."""
    order = facts.record.rebuild
    if order is None or not facts.is_leader:
        return AppWrites()
    shown = list_shown(facts, order)
    if not order.unit:
        if list_missing(facts, order):
            return AppWrites(rebuild="") if facts.is_dying else AppWrites()
        with_log = _list_logs(facts, shown)
        if not with_log:
            return AppWrites(rebuild="")
        if facts.settings.engine == "etcd" and any(one.term == 1 for one in with_log.values()):
            # An earlier charm showed this in the place of every term of etcd.
            with_log = {unit: LogPosition(1, one.index) for unit, one in with_log.items()}
        alive = facts.units_alive
        best = max(with_log, key=lambda unit: (with_log[unit], unit in alive, -number_of(unit)))
        return AppWrites(rebuild=order.name_survivor(best, with_log[best].term))
    if order.unit not in facts.units_known:
        return AppWrites(rebuild="")
    state = shown[order.unit][0] if order.unit in shown else ""
    if state in (RebuildState.REBUILT.value, RebuildState.FAILED.value):
        # A start that took too long may have removed the others all the same.
        return AppWrites(rebuild="", rebuilt=order)
    return AppWrites()
