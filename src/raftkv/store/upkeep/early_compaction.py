"""Early compaction: giving up the oldest history before it fills the quota.

All thresholds are shares of the *room*, which is what the quota leaves beside the live data. So a store
with much live data keeps what history fits, and one whose live data exceeds the quota loses none.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from raftkv.store.upkeep.auto_compaction import SAMPLES, Mode
from raftkv.store.upkeep.history_size import HistorySize

BEGIN_PERCENT: Final = 75
KEEP_PERCENT: Final = 50
URGENT_PERCENT: Final = 95
"""From here on, readers that lag no longer hold a compaction back."""
URGENT_KEEP_PERCENT: Final = 80
RELIEF_PART: Final = 1000
"""Less history than one in so many bytes of the quota is no relief."""


def choose_revision(history: HistorySize, used_bytes: int, quota_bytes: int, needed: int) -> int:
    """Return the revision to compact to, 0 for none.

    ``needed`` is the oldest revision that a reader has yet to get, 0 if there is none.
    """
    size = history.size_bytes
    room = quota_bytes - max(used_bytes - size, 0)
    if room <= 0 or size * 100 < room * BEGIN_PERCENT or size * RELIEF_PART < quota_bytes:
        return 0
    revision = history.find_revision(room * KEEP_PERCENT // 100)
    if needed:
        revision = min(revision, needed - 1)
    if size * 100 >= room * URGENT_PERCENT:
        revision = max(revision, history.find_revision(room * URGENT_KEEP_PERCENT // 100))
    return revision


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
