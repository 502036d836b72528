"""A snapshot of the primary on this member's disk, which may have no room for it."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.disk_answers import RESERVE_BYTES, free_bytes, says_full
from raftkv.server.following.proposals import NotAppliedError

PAUSE_S: Final = 60.0
PAUSE_MAX_S: Final = 600.0
"""A quota may be raised, or the primary may shrink, and the free space says nothing of that."""
UNREADABLE_S: Final = 10.0
UNREADABLE_FACTOR: Final = 10
"""After a snapshot that could not be read it rests so many times as long as that took, if that is more."""
NO_ROOM: Final = (
    "the disk of {} has no room for a snapshot of the primary: free space there, or compact and "
    "defragment the primary"
)
_TURNS: Final[dict[Path, threading.Lock]] = {}
"""One for each file: the thread of a former term may still have it, and deletes it when it ends."""


def choose_rest_s(took_s: float) -> float:
    """How long not to ask the primary again for what arrived whole, and could not be read."""
    return min(max(UNREADABLE_S, UNREADABLE_FACTOR * took_s), PAUSE_MAX_S)


class Download:
    """Fetches snapshots for one thread. One that did not fit, or could not be read, is not asked for
    again at once: each attempt costs the primary as much, and fills the disk of this member's log.
    """

    def __init__(
        self,
        path: Path,
        clock: Callable[[], float] = time.monotonic,
        measure_free: Callable[[Path], int] = free_bytes,
    ) -> None:
        self._path = path
        self._turn = _TURNS.setdefault(path, threading.Lock())
        self._clock = clock
        self._measure_free = measure_free
        self._pause_s = PAUSE_S
        self._again_at_s = -math.inf
        self._short_bytes = 0
        """What was free for the last attempt that failed."""
        self._flaw = ""
        """Why the last one could not be read. It arrived whole, so the next one is likely the same."""
        self._flawed_until_s = -math.inf

    def demand_due(self) -> None:
        """Wait after a failure; for room no longer once the disk has more.

        Raises:
            NotAppliedError: a while ago there was no room, or the snapshot could not be read.
        """
        if self._clock() < self._flawed_until_s:
            raise NotAppliedError(self._flaw)
        folder = self._path.parent
        if self._clock() >= self._again_at_s:
            return
        # A member gives its reserve up on a full disk, and takes it again.
        if self._measure_free(folder) <= self._short_bytes + RESERVE_BYTES:
            raise NotAppliedError(NO_ROOM.format(folder))

    @contextmanager
    def fetch(self, save: Callable[[Path], None]) -> Iterator[Path]:
        """The file that ``save`` writes; nothing stays of it.

        Raises:
            NotAppliedError: there is no room; or see ``demand_due``.
        """
        self.demand_due()
        with self._turn:
            began_s = self._clock()
            try:
                self._save(save)
                try:
                    yield self._path
                except DamagedDatabaseError as error:
                    now_s = self._clock()
                    self._flaw = str(error)
                    self._flawed_until_s = now_s + choose_rest_s(now_s - began_s)
                    raise
            finally:
                self._path.unlink(missing_ok=True)

    def _save(self, save: Callable[[Path], None]) -> None:
        folder = self._path.parent
        before_bytes = self._measure_free(folder)
        try:
            save(self._path)
        except OSError as error:
            if not says_full(error):
                raise
            self._short_bytes, self._again_at_s = before_bytes, self._clock() + self._pause_s
            self._pause_s = min(2 * self._pause_s, PAUSE_MAX_S)
            raise NotAppliedError(NO_ROOM.format(folder)) from None
        self._pause_s, self._again_at_s = PAUSE_S, -math.inf
