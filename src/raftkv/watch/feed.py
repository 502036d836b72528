"""The feed of recent changes, for standbys and archivers, which take all of them.

Some rows at a time are encoded while they are in the processor's cache: to gather them from the
store a moment later takes several times as long.
"""

from __future__ import annotations

from collections.abc import Sequence

from etcdwire.changes.rows import encode_rows
from raftkv.store.mvcc import Change
from raftkv.watch import limits


class Feed:
    """Whole revisions in pieces, from when somebody asked."""

    def __init__(self, revision: int) -> None:
        """``revision``: the last one that the feed lacks."""
        self._pieces: dict[int, bytes] = {}
        """By their first revision."""
        self._size_bytes = 0
        self._open: list[Change] = []
        self._open_bytes = 0
        self._closed = self._last = revision

    def add(self, changes: Sequence[Change], revision: int) -> bool:
        """Take the changes of one revision; whether there is room for more."""
        self._open += changes
        for change in changes:
            self._open_bytes += len(change.row)
        self._last = revision
        if self._size_bytes + self._open_bytes >= limits.FEED_BYTES:
            return False
        if self._open_bytes >= limits.PIECE_BYTES:
            self._close()
        return True

    def _close(self) -> None:
        rows = [(change.row_id, change.row) for change in self._open]
        self._pieces[self._closed + 1] = encode_rows(rows)
        self._size_bytes += self._open_bytes
        self._open, self._open_bytes, self._closed = [], 0, self._last

    def read(self, start_revision: int, size_bytes: int) -> list[bytes]:
        """Rows from a revision on, up to about a size; none if only the store has them."""
        if self._open:
            self._close()
        found: list[bytes] = []
        if start_revision in self._pieces:
            for first, piece in self._pieces.items():
                if first >= start_revision and size_bytes > 0:
                    found.append(piece)
                    size_bytes -= len(piece)
        return found

    def find_next(self, start_revision: int, pieces_count: int) -> int:
        """Return the first revision behind the pieces that ``read`` has just returned."""
        firsts = [*self._pieces, self._closed + 1]
        return firsts[firsts.index(start_revision) + pieces_count]
