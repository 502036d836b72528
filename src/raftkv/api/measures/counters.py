"""Counters and timers of a member, for ``api.measures.metrics`` and the dashboard.

Cheap where it is hot: an attribute that grows. Histograms are fed once per sync or heartbeat, never
once per request.
"""

from __future__ import annotations

import logging
import time
from bisect import bisect_left
from collections import deque
from collections.abc import Callable
from dataclasses import field
from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.errors import Code
from raftkv.api.measures.processes import Processes
from raftkv.api.pages.activity import Activity
from raftkv.api.pages.traffic import Traffic
from raftkv.values import Index, MemberId

DISK_BUCKETS_S: Final = tuple(0.001 * 2**n for n in range(14))
"""etcd's: 1 ms to 8.192 s."""
ROUND_TRIP_BUCKETS_S: Final = tuple(0.0001 * 2**n for n in range(16))
"""etcd's: 0.1 ms to 3.2768 s."""
CALL_BUCKETS_S: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""etcd's, which are those of Prometheus' libraries."""
OVERLAP_S: Final = 3.0
"""Longer than between two rounds of reads, and shorter than a sample, which needs a round trip."""
SAMPLES_MAX: Final = 600
"""Round trips kept per peer: a minute of heartbeats at etcd's default."""

TIMED_CALLS: Final = 32
"""Per method and second. Timing every call would cost throughput, so that takes ``--metrics extensive``."""
LATEST_MAX: Final = 64
"""Syncs and acknowledgements kept to compare disks."""
_LOG: Final = logging.getLogger("raftkv")


class Histogram:
    """Observations in buckets, as Prometheus wants them."""

    __slots__ = ("bounds", "counts", "longest", "peak", "total")

    def __init__(self, bounds: tuple[float, ...] = DISK_BUCKETS_S) -> None:
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        """Not cumulative; the last one is what exceeds all bounds."""
        self.total = 0.0
        self.longest = 0.0
        """The largest value since a reader has set this to 0."""
        self.peak = 0.0
        """The same for the member's own samples."""

    def observe(self, value: float) -> None:
        """Count one value."""
        if value > self.longest:
            self.longest = value
        if value > self.peak:
            self.peak = value
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value

    def __add__(self, other: Histogram) -> Histogram:
        """Both sets of observations; the bounds must be equal."""
        both = Histogram(self.bounds)
        both.counts = [sum(pair) for pair in zip(self.counts, other.counts, strict=True)]
        both.total = self.total + other.total
        return both

    def note_peak(self, value: float) -> None:
        """Take a value for the samples alone."""
        if value > self.peak:
            self.peak = value

    @property
    def count(self) -> int:
        """How many values there were."""
        return sum(self.counts)


class MethodCounter:
    """Calls of one gRPC method, over any transport."""

    __slots__ = (
        "durations",
        "failed",
        "handling",
        "kind",
        "method",
        "ok",
        "received",
        "received_bytes",
        "sent",
        "sent_bytes",
        "service",
        "started",
        "to_time",
    )

    def __init__(self, path: bytes, kind: str) -> None:
        service, _, method = path.decode().lstrip("/").partition("/")
        self.service = service
        self.method = method
        self.kind = kind
        self.started = 0
        self.ok = 0
        self.failed: dict[int, int] = {}
        """By gRPC code."""
        self.handling: Histogram | None = None
        """Seconds of each call, where somebody asked for them."""
        self.to_time = 0
        """How many of the next calls are timed for the dashboard."""
        self.durations: list[float] = []
        """Seconds of those calls."""
        self.received = self.sent = 0
        """Messages of streams; a unary call has one each way, unless it fails."""
        self.received_bytes = self.sent_bytes = 0
        """Of protobuf messages, as etcd counts them: without headers, framing or JSON."""

    @property
    def totals(self) -> MethodCounter:
        """Where messages are counted."""
        return self

    def take_durations(self) -> list[float]:
        """Return the seconds of the calls that were timed since the last time, and time some more."""
        durations, self.durations, self.to_time = self.durations, [], TIMED_CALLS
        return durations

    def succeed(self, sent_bytes: int = 0) -> None:
        """A call succeeded."""
        self.ok += 1
        self.sent_bytes += sent_bytes

    def fail(self, code: Code | int) -> None:
        """A call ended in an error."""
        self.failed[int(code)] = self.failed.get(int(code), 0) + 1


class TimedOutcome:
    """Replaces the counter in one call to measure its duration."""

    __slots__ = ("_began_s", "_is_sampled", "totals")

    def __init__(self, counter: MethodCounter) -> None:
        self.totals = counter
        self._is_sampled = counter.to_time > 0
        counter.to_time -= self._is_sampled
        self._began_s = time.monotonic()

    def succeed(self, sent_bytes: int = 0) -> None:
        self.totals.succeed(sent_bytes)
        self._end()

    def fail(self, code: Code | int) -> None:
        self.totals.fail(code)
        self._end()

    def _end(self) -> None:
        took_s = time.monotonic() - self._began_s
        if self._is_sampled:
            self.totals.durations.append(took_s)
        if self.totals.handling is not None:
            self.totals.handling.observe(took_s)


Outcome = MethodCounter | TimedOutcome
"""Where a transport reports how a call ended."""


RATED_MAX: Final = 200
"""As many append requests etcd computes its rates over."""


class AppendRate:
    """Append requests of one direction: how many ever, and how fast lately (etcd: statsQueue)."""

    __slots__ = ("_latest", "count")

    def __init__(self) -> None:
        self.count = 0
        self._latest: deque[tuple[float, int]] = deque(maxlen=RATED_MAX)

    def note(self, now_s: float, size_bytes: int) -> None:
        """Count one."""
        self.count += 1
        self._latest.append((now_s, size_bytes))

    def rate(self, now_s: float) -> tuple[float, float]:
        """Return requests and bytes per second; nothing when a second passed without one."""
        latest = self._latest
        if len(latest) < 2 or now_s - latest[-1][0] > 1.0:
            latest.clear()
            return 0.0, 0.0
        seconds = max(latest[-1][0] - latest[0][0], 1e-6)
        return len(latest) / seconds, sum(size for _, size in latest) / seconds


@changeable
class PeerMetrics:
    """One other member, as this one reaches it."""

    round_trip: Histogram = field(default_factory=lambda: Histogram(ROUND_TRIP_BUCKETS_S))
    probes: Histogram = field(default_factory=lambda: Histogram(ROUND_TRIP_BUCKETS_S))
    samples: deque[tuple[float, float]] = field(default_factory=lambda: deque(maxlen=SAMPLES_MAX))
    """(when, seconds of a round trip), the newest last; when is wall-clock seconds."""
    version: str = ""
    """As it said when it was last reached; the first releases say none."""
    sent_bytes: int = 0
    received_bytes: int = 0
    send_failures: int = 0
    timeouts: int = 0
    """Connections that the kernel gave up, as they took no bytes."""
    beat_sent_at: float = 0.0
    """When the heartbeat that is still unanswered left; 0 when none is."""
    last_round: int = 0
    """Of reads, that a heartbeat has carried."""
    timed_round: int = 0
    """The one whose answer is waited for; 0 when none is."""
    round_sent_at: float = 0.0
    overlaps_until: float = 0.0
    """So long, several heartbeats count as being on their way at once."""
    append_sent_at: float = 0.0
    """When the append that is waited for left; 0 when none is."""
    append_last: Index = Index(0)
    """Its last entry."""
    appends: deque[float] = field(default_factory=lambda: deque(maxlen=LATEST_MAX))
    """Seconds from an append to its acknowledgement, the newest last."""

    def forget_unanswered(self) -> None:
        """An answer over a later connection, or in a later term, does not tell how long the way is."""
        self.beat_sent_at = self.append_sent_at = 0.0
        self.timed_round = 0

    def begin_trip(self, round_id: int, now_s: float) -> None:
        """A heartbeat leaves."""
        self.beat_sent_at = self.beat_sent_at or now_s
        if round_id and round_id != self.last_round:
            self.last_round = round_id
            if not self.timed_round:
                self.timed_round, self.round_sent_at = round_id, now_s

    def end_trip(self, round_id: int, now_s: float) -> float | None:
        """A heartbeat was answered: after how many seconds, if that is known.

        The first that left since the last answer counts. Where several are on their way, that is
        a later one than was answered: then only the number of a round of reads tells.
        """
        sent_at, self.beat_sent_at = self.beat_sent_at, 0.0
        if 0 < self.timed_round <= round_id:
            timed, self.timed_round = self.timed_round, 0
            if timed == round_id and not 0 < sent_at <= self.round_sent_at:
                self.overlaps_until = now_s + OVERLAP_S
                return now_s - self.round_sent_at
            self.overlaps_until = 0.0
        return now_s - sent_at if sent_at and now_s >= self.overlaps_until else None


@changeable
class Metrics:
    """All of one member."""

    methods: dict[bytes, MethodCounter] = field(default_factory=dict)
    """By path."""
    peers: dict[MemberId, PeerMetrics] = field(default_factory=dict)
    activity: Activity = field(default_factory=Activity)
    traffic: Traffic = field(default_factory=Traffic)
    appends_sent: AppendRate = field(default_factory=AppendRate)
    appends_received: AppendRate = field(default_factory=AppendRate)
    log_sync: Histogram = field(default_factory=Histogram)
    log_syncs: deque[float] = field(default_factory=lambda: deque(maxlen=LATEST_MAX))
    """Seconds of the latest syncs of the log, the newest last."""
    count_log_bytes: Callable[[], int] = field(default_factory=lambda: int)
    backend_commit: Histogram = field(default_factory=Histogram)
    started_s: float = 0.0
    """When the process started: wall clock."""
    leader_since_s: float = 0.0
    """Since when the present leader is known: wall clock; 0 before the first."""
    leader_changes: int = 0
    proposals_failed: int = 0
    reads_failed: int = 0
    puts: int = 0
    deletes: int = 0
    compacted: int = 0
    """Rows that compactions let go."""
    received_bytes: int = 0
    """From clients, whatever they speak."""
    sent_bytes: int = 0
    health_success: int = 0
    health_failures: int = 0
    slow_turn_s: float = 0.1
    """A turn that takes longer counts as slow."""
    slow_turns: int = 0
    longest_turn_s: float = 0.0
    """The longest that the loop was busy with one turn since the metrics were last read."""
    longest_lag_s: float = 0.0
    """By how much a tick came too late: what any other event had to wait."""
    worker_lag_s: float = 0.0
    """The same of worker processes, since the last sample."""
    workers_lost: int = 0
    processes: Processes = field(default_factory=Processes)
    count_dropped_lines: Callable[[], int] = field(default_factory=lambda: int)

    def note_turn(self, seconds: float) -> None:
        """The loop was busy with one turn for so long."""
        if seconds > self.longest_turn_s:
            self.longest_turn_s = seconds
        if seconds > self.slow_turn_s:
            self.slow_turns += 1
            _LOG.warning("a turn of the loop took %.0f ms: all clients waited", seconds * 1000)

    def peer(self, member_id: MemberId) -> PeerMetrics:
        """The metrics of one peer, made on demand."""
        found = self.peers.get(member_id)
        if found is None:
            found = self.peers[member_id] = PeerMetrics()
        return found
