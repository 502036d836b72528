"""A store with more rows than an index in memory should have: the backend keeps the index.

Memory holds the rows that the backend has not committed yet, and which keys they are of. Everything
else is read through ``IndexedView``, so such a store is open as soon as its files are.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from heapq import merge
from itertools import islice
from typing import Final, Protocol

from etcdwire.changes.rows import key_of, lease_of, origin_of
from raftkv.store import limits
from raftkv.store.block_counts import BlockCounts
from raftkv.store.interfaces import ReadView
from raftkv.store.key_history import last_row_id
from raftkv.store.key_log import KeyLog
from raftkv.store.mvcc import (
    ROW_END,
    SUB_BITS,
    KeyValueStore,
    Origin,
    bounds_of,
    main_revision,
)

_NOW: Final = ROW_END - 1
_UNKNOWN: Final = 1 << 62
_LISTED_STEPS: Final = 8
"""To look one key up in the index takes as long as to count so many."""
_SHIFT: Final = SUB_BITS + 1


class KeyIndex(Protocol):
    """The rows of every key that are flushed (``backend.key_index``); row id 0 means none."""

    def is_unordered(self, key: bytes) -> bool:
        """Whether ``scan`` and ``versions`` leave this key out, because it is too long."""

    def newest(self, key: bytes, until: int) -> int:
        """The newest row of a key up to a row id."""

    def latest(self, key: bytes) -> tuple[int, int, int]:
        """(newest row of a key, its create revision, its version); these count if it is no deletion."""

    def scan(self, start: bytes, end: bytes | None, until: int) -> Iterator[tuple[bytes, int]]:
        """(key, its newest row up to a row id) for start <= key < end."""

    def versions(self, start: bytes, end: bytes | None, below: int) -> Iterator[tuple[bytes, int]]:
        """(key, row) of all rows, a key's newest first; of ``start`` only those below a row id."""

    def versions_of(self, key: bytes, below: int) -> Iterator[int]:
        """The rows of one key below a row id, the newest first."""

    def count(
        self, start: bytes, end: bytes | None, until: int, rows_max: int
    ) -> tuple[int, bytes | None]:
        """(keys of ``scan`` that exist, as far as so many rows reach; where the rest begins if any)."""

    def count_at_most(self, start: bytes, end: bytes | None, enough: int) -> int:
        """A range has no more keys than this, unless it is ``enough``."""

    def leased_rows(self) -> Iterator[int]:
        """All rows with a lease, old ones included."""

    def unordered_rows(self) -> Iterator[int]:
        """The newest row of every key that is too long."""


class IndexedView(ReadView, Protocol):
    """Flushed rows with their index."""

    @property
    def index(self) -> KeyIndex:
        """The rows of every key."""


class LargeStore(KeyValueStore):
    """All keys and revisions of one member."""

    __slots__ = ("_blocks", "_flushed", "_forget_next", "_fresh", "_live_count", "_unordered")

    def __init__(
        self, view: IndexedView, revision: int, compact_revision: int, live: int, forgotten: int
    ) -> None:
        """Open.

        Args:
            view: the rows and their index.
            revision: of the last change.
            compact_revision: of the last compaction.
            live: how many keys exist.
            forgotten: up to this revision nothing is left of what compactions allow to forget.
        """
        super().__init__(view)
        self.revision = revision
        self.compact_revision = compact_revision
        self._flushed = view.index
        self._live_count = live
        self._blocks = BlockCounts()
        self._created, self._deleted = KeyLog(revision), KeyLog(revision)
        self._fresh: dict[bytes, list[int]] = {}
        """Rows in the overlay, by key; ascending."""
        self._unordered: set[bytes] = set()
        """Keys that the index does not show in their order: like fresh ones, they stand in ``_order``."""
        self.forgotten_until = forgotten
        self._forget_next = forgotten << _SHIFT
        """The row with which forgetting goes on."""
        for row_id in self._flushed.unordered_rows():
            if not self._is_forgotten(row_id):
                self._list(key_of(self.row(row_id)))

    @classmethod
    def continuing(cls, store: KeyValueStore, view: IndexedView) -> LargeStore:
        """Take the place of a store whose flushed rows all stand in the view's index."""
        large = cls(
            view, store.revision, store.compact_revision, store.live_count, store.forgotten_until
        )
        large.take_over(store)
        for row_id, row in large._overlay.items():
            large._add(key_of(row), row_id)
        return large

    def use_view(self, view: ReadView) -> None:
        super().use_view(view)
        self._flushed = view.index  # type: ignore[attr-defined]  # as at the beginning

    # --- the index --------------------------------------------------------------------------

    def _list(self, key: bytes) -> None:
        """Have a key in ``_order`` that the index may not show."""
        if key not in self._unordered:
            self._order.add(key)
            if self._flushed.is_unordered(key):
                self._unordered.add(key)

    def _add(self, key: bytes, row_id: int) -> None:
        rows = self._fresh.get(key)
        if rows is None:
            self._fresh[key] = [row_id]
            self._list(key)
        else:
            rows.append(row_id)

    def _release(self, row_ids: list[int]) -> None:
        rows = [row for row_id in row_ids if (row := self._overlay.pop(row_id, None)) is not None]
        for key in dict.fromkeys(map(key_of, rows)):
            fresh = self._fresh[key]
            del fresh[: bisect_right(fresh, row_ids[-1])]
            if not fresh:
                del self._fresh[key]
                if key not in self._unordered:
                    self._order.remove(key)
                else:
                    self._unlist(key)

    def _unlist(self, key: bytes) -> None:
        """Let go of a key that only memory orders, if a compaction has forgotten it."""
        is_flushed = key in self._unordered and key not in self._fresh
        if is_flushed and self._is_forgotten(self._flushed.newest(key, _NOW)):
            self._unordered.remove(key)
            self._order.remove(key)

    def _is_forgotten(self, newest: int) -> bool:
        """Whether nothing is to be left of a key with this newest row."""
        until = (self._forget_until or self.forgotten_until) << _SHIFT
        return not newest or (newest & 1 > 0 and newest < min(until, self._forget_next))

    def _newest(self, key: bytes, until: int = _NOW) -> int:
        """The newest row of a key up to a row id, a deletion too; 0 when there is none."""
        fresh = self._fresh.get(key)
        if fresh is not None and fresh[0] <= until:
            return fresh[-1] if fresh[-1] <= until else fresh[bisect_right(fresh, until) - 1]
        return self._flushed.newest(key, until)

    def _latest(self, key: bytes) -> tuple[int, int, int]:
        """(newest row of a key, its create revision, its version), without reading the row."""
        fresh = self._fresh.get(key)
        if fresh is None:
            return self._flushed.latest(key)
        return (fresh[-1], *origin_of(self.row(fresh[-1])))

    def _scan(
        self, start: bytes, end: bytes | None, until: int = _NOW
    ) -> Iterator[tuple[bytes, int]]:
        """(key, newest row up to a row id, or 0) of a range, in order."""
        listed = self._order.scan(start, end)
        mine = next(listed, None)
        for key, row_id in self._flushed.scan(start, end, until):
            while mine is not None and mine < key:
                yield mine, self._newest(mine, until)
                mine = next(listed, None)
            if mine == key:
                yield key, self._newest(key, until)
                mine = next(listed, None)
            else:
                yield key, row_id
        while mine is not None:
            yield mine, self._newest(mine, until)
            mine = next(listed, None)

    # --- writes -----------------------------------------------------------------------------

    def _note_put(self, key: bytes, main: int, row_id: int) -> tuple[Sequence[int], int]:
        self._recent.append((main, key))
        previous, created, version = self._latest(key)
        self._add(key, row_id)
        if not previous or previous & 1:
            self._live_count += 1
            self._blocks.add(key, 1)
            self._created.add(main, key)
            return (main, 1), 0
        return (created, version + 1), previous

    def _note_row(self, key: bytes, row_id: int, row: bytes) -> int:  # noqa: ARG002 - see the base
        previous = self._newest(key)
        self._add(key, row_id)
        live = 0 if previous & 1 else previous
        change = (not row_id & 1) - bool(live)
        self._live_count += change
        self._blocks.add(key, change)
        return live

    def _note_deletions(self, keys: list[bytes], row_ids: list[int]) -> None:
        fresh, unlisted = self._fresh, list[bytes]()
        for key, row_id in zip(keys, row_ids, strict=True):
            if key in fresh:
                fresh[key].append(row_id)
            else:
                fresh[key] = [row_id]
                if key not in self._unordered:  # which has every such key that exists
                    unlisted.append(key)
        self._order.add_all(unlisted)
        self._live_count -= len(keys)
        self._blocks.remove_all(keys)

    # --- forgetting -------------------------------------------------------------------------

    def forget_slice(self, steps_max: int, due: int = 0) -> list[int]:
        """As in the base, but in the order of the rows: only what changed since the last time can
        have left something behind. The index shows such rows until they are deleted.
        """
        if not self.has_garbage or self._committed:  # memory may name rows that are deleted
            return []
        until = self._forget_until = self._forget_until or self._may_forget_until
        limit = (until + 1 << _SHIFT) - 1
        left = min(steps_max, limits.FORGET_SLICE_ROWS) + due
        gone: list[int] = []
        for row_id, row in self.rows_from(self._forget_next):
            if row_id > limit:
                break
            if left <= 0:
                return gone
            self._forget_next = row_id + 1
            left -= 1 + len(row) // limits.FORGET_STEP_BYTES
            key, main = key_of(row), main_revision(row_id)
            if main > self.forgotten_until and (previous := self._newest(key, row_id - 1)):
                gone.append(previous)
            if row_id & 1 and main != until and self._newest(key, limit) == row_id:
                gone.append(row_id)
                self._unlist(key)
        self.forgotten_until, self._forget_until = until, 0
        self._forget_next = until << _SHIFT
        return gone

    # --- reads ------------------------------------------------------------------------------

    def _live(self, key: bytes, until: int = _NOW) -> int:
        row_id = self._newest(key, until)
        return 0 if row_id & 1 else row_id

    def latest(self, key: bytes) -> bytes | None:
        row_id = self._live(key)
        return self.row(row_id) if row_id else None

    def numbers(self, key: bytes) -> tuple[int, int, int]:
        row_id, created, version = self._latest(key)
        is_there = row_id and not row_id & 1
        return (main_revision(row_id), created, version) if is_there else (0, 0, 0)

    def row_ids(self, key: bytes, range_end: bytes, revision: int) -> list[int]:
        until = last_row_id(revision)
        if not range_end:
            row_id = self._live(key, until)
            return [row_id] if row_id else []
        found = self._scan(*bounds_of(key, range_end), until)
        return [row_id for _, row_id in found if row_id and not row_id & 1]

    def origins(self, key: bytes, range_end: bytes) -> list[Origin]:
        return list(map(self._latest, self.existing_from(key, range_end, 0, _UNKNOWN)[0]))

    def keys_at_most(self, key: bytes, range_end: bytes) -> int:
        if not range_end:
            return 1
        first, end = bounds_of(key, range_end)
        count = self._flushed.count_at_most(first, end, limits.KEYS_COUNTED)
        if count >= limits.KEYS_COUNTED:
            return _UNKNOWN
        return count + self._order.count(first, end)

    def visible_from(
        self, first: bytes, range_end: bytes, revision: int, keys_max: int
    ) -> Iterator[tuple[bytes, int]]:
        found = self._scan(*bounds_of(first, range_end), last_row_id(revision))
        for key, row_id in islice(found, keys_max):
            yield key, 0 if row_id & 1 else row_id

    def existing_from(
        self, first: bytes, range_end: bytes, revision: int, keys_max: int
    ) -> tuple[list[bytes], list[int], bytes | None]:
        # All keys, also those created after the revision: passing over them takes time as well.
        until = last_row_id(revision)
        keys: list[bytes] = []
        row_ids: list[int] = []
        for seen, (key, newest) in enumerate(self._scan(*bounds_of(first, range_end))):
            if seen == keys_max:
                return keys, row_ids, key
            row_id = newest if newest <= until else self._newest(key, until)
            if row_id and not row_id & 1:
                keys.append(key)
                row_ids.append(row_id)
        return keys, row_ids, None

    def rows_from_index(self, keys: list[bytes], row_ids: list[int]) -> list[bytes]:  # noqa: ARG002
        """None: looking a key up again takes as long as reading its row."""
        return [b""] * len(keys)

    def _count_present(
        self, start: bytes, end: bytes | None, steps_max: int, /
    ) -> tuple[int, bytes | None]:
        if len(self._blocks) > limits.COUNT_BLOCKS_MAX:
            self._blocks = BlockCounts()
        total = 0
        rest: bytes | None = start
        while rest is not None and (end is None or rest < end):
            if steps_max <= 0:
                return total, rest
            count, rest = self._count_blocks(rest, end)
            total += count
            steps_max -= limits.COUNT_BLOCK_ROWS
        return total, None

    def _count_blocks(self, start: bytes, end: bytes | None) -> tuple[int, bytes | None]:
        """Sum whole blocks, or scan a part of one: (keys that exist, where that ended)."""
        blocks = self._blocks
        first, block_end, is_counted = blocks.block_of(start)
        reaches_end = end is None or (block_end is not None and block_end <= end)
        if is_counted and first == start and reaches_end:
            return blocks.sum_from(start, end)
        stop = block_end if reaches_end else end
        rows_max = limits.COUNT_BLOCK_ROWS * (2 if is_counted else 1)
        count, rest = self._count_by_scan(start, stop, 0, rows_max)
        if rest is None or (stop is not None and rest >= stop):
            if not is_counted and first == start and reaches_end:
                blocks.record(start, stop, count)
            return count, stop
        if is_counted:
            blocks.forget(first)
        else:
            blocks.record(start, rest, count)
        return count, rest

    def _count_by_scan(
        self, start: bytes, end: bytes | None, revision: int, steps_max: int
    ) -> tuple[int, bytes | None]:
        until = last_row_id(revision)
        listed = list(islice(self._order.scan(start, end), steps_max // _LISTED_STEPS + 1))
        rest = listed[-1] + b"\0" if len(listed) > steps_max // _LISTED_STEPS else None
        count, sooner = self._flushed.count(start, rest or end, until, steps_max)
        for key in listed:
            if sooner is not None and key >= sooner:
                break
            counted = 0 if key in self._unordered else self._flushed.newest(key, until)
            count += bool(self._live(key, until)) - bool(counted and not counted & 1)
        return count, sooner or rest

    def versions_from(
        self, key: bytes, below: int, end: bytes | None
    ) -> Iterator[tuple[bytes, int, bool]]:
        flushed = ((name, -row_id) for name, row_id in self._flushed.versions(key, end, below))
        seen = key if below < ROW_END else None
        last = None
        for one in merge(self._listed_versions(key, below, end), flushed):
            if one != last:  # the view may show a row that is in the overlay, too
                name, number = last = one
                yield name, -number, name != seen
                seen = name

    def _listed_versions(
        self, key: bytes, below: int, end: bytes | None
    ) -> Iterator[tuple[bytes, int]]:
        for name in self._order.scan(key, end):
            first = below if name == key else ROW_END
            fresh = self._fresh.get(name, [])
            for at in range(bisect_left(fresh, first) - 1, -1, -1):
                yield name, -fresh[at]
            if name in self._unordered:
                for row_id in self._flushed.versions_of(name, min([first, *fresh[:1]])):
                    yield name, -row_id

    def is_visible(self, row_id: int, row: bytes, revision: int) -> bool:
        return self._live(key_of(row), last_row_id(revision)) == row_id

    def previous_id(self, key: bytes, row_id: int) -> int:
        if main_revision(row_id) <= self.compact_revision:
            return 0
        return self._live(key, row_id - 1)

    def leased_keys(self) -> Iterator[tuple[bytes, int]]:
        for row_id in self._flushed.leased_rows():
            row = self.row(row_id)
            key = key_of(row)
            if self._newest(key) == row_id:
                yield key, lease_of(row)

    @property
    def live_count(self) -> int:
        return self._live_count
