"""When the charm leaves a member alone, because a person is at work or has to choose between two states."""

from typing import Final

from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.facts import ClusterView, DataState, Facts, UnitName, name_member
from etcd_charm.cluster.manual_work import WAIT_S
from etcd_charm.cluster.members.membership import REMOVED
from etcd_charm.cluster.members.repair import has_healthy_majority
from etcd_charm.cluster.notices import Notice
from etcd_charm.cluster.steps import RemoveMember, SetDataAside, StartMember, Step

CODES: Final = (Code.DATA_MISPLACED, Code.STOPPED_BY_HAND, Code.CLUSTER_SPLIT)
EMPTIED_WAIT_S: Final = 120
"""Emptying the data directory is also how people ask for a repair, and that one can lose nothing."""
POLL_S: Final = 20
"""No event announces that somebody has started the member, or has moved its files."""


def find_manual_work(facts: Facts) -> Condition | None:
    """Return why the charm must neither start this member nor touch its data."""
    manual, view, own = facts.engine.manual, facts.view, facts.member
    if manual.stray is not None:
        return Code.DATA_MISPLACED.report(
            f"unmanaged data in {manual.stray.found}",
            data=manual.stray.expected,
            retry_after_s=POLL_S,
        )
    if manual.stop is None:
        return None
    is_emptied = manual.stop.is_emptied and own is not None and own.name
    is_spare = is_emptied and view is not None and has_healthy_majority(facts, view)
    left_s = (EMPTIED_WAIT_S if is_spare else WAIT_S) - manual.stop.idle_s
    if left_s <= 0:
        return None
    event = "stopped and changed by hand" if manual.stop.has_changed_data else "stopped by hand"
    text = f"{event}, starts in {-(-left_s // 60)} min"
    return Code.STOPPED_BY_HAND.report(text, retry_after_s=POLL_S)


def find_split(facts: Facts) -> Condition | None:
    """Return that the units hold two clusters, as after a restore or a forced start on only some."""
    view, found = facts.view, facts.engine.storage.identity
    if view is None or facts.engine.data in (DataState.FOREIGN, DataState.UNKNOWN):
        return None  # the token tells which cluster is the application's
    urls = {peer.unit: peer.client_url for peer in facts.peers} | {facts.unit: facts.serving_url}
    apart = {unit for unit in facts.units_alive if urls.get(unit) in view.rival_urls}
    has_others = bool(facts.other_voters) or facts.member is None
    if found and has_others and view.cluster_id not in (0, found.cluster_id):
        apart.add(facts.unit)
    apart = apart or _list_outcast_majority(facts, view)
    if not apart:
        return None
    text = f"two clusters: {' '.join(sorted(apart))}, and the rest"
    return Code.CLUSTER_SPLIT.report(text, retry_after_s=POLL_S)


def _list_outcast_majority(facts: Facts, view: ClusterView) -> set[UnitName]:
    """Return this unit and the others that the list lacks, if they were a majority.

    A manual forced start removes them without comparing logs, so they may hold writes that it lacks.
    """
    engine = facts.engine
    if not view.has_quorum or facts.member is not None or engine.data is DataState.NEW:
        return set()
    if engine.storage.is_homeless or engine.rebuild.stopped_for or not facts.shown.member_id:
        return set()
    units = {
        facts.unit,
        *(peer.unit for peer in facts.peers if peer.member_id),
    } & facts.units_alive
    listed = {member.name for member in view.members}
    outcast = {unit for unit in units - facts.record.dead_units if name_member(unit) not in listed}
    return outcast if len(outcast) > len(view.members) else set()


def find_undone(facts: Facts, step: Step) -> Notice | None:
    """Return which manual change a step undoes."""
    engine = facts.engine
    if isinstance(step, StartMember) and engine.manual.stop is not None:
        return Notice.STOP
    if step == SetDataAside(REMOVED) and not (
        engine.storage.is_homeless or engine.rebuild.stopped_for
    ):
        return Notice.REMOVAL
    if isinstance(step, RemoveMember) and facts.view is not None:
        unstarted = (one for one in facts.view.members if not one.name and one != facts.member)
        return Notice.ADDITION if step.member_id in {one.member_id for one in unstarted} else None
    return None
