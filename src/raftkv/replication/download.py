"""A snapshot of the primary on this member's disk, which may have no room for it."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.disk_answers import RESERVE_BYTES, free_bytes, says_full
from raftkv.replication.backoff import PAUSE_MAX_S, Backoff
from raftkv.replication.proposals import NotAppliedError

PAUSE_S: Final = 60.0
"""After a full disk. Free space does not show that a quota was raised, or that the primary shrank."""
UNREADABLE_S: Final = 10.0
"""After data that arrived whole and could not be read: the next attempt is likely to get the same."""
NO_ROOM: Final = (
    "the disk of {} has no room for a snapshot of the primary: free space there, or compact and "
    "defragment the primary"
)
_TURNS: Final[dict[Path, threading.Lock]] = {}
"""One for each file: the thread of a former term may still have it, and deletes it when it ends."""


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
        self._no_room, self._unreadable = Backoff(PAUSE_S, PAUSE_MAX_S), Backoff(UNREADABLE_S)
        self._short_bytes = 0
        """What was free for the last attempt that failed."""

    def demand_due(self) -> None:
        """Raise ``NotAppliedError`` while backing off. More free space ends the wait for room."""
        if self._unreadable.is_waiting(self._clock()):
            raise NotAppliedError(self._unreadable.reason)
        if not self._no_room.is_waiting(self._clock()):
            return
        # A member gives its reserve up on a full disk, and takes it again.
        if self._measure_free(self._path.parent) <= self._short_bytes + RESERVE_BYTES:
            raise NotAppliedError(self._no_room.reason)

    @contextmanager
    def fetch(self, save: Callable[[Path], None]) -> Iterator[Path]:
        """Yield the file that ``save`` writes, and delete it. A full disk is ``NotAppliedError``."""
        self.demand_due()
        with self._turn:
            began_s = self._clock()
            try:
                self._save(save)
                try:
                    yield self._path
                except DamagedDatabaseError as error:
                    self._unreadable.fail(self._clock(), str(error), self._clock() - began_s)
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
            self._short_bytes = before_bytes
            self._no_room.fail(self._clock(), NO_ROOM.format(folder))
            raise NotAppliedError(self._no_room.reason) from None
        self._no_room.reset()
