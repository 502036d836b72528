"""``/metrics`` in Prometheus' text form, under etcd 3.4's names, so that its dashboards and alerts work.

The number of series is fixed by the methods served and the members known; keys and users never
make one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from etcdwire.data_classes import frozen
from etcdwire.errors import CODE_NAMES, Code
from etcdwire.messages import AlarmType
from etcdwire.release import COMMIT, VERSION
from etcdwire.soundness import UNSOUND_S
from raftkv.api.interfaces import (
    Backend,
    Consensus,
    PeerHealth,
    QuotaUsage,
    StandbyControl,
    list_reachable,
)
from raftkv.api.measures.counters import Histogram, Metrics
from raftkv.api.measures.processes import Processes, Usage
from raftkv.api.settings import Limits
from raftkv.api.v3.watch import WatchService
from raftkv.api.versions import API_VERSION
from raftkv.replica.state.local import LocalState
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import Phase
from raftkv.replica.state.unflushed import Unflushed
from raftkv.values import NO_MEMBER

CONTENT_TYPE: Final = b"text/plain; version=0.0.4; charset=utf-8"


@frozen
class MetricSources:
    """What the metrics are read from."""

    metrics: Metrics
    consensus: Consensus
    state: ReplicatedState
    local: LocalState
    unflushed: Unflushed
    backend: Backend
    quota: QuotaUsage
    standby: StandbyControl
    peers: PeerHealth
    watch: WatchService
    limits: Limits


@frozen
class Figure:
    """One unlabelled figure."""

    name: str
    kind: str
    text: str
    value: Callable[[MetricSources], float]


def _count_served(sources: MetricSources, method: bytes) -> int:
    return sources.metrics.methods[b"/etcdserverpb.KV/" + method].ok


FIGURES: Final = (
    Figure(
        "etcd_server_has_leader",
        "gauge",
        "Whether this member knows a leader: 1 or 0.",
        lambda of: int(of.consensus.leader_id != NO_MEMBER),
    ),
    Figure(
        "etcd_server_is_leader",
        "gauge",
        "Whether this member leads: 1 or 0.",
        lambda of: int(of.consensus.leader_id == of.consensus.member_id),
    ),
    Figure(
        "etcd_server_is_learner",
        "gauge",
        "Whether this member has no vote: 1 or 0.",
        lambda of: int(of.consensus.status.is_learner),
    ),
    Figure(
        "raftkv_log_sync_stalled",
        "gauge",
        f"Whether an entry has waited {UNSOUND_S} s or more for this member's disk: 1 or 0.",
        lambda of: int(of.backend.is_unsound),
    ),
    Figure(
        "etcd_server_leader_changes_seen_total",
        "counter",
        "Leaders that this member has seen.",
        lambda of: of.metrics.leader_changes,
    ),
    Figure(
        "etcd_server_heartbeat_send_failures_total",
        "counter",
        "Heartbeats that could not be sent because this member was busy.",
        lambda _: 0,
    ),
    Figure(
        "etcd_server_proposals_committed_total",
        "gauge",
        "Log index up to which batches of proposals are committed.",
        lambda of: of.consensus.status.commit_index,
    ),
    Figure(
        "etcd_server_proposals_applied_total",
        "gauge",
        "Log index up to which batches of proposals are applied.",
        lambda of: of.consensus.status.applied_index,
    ),
    Figure(
        "etcd_server_proposals_pending",
        "gauge",
        "Batches of proposals of this member without a result yet.",
        lambda of: of.consensus.status.pending_count,
    ),
    Figure(
        "etcd_server_proposals_failed_total",
        "counter",
        "Proposals that ended without a result.",
        lambda of: of.metrics.proposals_failed,
    ),
    Figure(
        "etcd_server_read_indexes_failed_total",
        "counter",
        "Linearizable reads and questions about leases that ended without an answer.",
        lambda of: of.metrics.reads_failed,
    ),
    Figure(
        "etcd_server_slow_apply_total",
        "counter",
        "Turns of the loop that took longer than --experimental-warning-apply-duration.",
        lambda of: of.metrics.slow_turns,
    ),
    Figure(
        "etcd_server_health_success",
        "counter",
        "Health checks that succeeded.",
        lambda of: of.metrics.health_success,
    ),
    Figure(
        "etcd_server_health_failures",
        "counter",
        "Health checks that failed.",
        lambda of: of.metrics.health_failures,
    ),
    Figure(
        "etcd_server_quota_backend_bytes",
        "gauge",
        "Bytes in use at which writes are refused.",
        lambda of: of.limits.quota_bytes,
    ),
    Figure(
        "etcd_mvcc_db_total_size_in_bytes",
        "gauge",
        "Size of the backend's file.",
        lambda of: of.backend.size_bytes(),
    ),
    Figure(
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "gauge",
        "Bytes of it in use.",
        lambda of: of.backend.used_bytes(),
    ),
    Figure(
        "raftkv_live_data_bytes",
        "gauge",
        "About how many bytes a compaction of all history would leave in use.",
        lambda of: of.quota.live_bytes,
    ),
    Figure(
        "raftkv_history_shortened",
        "gauge",
        "Whether early compaction has made history shorter than configured: 1 or 0.",
        lambda of: int(of.quota.is_history_shortened),
    ),
    Figure(
        "etcd_mvcc_put_total",
        "counter",
        "Keys written, here or by another member's clients.",
        lambda of: of.metrics.puts + of.unflushed.count(deletions=False),
    ),
    Figure(
        "etcd_mvcc_delete_total",
        "counter",
        "Keys deleted, here or by another member's clients.",
        lambda of: of.metrics.deletes + of.unflushed.count(deletions=True),
    ),
    Figure(
        "etcd_mvcc_range_total",
        "counter",
        "Range requests that this member has served.",
        lambda of: _count_served(of, b"Range") + _count_served(of, b"RangeStream"),
    ),
    Figure(
        "etcd_mvcc_txn_total",
        "counter",
        "Transactions that this member has served.",
        lambda of: _count_served(of, b"Txn"),
    ),
    Figure(
        "etcd_disk_wal_write_bytes_total",
        "gauge",
        "Bytes written to the log.",
        lambda of: of.metrics.count_log_bytes(),
    ),
    Figure(
        "etcd_debugging_mvcc_keys_total",
        "gauge",
        "Keys that exist.",
        lambda of: of.state.kv.index.live_count,
    ),
    Figure(
        "etcd_debugging_auth_revision",
        "gauge",
        "Grows with each change of users or roles.",
        lambda of: of.state.auth.revision,
    ),
    Figure(
        "etcd_debugging_mvcc_current_revision",
        "gauge",
        "Revision of the store.",
        lambda of: of.state.kv.revision,
    ),
    Figure(
        "etcd_debugging_mvcc_compact_revision",
        "gauge",
        "Revision up to which history was compacted.",
        lambda of: of.state.kv.compact_revision,
    ),
    Figure(
        "etcd_debugging_mvcc_watcher_total",
        "gauge",
        "Watchers of v3.",
        lambda of: of.local.hub.watchers_count,
    ),
    Figure(
        "etcd_debugging_mvcc_pending_events_total",
        "gauge",
        "Events that slow watchers have yet to get.",
        lambda of: sum(s.lagging.count_pending(of.state.kv.revision) for s in of.watch.streams),
    ),
    Figure(
        "etcd_debugging_mvcc_db_compaction_keys_total",
        "counter",
        "Rows that compactions have deleted.",
        lambda of: of.metrics.compacted,
    ),
    Figure(
        "etcd_debugging_store_expires_total",
        "counter",
        "Keys of v2 whose time was over.",
        lambda of: of.local.counts_v2.get(("expire", True), 0),
    ),
    Figure(
        "etcd_debugging_store_watchers",
        "gauge",
        "Watchers of v2.",
        lambda of: of.local.history_v2.waiters_count,
    ),
    Figure(
        "etcd_network_client_grpc_received_bytes_total",
        "counter",
        "Bytes of v3 requests, over gRPC and JSON, counted as protobuf.",
        lambda of: sum(method.received_bytes for method in of.metrics.methods.values()),
    ),
    Figure(
        "etcd_network_client_grpc_sent_bytes_total",
        "counter",
        "Bytes of v3 responses, over gRPC and JSON, counted as protobuf.",
        lambda of: sum(method.sent_bytes for method in of.metrics.methods.values()),
    ),
    Figure(
        "raftkv_stderr_dropped_lines_total",
        "counter",
        "Log lines dropped because standard error was not read, including the workers'.",
        lambda of: of.metrics.count_dropped_lines(),
    ),
    Figure(
        "raftkv_log_start_index",
        "gauge",
        "The last entry that the log no longer holds: who lacks it is sent a snapshot.",
        lambda of: of.consensus.status.log_start,
    ),
    Figure(
        "raftkv_loop_longest_turn_seconds",
        "gauge",
        "The longest turn of the loop since this was last read.",
        lambda of: of.metrics.longest_turn_s,
    ),
    Figure(
        "raftkv_loop_longest_lag_seconds",
        "gauge",
        "By how much a timer came too late at most, since this was last read.",
        lambda of: of.metrics.longest_lag_s,
    ),
    Figure(
        "raftkv_log_longest_sync_seconds",
        "gauge",
        "The longest sync of the log since this was last read.",
        lambda of: of.metrics.log_sync.longest,
    ),
    Figure(
        "raftkv_backend_longest_commit_seconds",
        "gauge",
        "The longest commit of the backend since this was last read.",
        lambda of: of.metrics.backend_commit.longest,
    ),
)


def render(sources: MetricSources) -> bytes:
    """All metrics now."""
    metrics = sources.metrics
    lines: list[str] = []
    for figure in FIGURES:
        lines += _head(figure.name, figure.kind, figure.text)
        lines.append(f"{figure.name} {_text(figure.value(sources))}")
    metrics.longest_turn_s = 0.0
    metrics.longest_lag_s = 0.0
    metrics.log_sync.longest = metrics.backend_commit.longest = 0.0
    lines += _labelled(sources)
    lines += _standby(sources)
    lines += _histogram(
        "etcd_disk_wal_fsync_duration_seconds", "Syncs of the log.", [("", metrics.log_sync)]
    )
    lines += _histogram(
        "etcd_disk_backend_commit_duration_seconds",
        "Commits of the backend.",
        [("", metrics.backend_commit)],
    )
    lines += _reach(sources)
    lines += _alarms(sources)
    lines += _peers(sources)
    lines += _methods(sources)
    lines += _process(metrics.processes.measure())
    return ("\n".join(lines) + "\n").encode()


def render_process() -> bytes:
    """The metrics of a process that is no member."""
    return ("\n".join(_process(Processes().measure())) + "\n").encode()


def _text(value: float) -> str:
    return str(value) if isinstance(value, int) else f"{value:.9g}"


def _head(name: str, kind: str, text: str) -> list[str]:
    return [f"# HELP {name} {text}", f"# TYPE {name} {kind}"]


def _labelled(sources: MetricSources) -> Iterator[str]:
    yield from _head("etcd_server_id", "gauge", "This member's id, as a label.")
    yield f'etcd_server_id{{server_id="{sources.consensus.member_id:x}"}} 1'
    yield from _head("etcd_server_version", "gauge", "The API level served, as a label.")
    yield f'etcd_server_version{{server_version="{API_VERSION}"}} 1'
    yield from _head("raftkv_build_info", "gauge", "The engine's version and commit, as labels.")
    yield f'raftkv_build_info{{commit="{COMMIT}",version="{VERSION}"}} 1'
    yield from _head("etcd_cluster_version", "gauge", "The cluster's API level, as a label.")
    level = API_VERSION.rpartition(".")[0]
    yield f'etcd_cluster_version{{cluster_version="{level}"}} 1'
    yield from _head(
        "raftkv_cluster_level", "gauge", "What all members understand (raftkv's own)."
    )
    yield f"raftkv_cluster_level {sources.consensus.membership.level}"


def _standby(sources: MetricSources) -> Iterator[str]:
    """How far a standby is, from the member that reads its primary."""
    state = sources.standby.state
    name = "raftkv_standby"
    yield from _head(name, "gauge", "Whether this cluster follows another one: 1 or 0.")
    yield f"{name} {int(state.phase in (Phase.COPYING, Phase.FOLLOWING))}"
    progress = sources.standby.report()
    if progress is None:
        return
    behind = max(progress.source_revision - sources.state.kv.revision, 0)
    yield from _head(f"{name}_behind_revisions", "gauge", "Revisions behind the primary.")
    yield f"{name}_behind_revisions {behind}"
    yield from _head(f"{name}_behind_seconds", "gauge", "Seconds behind the primary.")
    yield f"{name}_behind_seconds {progress.lag_s:.9g}"


def _histogram(name: str, text: str, rows: list[tuple[str, Histogram]]) -> Iterator[str]:
    """``rows``: (labels with a comma behind, metrics)."""
    if not rows:
        return
    yield from _head(name, "histogram", text)
    for labels, histogram in rows:
        reached = 0
        for bound, count in zip(histogram.bounds, histogram.counts, strict=False):
            reached += count
            yield f'{name}_bucket{{{labels}le="{bound:g}"}} {reached}'
        reached += histogram.counts[-1]
        yield f'{name}_bucket{{{labels}le="+Inf"}} {reached}'
        plain = f"{{{labels.rstrip(',')}}}" if labels else ""
        yield f"{name}_sum{plain} {histogram.total:g}"
        yield f"{name}_count{plain} {reached}"


def _reach(sources: MetricSources) -> Iterator[str]:
    """Who belongs to the cluster, itself included as in etcd, and whom this member reaches."""
    members = sorted(sources.consensus.membership.members)
    local = f'Local="{sources.consensus.member_id:x}"'
    yield from _head("etcd_network_known_peers", "gauge", "Members of the cluster: 1.")
    for peer in members:
        yield f'etcd_network_known_peers{{{local},Remote="{peer:x}"}} 1'
    reached = list_reachable(sources.consensus, sources.peers)
    text = "Whether this member reaches another one: 1 or 0."
    yield from _head("etcd_network_active_peers", "gauge", text)
    for peer in members:
        if peer != sources.consensus.member_id:
            value = int(peer in reached)
            yield f'etcd_network_active_peers{{{local},Remote="{peer:x}"}} {value}'


def _alarms(sources: MetricSources) -> Iterator[str]:
    name = "etcd_debugging_server_alarms"
    yield from _head(name, "gauge", "Alarms that are raised, of every member: 1 or 0.")
    active = sources.state.alarms.active  # one stops writes even if its ID is no member's
    for member in sorted(
        {*sources.consensus.membership.members, *(member for member, _ in active)}
    ):
        for kind in (AlarmType.CORRUPT, AlarmType.NOSPACE):
            value = int((member, kind) in active)
            yield f'{name}{{alarm_type="{kind.name}",server_id="{member:x}"}} {value}'


def _peers(sources: MetricSources) -> Iterator[str]:
    members = sources.consensus.membership.members
    peers = [(f"{i:x}", p) for i, p in sorted(sources.metrics.peers.items()) if i in members]
    trips = [(f'To="{name}",', peer.round_trip + peer.probes) for name, peer in peers]
    yield from _histogram(
        "etcd_network_peer_round_trip_time_seconds",
        "Round trips to a peer: a probe every 30 seconds, and a leader's heartbeats.",
        [(labels, histogram) for labels, histogram in trips if histogram.count],
    )
    for name, label, text, value in (
        ("sent_bytes", "To", "Bytes sent to a peer.", "sent_bytes"),
        ("received_bytes", "From", "Bytes received from a peer.", "received_bytes"),
        ("sent_failures", "To", "Messages that could not be sent to a peer.", "send_failures"),
    ):
        if peers:
            yield from _head(f"etcd_network_peer_{name}_total", "counter", text)
        for peer_name, peer in peers:
            count = getattr(peer, value)
            yield f'etcd_network_peer_{name}_total{{{label}="{peer_name}"}} {count}'


def _methods(sources: MetricSources) -> Iterator[str]:
    methods = sorted(sources.metrics.methods.values(), key=lambda m: (m.service, m.method))
    labels = {
        m: f'grpc_method="{m.method}",grpc_service="{m.service}",grpc_type="{m.kind}"'
        for m in methods
    }
    yield from _head("grpc_server_started_total", "counter", "Calls begun.")
    for method in methods:
        yield f"grpc_server_started_total{{{labels[method]}}} {method.started}"
    yield from _head("grpc_server_handled_total", "counter", "Calls ended, by code.")
    for method in methods:
        yield f'grpc_server_handled_total{{grpc_code="OK",{labels[method]}}} {method.ok}'
        for code, name in _FAILURES:  # zeros too: rate() misses what a series begins with
            count = method.failed.get(code, 0)
            yield f'grpc_server_handled_total{{grpc_code="{name}",{labels[method]}}} {count}'
    for direction, text in (("received", "Messages received."), ("sent", "Messages sent.")):
        yield from _head(f"grpc_server_msg_{direction}_total", "counter", text)
        for method in methods:
            count = getattr(method, direction)
            if method.kind == "unary":
                count = method.started if direction == "received" else method.ok
            yield f"grpc_server_msg_{direction}_total{{{labels[method]}}} {count}"
    yield from _histogram(
        "grpc_server_handling_seconds",
        "From a call's arrival to the end of its answer.",
        [(f"{labels[m]},", m.handling) for m in methods if m.handling is not None],
    )


_FAILURES: Final = tuple((code, name) for code, name in CODE_NAMES.items() if code != Code.OK)


def _process(usage: Usage) -> Iterator[str]:
    """The process metrics of Prometheus' client libraries."""
    open_files = ("gauge", "Open file descriptors, including the workers'.", usage.open_files)
    limit = ("gauge", "File descriptor limit, times the number of workers.", usage.open_files_max)
    for name, kind, text, value in (
        (
            "process_cpu_seconds_total",
            "counter",
            "User and system CPU time, including the workers'.",
            usage.cpu_s,
        ),
        ("process_start_time_seconds", "gauge", "Start time, as Unix time.", usage.started_s),
        (
            "process_virtual_memory_bytes",
            "gauge",
            "Virtual memory, including the workers'.",
            usage.virtual_bytes,
        ),
        (
            "process_resident_memory_bytes",
            "gauge",
            "Resident memory, including the workers'.",
            usage.resident_bytes,
        ),
        ("process_open_fds", *open_files),
        ("process_max_fds", *limit),
        ("os_fd_used", *open_files),
        ("os_fd_limit", *limit),
    ):
        yield from _head(name, kind, text)
        yield f"{name} {_text(value)}"
