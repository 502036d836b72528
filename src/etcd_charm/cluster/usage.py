"""How much of its quota a member uses, and when it will run out."""

from collections.abc import Iterator, Mapping
from typing import Final

from etcd_charm.cluster.conditions import Code, Condition
from etcdwire.data_classes import frozen

HOUR_S: Final = 3600
SAMPLE_INTERVAL_S: Final = 200
"""Less than Juju's default time between two `update-status` hooks."""
TREND_SPAN_S: Final = 900
"""A shorter burst is no trend."""
NEAR_QUOTA_PERCENT: Final = 80
COMPACT_PERCENT: Final = 70
"""Of the quota, in use. The rest takes the writes that arrive until the next hook."""
FORECAST_HOURS: Final = 4


@frozen
class EarlyCompaction:
    """The last time that this unit compacted etcd's history ahead of its retention."""

    at_s: int = 0
    in_use_bytes: int = 0
    """The size of the fullest member just before."""


@frozen
class Usage:
    """What this unit's member reports about its database."""

    live_bytes: int = 0
    """What a full compaction would leave. etcd does not know that, so its figure includes history."""
    growth_bytes_per_hour: int = 0
    is_history_short: bool = False
    compacted_revision: int = 0
    early_compaction: EarlyCompaction = EarlyCompaction()
    upkeep_failed_s: int = 0
    """When a compaction or defragmentation by this unit last failed."""
    settled_revision: int = 0
    """The latest revision that etcd is known to have had five minutes ago; 0 if there is none."""
    recent_growth_bytes: int = 0
    """Since the database was smallest after that revision."""


def add_sample(samples: Mapping[int, int], now_s: int, live_bytes: int) -> dict[int, int]:
    """Return the last hour's sizes by time, including this one unless the last is too recent."""
    kept = {at_s: size for at_s, size in samples.items() if 0 <= now_s - at_s <= HOUR_S}
    if not kept or now_s - max(kept) >= SAMPLE_INTERVAL_S:
        kept[now_s] = live_bytes
    return kept


def estimate_growth(samples: Mapping[int, int]) -> int:
    """Return bytes per hour: the lower of the long and the latest rate, so that a bulk load ends it."""
    times = sorted(samples)
    if not times or times[-1] - times[0] < TREND_SPAN_S:
        return 0
    last = times[-1]
    rates = (
        (samples[last] - samples[at_s]) * HOUR_S // (last - at_s) for at_s in (times[0], times[-2])
    )
    return max(0, min(rates))


def list_warnings(usage: Usage, quota_bytes: int) -> Iterator[Condition]:
    """Yield what the operator should know before the quota stops writes."""
    percent = usage.live_bytes * 100 // quota_bytes
    left_bytes, growth = quota_bytes - usage.live_bytes, usage.growth_bytes_per_hour
    is_filling = 0 < left_bytes <= growth * FORECAST_HOURS
    if percent >= NEAR_QUOTA_PERCENT or is_filling:
        forecast = f" and reaches it within {-(-left_bytes // growth)} h" if is_filling else ""
        yield Code.NEAR_QUOTA.report(f"data uses {percent} % of the quota{forecast}")
    if usage.is_history_short:
        yield Code.HISTORY_SHORT.report("history is shorter than configured, to fit the quota")
