"""Where the archivers and standbys that read from this member have got to."""

from __future__ import annotations

from bisect import insort
from typing import Final

READERS_MAX: Final = 64
"""Of more readers, those that are furthest ahead are forgotten."""
_UNANSWERED: Final = 0


class ChangeReaders:
    """The revision that each reader asked for last.

    Requests do not name their reader. But each answer determines what its reader asks for next, and any
    other request is a new reader's. One that has left keeps its position until that is compacted: it may
    come back.
    """

    def __init__(self) -> None:
        self._positions: list[tuple[int, int]] = []
        """Sorted: (the revision asked for, the next one to be asked for or ``_UNANSWERED``)."""

    def note(self, start_revision: int) -> None:
        """A reader asks for the changes from this revision on."""
        if start_revision < 1:
            return
        positions = self._positions
        if former := [one for one in positions if one[1] == start_revision]:
            positions.remove(former[-1])
        insort(positions, (start_revision, _UNANSWERED))
        del positions[READERS_MAX:]

    def note_answer(self, start_revision: int, next_revision: int) -> None:
        """A reader is sent the changes before ``next_revision``; they may not arrive."""
        if (start_revision, _UNANSWERED) in self._positions:
            self._positions.remove((start_revision, _UNANSWERED))
            insort(self._positions, (start_revision, next_revision))

    def list_needed(self, compacted: int) -> list[int]:
        """Return the positions that can still be served, and forget the others."""
        self._positions = [one for one in self._positions if one[0] >= compacted]
        return [revision for revision, _ in self._positions]
