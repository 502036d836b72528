"""Where the archivers and standbys that read from this member have got to."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from typing import Final

READERS_MAX: Final = 64
"""Of more readers, those that are furthest ahead are forgotten."""


class ChangeReaders:
    """The revision that each reader asked for last.

    Requests do not name their reader, so each replaces the closest position at or before its own. A reader
    that has left keeps its position until that is compacted: it may come back.
    """

    def __init__(self) -> None:
        self._positions: list[int] = []

    def note(self, start_revision: int) -> None:
        """A reader asks for the changes from this revision on."""
        positions = self._positions
        if at := bisect_right(positions, start_revision):
            del positions[at - 1]
        insort(positions, start_revision)
        del positions[READERS_MAX:]

    def list_needed(self, compacted: int) -> list[int]:
        """Return the positions that can still be served, and forget the others."""
        del self._positions[: bisect_left(self._positions, max(compacted, 1))]
        return self._positions.copy()
