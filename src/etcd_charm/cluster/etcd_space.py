"""Keeping the engine `etcd` within its quota: early compaction, defragmentation, and ending NOSPACE.

raftkvd does all that itself. For etcd the Juju leader does it, one step per hook, and only while all
members are healthy and none is about to restart.
"""

from typing import Final

from etcd_charm.cluster.ages import has_passed
from etcd_charm.cluster.disk import DISK_FULL_BYTES
from etcd_charm.cluster.facts import ClusterView, Facts, MemberView, name_member
from etcd_charm.cluster.steps import CompactHistory, Defragment, DisarmNoSpace, Step
from etcd_charm.cluster.usage import COMPACT_PERCENT

FORECAST_FACTOR: Final = 6
"""Writes are at risk if so many times the last five minutes' growth would fill the quota."""
URGENT_PERCENT: Final = 95
"""The last level that triggers a hook before etcd refuses writes."""
PROGRESS_PERCENT: Final = 2
"""A compaction that frees less of the quota shows that the data is live."""
RETRY_PERCENT: Final = 10
"""After such a compaction, the database has to grow by this much of the quota before the next."""
FULL_PERCENT: Final = 80
"""Of the quota, in file size. That is what etcd compares with the quota."""
WORTHWHILE_PERCENT: Final = 10
"""Of the quota: the least that defragmenting a full member has to free."""
DISARM_PERCENT: Final = 90
FRAGMENTED_PERCENT: Final = 45
FRAGMENTED_BYTES: Final = 100 << 20
"""OpenShift's etcd operator defragments at these two thresholds."""
VOTERS_FOR_ROUTINE: Final = 3
"""A member serves nobody while it is defragmented. With fewer voters that pauses the whole cluster."""
FAILURE_PAUSE_S: Final = 600
COMPACTION_MEMORY_S: Final = 3600


def decide_space(facts: Facts) -> Step | None:
    """Return the next step that frees space, if one is due and safe."""
    view = facts.view
    if facts.settings.engine != "etcd" or not facts.is_leader or view is None:
        return None
    if not _is_calm(facts, view):
        return None
    if not view.alarms:
        return _decide_compaction(facts, view) or _decide_defragmentation(facts, view)
    if step := _decide_defragmentation(facts, view):  # first, because it costs no history
        return step
    largest = max(member.db_size_bytes for member in view.members)
    has_room = largest * 100 < facts.settings.quota_bytes * DISARM_PERCENT
    return DisarmNoSpace() if has_room else _decide_compaction(facts, view)


def _is_calm(facts: Facts, view: ClusterView) -> bool:
    is_healthy = all(m.takes_part and not m.is_learner and not m.is_full for m in view.members)
    is_changing = facts.units_known != facts.units_alive or any(
        peer.restart_wanted for peer in facts.peers
    )
    return (
        view.has_quorum
        and is_healthy
        and not is_changing
        and all(alarm.startswith("NOSPACE") for alarm in view.alarms)
        and has_passed(FAILURE_PAUSE_S, facts.engine.usage.upkeep_failed_s, facts.now_s)
    )


def _decide_compaction(facts: Facts, view: ClusterView) -> CompactHistory | None:
    """Drop the older half of the history, which spares what watchers and the archiver still need.

    Nothing goes unless writes are at risk, and the last five minutes stay until a refusal is imminent.
    etcd does not tell how much of its data is history, so only the result shows whether that helps.
    """
    usage, percent = facts.engine.usage, facts.settings.quota_bytes // 100
    in_use = max(member.db_in_use_bytes for member in view.members)
    history = view.revision - usage.compacted_revision
    if not facts.settings.compacts_early or history <= 1 or in_use < COMPACT_PERCENT * percent:
        return None
    last = usage.early_compaction
    is_recent = not has_passed(COMPACTION_MEMORY_S, last.at_s, facts.now_s)
    change = in_use - last.in_use_bytes
    was_futile = is_recent and -PROGRESS_PERCENT * percent < change < RETRY_PERCENT * percent
    if was_futile and not view.alarms:
        return None
    revision = view.revision if was_futile else view.revision - history // 2
    if not view.alarms:
        left, growth = facts.settings.quota_bytes - in_use, usage.recent_growth_bytes
        if growth * FORECAST_FACTOR < left:
            return None
        if growth < left or in_use < URGENT_PERCENT * percent:
            revision = min(revision, usage.settled_revision)
    return (
        CompactHistory(revision, in_use) if revision > max(usage.compacted_revision, 1) else None
    )


def _decide_defragmentation(facts: Facts, view: ClusterView) -> Defragment | None:
    """Choose a follower before the leader. The new file needs room beside the old one."""
    cramped = {name_member(peer.unit) for peer in facts.peers if peer.lacks_room_for_copy}
    if lacks_room_for_copy(facts):
        cramped.add(name_member(facts.unit))
    due = [m for m in view.members if m.name not in cramped and _is_fragmented(facts, view, m)]
    member = min(due, key=lambda one: (one.member_id == view.leader_id, one.name), default=None)
    return Defragment(member.member_id) if member else None


def _is_fragmented(facts: Facts, view: ClusterView, member: MemberView) -> bool:
    size, quota = member.db_size_bytes, facts.settings.quota_bytes
    unused = size - member.db_in_use_bytes
    if size * 100 >= quota * FULL_PERCENT and unused * 100 >= quota * WORTHWHILE_PERCENT:
        return True
    is_sparse = unused >= FRAGMENTED_BYTES and unused * 100 >= size * FRAGMENTED_PERCENT
    return is_sparse and len(view.voters) >= VOTERS_FOR_ROUTINE


def lacks_room_for_copy(facts: Facts) -> bool:
    """Whether a defragmentation would fill this unit's disk, which ends an etcd."""
    disk, own = facts.engine.disk, facts.member
    if facts.settings.engine != "etcd" or own is None or not disk.total_bytes:
        return False
    return disk.free_bytes < own.db_size_bytes + DISK_FULL_BYTES
