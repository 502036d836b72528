"""The index of a large store: a table in LMDB, plus the keys of the overlay's rows in memory.

Nothing has to be loaded, so such a store opens as fast as its files.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Container, Iterator, Sequence
from heapq import merge
from itertools import islice
from typing import Final, Protocol

from etcdwire.changes.rows import REVISION_SHIFT, key_of, lease_of, origin_of
from raftkv.store import limits
from raftkv.store.block_counts import BlockCounts
from raftkv.store.index import NEWEST, ROW_END, Count, Origin, Page, bounds_of, last_row_id
from raftkv.store.interfaces import ReadView
from raftkv.store.key_order import KeyOrder
from raftkv.store.row_table import RowTable

_UNKNOWN: Final = 1 << 62
_LOOKUP_STEPS: Final = 8
"""Looking up one key in the table takes as long as counting this many."""


class IndexTable(Protocol):
    """The index of the flushed rows (``backend.key_index``); row id 0 means none."""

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

    def count(self, start: bytes, end: bytes | None, until: int, rows_max: int) -> Count:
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
    def index(self) -> IndexTable:
        """The rows of every key."""


class LmdbIndex:
    """Implements ``KeyIndex`` on top of an ``IndexTable``."""

    def __init__(self, rows: RowTable[IndexedView], live_count: int, pruned_revision: int) -> None:
        self._rows = rows
        self.live_count = live_count
        self._blocks = BlockCounts()
        self._unflushed: dict[bytes, list[int]] = {}
        """The overlay's row ids by key, ascending."""
        self._long_keys: set[bytes] = set()
        """Keys that are too long for the table to sort."""
        self._order = KeyOrder()
        """The keys of both."""
        self._pruned = self._prune_target = pruned_revision
        self._prune_from = pruned_revision << REVISION_SHIFT
        for row_id in rows.view.index.unordered_rows():
            if not self._is_pruned(row_id):
                self._add_to_order(key_of(rows.get(row_id)))
        for row_id, row in rows.overlay.items():
            self._add(key_of(row), row_id)

    def _add_to_order(self, key: bytes) -> None:
        if key not in self._long_keys:
            self._order.add(key)
            if self._rows.view.index.is_unordered(key):
                self._long_keys.add(key)

    def _add(self, key: bytes, row_id: int) -> None:
        rows = self._unflushed.get(key)
        if rows is None:
            self._unflushed[key] = [row_id]
            self._add_to_order(key)
        else:
            rows.append(row_id)

    def evict(self, last_id: int, rows: list[bytes]) -> None:
        for key in dict.fromkeys(map(key_of, filter(None, rows))):
            unflushed = self._unflushed[key]
            del unflushed[: bisect_right(unflushed, last_id)]
            if not unflushed:
                del self._unflushed[key]
                if key not in self._long_keys:
                    self._order.remove(key)
                else:
                    self._drop_if_pruned(key)

    def _drop_if_pruned(self, key: bytes) -> None:
        """Drop a long key from memory once all its rows are pruned."""
        is_flushed = key in self._long_keys and key not in self._unflushed
        if is_flushed and self._is_pruned(self._rows.view.index.newest(key, NEWEST)):
            self._long_keys.remove(key)
            self._order.remove(key)

    def _is_pruned(self, newest: int) -> bool:
        until = self._prune_target << REVISION_SHIFT
        return not newest or (newest & 1 > 0 and newest < min(until, self._prune_from))

    def _newest(self, key: bytes, until: int = NEWEST) -> int:
        """Like ``find``, but tombstones count."""
        rows = self._unflushed.get(key)
        if rows is not None and rows[0] <= until:
            return rows[-1] if rows[-1] <= until else rows[bisect_right(rows, until) - 1]
        return self._rows.view.index.newest(key, until)

    def _latest(self, key: bytes) -> Origin:
        unflushed = self._unflushed.get(key)
        if unflushed is None:
            return self._rows.view.index.latest(key)
        return (unflushed[-1], *origin_of(self._rows.get(unflushed[-1])))

    def _scan(self, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, int]]:
        """Yield (key, newest row) in order, merging the table with the keys in memory."""
        in_memory = self._order.scan(start, end)
        pending = next(in_memory, None)
        for key, row_id in self._rows.view.index.scan(start, end, NEWEST):
            while pending is not None and pending < key:
                yield pending, self._newest(pending)
                pending = next(in_memory, None)
            if pending == key:
                yield key, self._newest(key)
                pending = next(in_memory, None)
            else:
                yield key, row_id
        while pending is not None:
            yield pending, self._newest(pending)
            pending = next(in_memory, None)

    def add_put(self, key: bytes, row_id: int, main: int) -> tuple[Sequence[int], int]:
        previous, created, version = self._latest(key)
        self._add(key, row_id)
        if not previous or previous & 1:
            self.live_count += 1
            self._blocks.add(key, 1)
            return (main, 1), 0
        return (created, version + 1), previous

    def add_row(self, key: bytes, row_id: int, _row: bytes) -> int:
        previous = self._newest(key)
        self._add(key, row_id)
        live = 0 if previous & 1 else previous
        change = (not row_id & 1) - bool(live)
        self.live_count += change
        self._blocks.add(key, change)
        return live

    def add_tombstones(self, keys: list[bytes], row_ids: list[int]) -> None:
        unflushed, unsorted = self._unflushed, list[bytes]()
        for key, row_id in zip(keys, row_ids, strict=True):
            if key in unflushed:
                unflushed[key].append(row_id)
            else:
                unflushed[key] = [row_id]
                if key not in self._long_keys:  # live long keys are sorted already
                    unsorted.append(key)
        self._order.add_all(unsorted)
        self.live_count -= len(keys)
        self._blocks.remove_all(keys)

    def prune(self, revision: int, steps_max: int, due: int) -> tuple[list[int], bool]:
        """Visit the rows written since the last pass: only they can have made others obsolete."""
        if self._rows.evictable:  # memory would keep naming rows that are deleted
            return [], False
        self._prune_target, limit = revision, last_row_id(revision)
        left = min(steps_max, limits.FORGET_SLICE_ROWS) + due
        obsolete: list[int] = []
        for row_id, row in self._rows.scan(self._prune_from):
            if row_id > limit:
                break
            if left <= 0:
                return obsolete, False
            self._prune_from = row_id + 1
            left -= 1 + len(row) // limits.FORGET_STEP_BYTES
            key, main = key_of(row), row_id >> REVISION_SHIFT
            if main > self._pruned and (previous := self._newest(key, row_id - 1)):
                obsolete.append(previous)
            if row_id & 1 and main != revision and self._newest(key, limit) == row_id:
                obsolete.append(row_id)
                self._drop_if_pruned(key)
        self._pruned, self._prune_from = revision, revision << REVISION_SHIFT
        return obsolete, True

    def find(self, key: bytes, until: int = NEWEST) -> int:
        row_id = self._newest(key, until)
        return 0 if row_id & 1 else row_id

    def revisions(self, key: bytes) -> tuple[int, int, int]:
        row_id, created, version = self._latest(key)
        is_live = row_id and not row_id & 1
        return (row_id >> REVISION_SHIFT, created, version) if is_live else (0, 0, 0)

    def origins(self, key: bytes, range_end: bytes) -> list[Origin]:
        return list(map(self._latest, self.page(key, range_end, 0, _UNKNOWN)[0]))

    def count_at_most(self, first: bytes, end: bytes | None) -> int:
        count = self._rows.view.index.count_at_most(first, end, limits.KEYS_COUNTED)
        if count >= limits.KEYS_COUNTED:
            return _UNKNOWN
        return count + self._order.count(first, end)

    def page(self, first: bytes, range_end: bytes, revision: int, keys_max: int) -> Page:
        # Keys created after the revision count as visited: skipping them takes time too.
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

    def encode_keys(self, keys: list[bytes], _ids: list[int], _: Container[bytes]) -> list[bytes]:
        """Encode none: a second lookup costs as much as reading the row."""
        return [b""] * len(keys)

    def count(self, start: bytes, end: bytes | None, revision: int, steps_max: int) -> Count:
        if revision > 0:
            return self._count_by_scan(start, end, revision, steps_max)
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

    def _count_blocks(self, start: bytes, end: bytes | None) -> Count:
        """Sum whole blocks, or scan a part of one."""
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
    ) -> Count:
        until = last_row_id(revision)
        in_memory = list(islice(self._order.scan(start, end), steps_max // _LOOKUP_STEPS + 1))
        rest = in_memory[-1] + b"\0" if len(in_memory) > steps_max // _LOOKUP_STEPS else None
        count, sooner = self._rows.view.index.count(start, rest or end, until, steps_max)
        for key in in_memory:
            if sooner is not None and key >= sooner:
                break
            counted = 0 if key in self._long_keys else self._rows.view.index.newest(key, until)
            count += bool(self.find(key, until)) - bool(counted and not counted & 1)
        return count, sooner or rest

    def versions(
        self, key: bytes, below: int, end: bytes | None
    ) -> Iterator[tuple[bytes, int, bool]]:
        flushed = (
            (name, -row_id) for name, row_id in self._rows.view.index.versions(key, end, below)
        )
        seen = key if below < ROW_END else None
        last = None
        for one in merge(self._versions_in_memory(key, below, end), flushed):
            if one != last:  # the view may show a row that is in the overlay, too
                name, number = last = one
                yield name, -number, name != seen
                seen = name

    def _versions_in_memory(
        self, key: bytes, below: int, end: bytes | None
    ) -> Iterator[tuple[bytes, int]]:
        for name in self._order.scan(key, end):
            first = below if name == key else ROW_END
            unflushed = self._unflushed.get(name, [])
            for at in range(bisect_left(unflushed, first) - 1, -1, -1):
                yield name, -unflushed[at]
            if name in self._long_keys:
                for row_id in self._rows.view.index.versions_of(
                    name, min([first, *unflushed[:1]])
                ):
                    yield name, -row_id

    def leased_keys(self) -> Iterator[tuple[bytes, int]]:
        for row_id in self._rows.view.index.leased_rows():
            row = self._rows.get(row_id)
            key = key_of(row)
            if self._newest(key) == row_id:
                yield key, lease_of(row)
