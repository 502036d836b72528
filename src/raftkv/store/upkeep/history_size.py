"""How many bytes of the backend a compaction would free, by revision.

A write makes the previous row of its key history. Looking that row up would slow every write, so the
owner has the rows measured afterwards, in slices, as its time allows.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from etcdwire.changes.rows import REVISION_SHIFT, key_of
from raftkv.store import limits
from raftkv.store.mvcc import KeyValueStore

_PAGE_BYTES: Final = 4096
_PAGE_HEAD_BYTES: Final = 16
_NODE_BYTES: Final = 18
"""What LMDB adds to a row, its key included. A row that fills half a page gets pages of its own."""
_SPAN_PART: Final = 256
"""A span ends when it has one in so many bytes of all history, so there are a few thousand at most."""


def count_stored_bytes(row_bytes: int) -> int:
    """Return the share of the backend's pages that a row takes."""
    rows_per_page = (_PAGE_BYTES - _PAGE_HEAD_BYTES) // (row_bytes + _NODE_BYTES)
    if rows_per_page >= 2:
        return _PAGE_BYTES // rows_per_page
    return -(-(row_bytes + _PAGE_HEAD_BYTES) // _PAGE_BYTES) * _PAGE_BYTES


class HistorySize:
    """The history of one store, measured from its oldest revision on."""

    def __init__(self, store: KeyValueStore) -> None:
        self._store = store
        self._compacted = store.compact_revision
        self._next = self._compacted + 1 << REVISION_SHIFT
        self._spans: deque[tuple[int, int]] = deque()
        """(last revision, bytes that compacting up to it frees beyond the span before)."""
        self.size_bytes = 0
        """Of the history that is measured."""

    def is_of(self, store: KeyValueStore) -> bool:
        """Whether this store is measured."""
        return self._store is store

    def measure(self, until: int) -> bool:
        """Measure one slice; return whether all history up to this revision is measured."""
        store = self._store
        self._drop_compacted(store.compact_revision)
        end = until + 1 << REVISION_SHIFT
        rows_left, bytes_left = limits.HISTORY_SLICE_ROWS, limits.HISTORY_SLICE_BYTES
        for row_id, row in store.rows.scan(self._next) if self._next < end else ():
            if row_id >= end:
                break
            if rows_left <= 0 or bytes_left <= 0:
                self._next = row_id
                return False
            freed = count_stored_bytes(len(row)) if row_id & 1 else 0
            if previous := store.previous_id(key_of(row), row_id):
                freed += count_stored_bytes(len(store.rows.get(previous)))
            if freed:
                self._add(row_id >> REVISION_SHIFT, freed)
            rows_left -= 1
            bytes_left -= len(row) + freed
        self._next = max(self._next, end)
        return True

    def _add(self, revision: int, freed: int) -> None:
        spans = self._spans
        self.size_bytes += freed
        if spans and (spans[-1][0] == revision or spans[-1][1] * _SPAN_PART < self.size_bytes):
            freed += spans.pop()[1]
        spans.append((revision, freed))

    def _drop_compacted(self, compacted: int) -> None:
        if compacted <= self._compacted:
            return
        spans, first = self._spans, self._compacted
        while spans and spans[0][0] <= compacted:
            first, freed = spans.popleft()
            self.size_bytes -= freed
        if spans:
            last, freed = spans[0]
            gone = freed * (compacted - first) // (last - first)
            spans[0] = last, freed - gone
            self.size_bytes -= gone
        self._compacted = compacted
        self._next = max(self._next, compacted + 1 << REVISION_SHIFT)

    def estimate_bytes(self, until: int) -> int:
        """Return the size up to a revision, if what is not measured yet resembles the rest."""
        measured = (self._next >> REVISION_SHIFT) - 1 - self._compacted
        return self.size_bytes * max(until - self._compacted, measured, 1) // max(measured, 1)

    def find_revision(self, kept_bytes: int) -> int:
        """Return the first revision whose compaction keeps at most so much; 0 if none is needed."""
        found, left = 0, self.size_bytes
        for revision, freed in self._spans:
            if left <= kept_bytes:
                break
            found, left = revision, left - freed
        return found
