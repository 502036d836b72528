"""Automatic compaction, by time or by number of revisions.

Only the leader acts, with an ordinary entry. The clock is an argument; a new leader begins to
record revisions again, so that after a change of leaders history is kept longer, never shorter. So does
the leader of a cluster that took no writes for a while.
"""

from __future__ import annotations

import enum
from collections import deque
from typing import Final

REVISION_EVERY_MS: Final = 300_000
"""Revision mode looks this often, and a new leader waits as long, as in etcd."""
SAMPLE_MIN_MS: Final = 1_000
SAMPLE_MAX_MS: Final = 360_000
SAMPLES: Final = 10
"""The time that history is kept is met up to a tenth of it."""


class Mode(enum.Enum):
    """What ``--auto-compaction-retention`` counts."""

    PERIODIC = "periodic"
    REVISION = "revision"


class AutoCompaction:
    """Decides, from time to time, up to which revision to compact."""

    def __init__(self, mode: Mode, retention: int) -> None:
        """``retention``: milliseconds or revisions; 0 switches it off."""
        self._mode = mode
        self._retention = retention
        self._samples: deque[tuple[int, int]] = deque()
        self._next_ms: int | None = None
        """None while this member does not lead."""

    def step(self, now_ms: int, revision: int, *, leads: bool) -> int:
        """The revision to compact to now, 0 for none; the same again, as a proposal may be refused."""
        if not self._retention:
            return 0
        if not leads:
            self._samples.clear()
            self._next_ms = None
            return 0
        if self._next_ms is None:  # clients are resuming their watches just now
            self._next_ms = now_ms + (REVISION_EVERY_MS if self._mode is Mode.REVISION else 0)
        if now_ms < self._next_ms:
            return 0
        if self._mode is Mode.PERIODIC:
            return self._periodic(now_ms, revision)
        return self._by_revision(now_ms, revision)

    def _periodic(self, now_ms: int, revision: int) -> int:
        every = min(max(self._retention // SAMPLES, SAMPLE_MIN_MS), SAMPLE_MAX_MS)
        self._next_ms = now_ms + every
        samples = self._samples
        samples.append((now_ms, revision))
        target = 0
        while samples and samples[0][0] <= now_ms - self._retention:
            target = samples.popleft()[1]
        return target

    def _by_revision(self, now_ms: int, revision: int) -> int:
        self._next_ms = now_ms + REVISION_EVERY_MS
        return max(revision - self._retention, 0)
