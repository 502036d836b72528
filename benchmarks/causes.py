"""Measures what can delay a member's clients: its event loop, its disk, and the host's cores."""

import re
from pathlib import Path
from typing import NamedTuple
from urllib.request import urlopen

from tests.kit.servers import Process

_LAG = re.compile(r"^raftkv_loop_longest_lag_seconds (\S+)", re.MULTILINE)
_SYNCS = re.compile(r'etcd_disk_wal_fsync_duration_seconds_bucket\{le="(.*)"\} (\d+)')


class Causes(NamedTuple):
    """Of one period. etcd reports no lag."""

    lag_ms: float
    sync_ms: float
    """The upper bound of the slowest log sync's bucket."""
    cpu_percent: float


class CauseMeter:
    """Measures from its creation until ``read``."""

    def __init__(self, member: Process) -> None:
        self._url = f"{member.http_url}/metrics"
        _, self._syncs = self._scrape()  # this resets the lag
        self._idle, self._total = _read_cpu_ticks()

    def read(self) -> Causes:
        (idle, total), (lag_s, syncs) = _read_cpu_ticks(), self._scrape()
        sync_s = max(syncs, key=lambda bound: syncs[bound] - self._syncs[bound])
        busy = 1 - (idle - self._idle) / (total - self._total)
        return Causes(lag_s * 1000, sync_s * 1000, busy * 100)

    def _scrape(self) -> tuple[float, dict[float, int]]:
        with urlopen(self._url, timeout=60) as answer:
            text = answer.read().decode()
        syncs = {float(bound): int(count) for bound, count in _SYNCS.findall(text)}
        return max(map(float, _LAG.findall(text)), default=0.0), syncs


def _read_cpu_ticks() -> tuple[int, int]:
    """Return the idle ticks, including I/O waits, and all ticks."""
    ticks = [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]
    return ticks[3] + ticks[4], sum(ticks)
