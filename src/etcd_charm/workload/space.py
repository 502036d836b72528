"""Measuring a member's database, and carrying out the steps that free space in etcd's."""

import time
from typing import Final

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import ClusterView
from etcd_charm.cluster.steps import CompactHistory, Defragment, DisarmNoSpace
from etcd_charm.cluster.usage import EarlyCompaction, Usage, add_sample, estimate_growth
from etcd_charm.workload.admin import order_urls
from etcd_charm.workload.interfaces import Maintenance
from etcd_charm.workload.machine.state import SpaceState, StatePart
from etcd_charm.workload.member_metrics import read_gauge

SHORT_HISTORY_S: Final = 3600
"""How long the status mentions an early compaction by the charm: the default retention."""
RECENT_S: Final = 300
"""Time to finish a paged list or to revert a mistake, as in raftkvd."""


def read_revision(metrics: bytes) -> int:
    """Return the revision in a member's metrics."""
    return read_gauge(metrics, "etcd_debugging_mvcc_current_revision")


def _extend(
    state: SpaceState, live_bytes: int, revision: int, engine: str
) -> tuple[dict[int, int], dict[str, int]]:
    """Return the last hour's sizes and revisions, with the present ones."""
    known, now_s = {int(at_s): size for at_s, size in state.live_sizes.items()}, int(time.time())
    samples = add_sample(known, now_s, live_bytes) if live_bytes else known
    revisions = {at_s: one for at_s, one in state.revisions.items() if int(at_s) in samples}
    if samples != known and now_s in samples and engine == "etcd":
        revisions[str(now_s)] = revision
    return dict(samples), revisions


def record(part: StatePart[SpaceState], live_bytes: int, revision: int, engine: str) -> None:
    """Remember a member's size for the trend."""
    samples, revisions = _extend(part.load(), live_bytes, revision, engine)
    part.note(live_sizes={str(at_s): size for at_s, size in samples.items()}, revisions=revisions)


def measure(state: SpaceState, metrics: bytes, engine: str) -> Usage:
    """Return the usage in a member's metrics."""
    now_s, revision = int(time.time()), read_revision(metrics)
    in_use = "etcd_mvcc_db_total_size_in_use_in_bytes"
    live_bytes = read_gauge(metrics, in_use if engine == "etcd" else "raftkv_live_data_bytes")
    samples, revisions = _extend(state, live_bytes, revision, engine)
    settled_s = max((at_s for at_s in samples if now_s - at_s >= RECENT_S), default=0)
    settled = revisions.get(str(settled_s), 0)
    smallest = min((size for at_s, size in samples.items() if at_s >= settled_s), default=0)
    was_compacted = 0 <= now_s - state.compacted_s < SHORT_HISTORY_S
    return Usage(
        live_bytes=live_bytes,
        growth_bytes_per_hour=estimate_growth(samples) if live_bytes else 0,
        is_history_short=was_compacted or bool(read_gauge(metrics, "raftkv_history_shortened")),
        compacted_revision=max(0, read_gauge(metrics, "etcd_debugging_mvcc_compact_revision")),
        early_compaction=EarlyCompaction(state.compacted_s, state.compacted_from_bytes),
        upkeep_failed_s=state.upkeep_failed_s,
        settled_revision=settled if settled <= revision else 0,  # else it was restored
        recent_growth_bytes=max(live_bytes - smallest, 0),
    )


def reclaim(
    part: StatePart[SpaceState],
    members: Maintenance,
    step: CompactHistory | Defragment | DisarmNoSpace,
    view: ClusterView,
) -> None:
    """Carry out a step.

    Raises:
        Retry: it failed. The failure is remembered, so that the next hook does not repeat it at once.
    """
    urls = order_urls(view)
    try:
        match step:
            case CompactHistory(revision, in_use_bytes):
                members.compact(urls, revision, physical=True)
                part.note(compacted_s=int(time.time()), compacted_from_bytes=in_use_bytes)
                members.save_applied_index(urls)  # etcd counts freed pages at its next write
            case Defragment(member_id):
                (member,) = (one for one in view.members if one.member_id == member_id)
                members.defragment(member.client_urls[0])
            case DisarmNoSpace():
                members.save_applied_index(urls)
                members.disarm_alarms(urls, only_nospace=True)
                members.save_applied_index(urls)
    except Retry:
        part.note(upkeep_failed_s=int(time.time()))
        raise
