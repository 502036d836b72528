"""Early compaction: giving up the oldest history before it fills the quota.

All thresholds are shares of the *room*, which is what the quota leaves beside the live data. So a store
with much live data keeps what history fits, and one whose live data exceeds the quota loses none.

Nothing goes unless writes are at risk: the quota is full, or the recent growth would fill it if it went on.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from raftkv.store.upkeep.auto_compaction import SAMPLES, Mode
from raftkv.store.upkeep.history_size import HistorySize

BEGIN_PERCENT: Final = 75
KEEP_PERCENT: Final = 50
URGENT_KEEP_PERCENT: Final = 80
"""Once the quota is full, history goes down to this, however recent it is and whoever needs it."""
RECENT_MS: Final = 300_000
"""Time to finish a paged list or to revert a mistake."""
RELIEF_PART: Final = 1000
"""Less history than one in so many bytes of the quota is no relief."""


def choose_revision(
    history: HistorySize, used_bytes: int, quota_bytes: int, needed: int, recent: RecentWrites
) -> int:
    """Return the revision to compact to, 0 for none.

    ``needed`` is the oldest revision that a reader has yet to get, 0 if there is none.
    """
    size = history.size_bytes
    room = quota_bytes - max(used_bytes - size, 0)
    if room <= 0 or size * 100 < room * BEGIN_PERCENT or size * RELIEF_PART < quota_bytes:
        return 0
    if used_bytes + recent.growth_bytes < quota_bytes:
        return 0
    revision = min(history.find_revision(room * KEEP_PERCENT // 100), recent.after_revision)
    if needed:
        revision = min(revision, needed - 1)
    if used_bytes >= quota_bytes:
        return max(revision, history.find_revision(room * URGENT_KEEP_PERCENT // 100))
    frees_something = revision >= history.find_revision(size - 1)
    return revision if frees_something else 0


class RecentWrites:
    """What was written in the last ``RECENT_MS``. Until that has passed once, everything is recent."""

    def __init__(self) -> None:
        self._samples: deque[tuple[int, int, int]] = deque()
        """(time, revision, bytes in use); only the first may be older."""
        self.after_revision = 0
        """The store's revision before these writes."""
        self.growth_bytes = 0
        """Since the store was smallest in that time."""

    def follow(self, now_ms: int, revision: int, used_bytes: int) -> None:
        """Take the revision and the size of the store's last commit."""
        samples = self._samples
        if not samples or now_ms - samples[-1][0] >= RECENT_MS // SAMPLES:
            samples.append((now_ms, revision, used_bytes))
        while len(samples) > 1 and samples[1][0] <= now_ms - RECENT_MS:
            samples.popleft()
        if samples[0][0] <= now_ms - RECENT_MS:
            self.after_revision = samples[0][1]
        self.growth_bytes = max(used_bytes - min(size for _, _, size in samples), 0)


class Retention:
    """Which revisions the configured retention lets go, as far as this member has seen them."""

    def __init__(self, mode: Mode, retention: int) -> None:
        """``retention``: milliseconds or revisions."""
        self._mode = mode
        self._retention = retention
        self._samples: deque[tuple[int, int]] = deque()
        self.expired = 0
        """The last such revision."""

    def follow(self, now_ms: int, revision: int) -> None:
        """Take the store's revision at this time."""
        if self._mode is Mode.REVISION:
            self.expired = max(revision - self._retention, 0)
            return
        samples = self._samples
        if not samples or now_ms - samples[-1][0] >= self._retention // SAMPLES:
            samples.append((now_ms, revision))
        while samples and samples[0][0] <= now_ms - self._retention:
            self.expired = samples.popleft()[1]
