"""Duration of recent log syncs, from the engine's metrics.

The histogram counts since the engine was started; what it showed at an earlier look is taken off,
so that a disk that was slow last month is not called slow for ever.
"""

import re
import time
from collections.abc import Sequence
from itertools import pairwise

from etcd_charm.workload.machine.state import MetricState

SAMPLES_MIN = 100
"""Fewer syncs have no 99th percentile."""
HOLDS_S = 900
"""An idle cluster may take days for that many, and its disk has long recovered."""
_BUCKET = re.compile(
    rb'^etcd_disk_wal_fsync_duration_seconds_bucket\{le="([^"]+)"\} (\d+)$', re.MULTILINE
)

Buckets = tuple[tuple[float, int], ...]
"""(upper bound in seconds, how many syncs took at most so long), ascending; the last is all."""


def measure(last: MetricState, metrics: bytes) -> tuple[int, tuple[int, ...]]:
    """Return how long the engine's syncs take in milliseconds, or 0; and the counts, if it is news."""
    buckets = tuple((float(bound), int(count)) for bound, count in _BUCKET.findall(metrics))
    p99_ms = find_p99_ms(since(last.sync_counts, buckets))
    if p99_ms is None:
        return last.sync_p99_ms if time.time() - last.sync_measured_s < HOLDS_S else 0, ()
    return p99_ms, tuple(count for _, count in buckets)


def since(before: Sequence[int], now: Buckets) -> Buckets:
    """Take off what an earlier look counted, unless the engine was started since."""
    counts = [count for _, count in now]
    if len(before) != len(counts) or any(b > c for b, c in zip(before, counts, strict=True)):
        return now
    return tuple((bound, count - b) for (bound, count), b in zip(now, before, strict=True))


def find_p99_ms(buckets: Buckets) -> int | None:
    """Return the 99th percentile, between the bounds of its bucket as Prometheus does it.

    Beyond the last finite bound it is that bound. `None` if there are too few.
    """
    total = buckets[-1][1] if buckets else 0
    if total < SAMPLES_MIN:
        return None
    rank = total * 0.99
    for (low, below), (high, count) in pairwise(((0.0, 0), *buckets)):
        if count >= rank:
            part = (rank - below) / (count - below)
            return round(1000 * (low if high == float("inf") else low + (high - low) * part))
    return None
