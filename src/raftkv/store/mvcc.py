"""The v3 store: a multi-version key space, made of a row table and an index. It does no I/O itself.

Every change gets a *row id*: ``main revision << 21 | sub revision << 1 | deleted``. Row ids sort by
time, are the backend's keys, and identify a tombstone without reading it. A request with more changes
than a revision can hold continues in the next one.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import repeat
from typing import Any, Final, NamedTuple

from etcdwire.changes.rows import key_of, lease_of
from etcdwire.errors import COMPACTED, FUTURE_REVISION, RequestError
from etcdwire.hot import encode_key_value, encode_tombstone, encode_tombstones, join_key_value
from raftkv.store import limits
from raftkv.store.compactor import Compactor
from raftkv.store.host import StoreHost
from raftkv.store.index import Count, KeyIndex, bounds_of, last_row_id
from raftkv.store.interfaces import Attachments, NoLeases, ReadView
from raftkv.store.key_log import KeyLog
from raftkv.store.lmdb_index import LmdbIndex
from raftkv.store.memory_index import MemoryIndex
from raftkv.store.row_table import RowTable

SUB_BITS: Final = 20
_SHIFT: Final = SUB_BITS + 1
REVISION_END: Final = 1 << (63 - _SHIFT)
"""Row ids have 63 bits: with 30,000 writes a second it takes four years to come here."""


class Change(NamedTuple):
    """One change of one key, for watchers and for the flush."""

    row_id: int
    key: bytes
    row: bytes
    """The KeyValue as encoded bytes: what is stored, answered and sent to watchers."""
    previous_id: int
    """Row id before this change, 0 when the key did not exist."""


_new: Final = tuple.__new__
"""Twice as fast as a named tuple's constructor."""


class KeyValueStore:
    """All keys and revisions of one member."""

    def __init__(self, view: ReadView, revision: int = 1, compact_revision: int = 0) -> None:
        """Start with an empty index. For a view with rows, see ``load`` and ``use_lmdb_index``."""
        self.rows: RowTable[Any] = RowTable(view)
        self.index: KeyIndex = MemoryIndex(self.rows)
        self.compactor = Compactor(self.index, compact_revision)
        self.leases: Attachments = NoLeases()
        self.revision = revision
        self._sub = 0
        self._created, self._deleted = KeyLog(revision), KeyLog(revision)
        self.changes: list[Change] = []
        """Changes since the owner last took them, in order."""
        self.recent: deque[tuple[int, bytes]] = deque(maxlen=limits.RECENT_CHANGES)
        """(revision, key) of the last changes."""
        self.incomplete: RequestError | None = None
        """Set on all members while a standby is being filled."""
        self.host = StoreHost()

    @property
    def refusal(self) -> RequestError | None:
        """Why the keys cannot be used. ``begin`` and ``check_revision`` raise it."""
        return self.host.refusal or self.incomplete

    @classmethod
    def load(
        cls,
        view: ReadView,
        revision: int,
        compact_revision: int,
        on_progress: Callable[[int], None] = lambda _: None,
    ) -> KeyValueStore:
        """Build an index in memory from the view's rows; ``on_progress`` gets their count."""
        store = cls(view, revision, compact_revision)
        assert isinstance(store.index, MemoryIndex)
        store.revision = max(revision, store.index.load(on_progress), 1)
        store._created, store._deleted = KeyLog(store.revision), KeyLog(store.revision)
        return store

    def use_lmdb_index(self, live_count: int, pruned_revision: int) -> None:
        """Switch to the view's index table, which must cover all flushed rows."""
        while self.evict_flushed():
            pass
        self.index = self.compactor.index = LmdbIndex(self.rows, live_count, pruned_revision)
        self.compactor.pruned_revision = pruned_revision

    def begin(self) -> int:
        """Open a revision, which all changes share until ``commit``."""
        if self.refusal is not None:
            raise self.refusal.copy()
        self._sub = 0
        return self.revision + 1

    def commit(self) -> int:
        """Close the revision, and return the store's. It advances only if something changed."""
        if self._sub:
            self.revision += 1
            self._sub = 0
        return self.revision

    def _new_row_id(self) -> int:
        if self._sub >= limits.CHANGES_PER_REVISION:
            self.commit()
        row_id = (self.revision + 1) << _SHIFT | self._sub << 1
        self._sub += 1
        return row_id

    def _new_deletion_ids(self, count: int) -> range:
        """Allocate up to ``count`` tombstone ids, all in one revision."""
        first = self._new_row_id() | 1
        more = min(count - 1, limits.CHANGES_PER_REVISION - self._sub)
        self._sub += more
        return range(first, first + 2 * more + 1, 2)

    @property
    def revision_so_far(self) -> int:
        """The revision that ``commit`` would return."""
        return self.revision + (1 if self._sub else 0)

    def put(self, key: bytes, value: bytes, lease: int) -> Change:
        """Write one key."""
        row_id = self._new_row_id()
        main = row_id >> _SHIFT
        origin, previous = self.index.add_put(key, row_id, main)
        self.recent.append((main, key))
        if not previous:
            self._created.add(main, key)
        row = encode_key_value(key, origin[0], main, origin[1], value, lease)
        self.rows.overlay[row_id] = row
        if lease or self.leases.key_lease:
            self.leases.attach(key, lease)
        change = _new(Change, (row_id, key, row, previous))
        self.changes.append(change)
        return change

    def put_and_commit(self, key: bytes, key_field: bytes, value: bytes) -> Change:
        """Write a key without a lease in its own revision, from the result of ``split_put``."""
        if self.incomplete is not None:
            raise self.incomplete.copy()
        main = self.revision + 1
        row_id = main << _SHIFT
        origin, previous = self.index.add_put(key, row_id, main)
        self.recent.append((main, key))
        if not previous:
            self._created.add(main, key)
        row = join_key_value(key_field, origin[0], main, origin[1], value)
        self.rows.overlay[row_id] = row
        if self.leases.key_lease:
            self.leases.attach(key, 0)
        self.revision = main
        return _new(Change, (row_id, key, row, previous))

    def replay(self, rows: Iterable[tuple[int, bytes]]) -> None:
        """Append another store's rows, in order, with their revisions, versions and leases."""
        for row_id, row in rows:
            key, main = key_of(row), row_id >> _SHIFT
            previous = self.index.add_row(key, row_id, row)
            if bool(previous) == row_id & 1:
                (self._deleted if previous else self._created).add(main, key)
            self.rows.overlay[row_id] = row
            self.leases.attach(key, 0 if row_id & 1 else lease_of(row))
            self.changes.append(_new(Change, (row_id, key, row, previous)))
            self.recent.append((main, key))
            self.revision = main

    def delete_range(self, key: bytes, range_end: bytes) -> list[Change]:
        """Delete the live keys of a range, in key order."""
        if range_end:
            return self._delete_pages(key, range_end)
        previous = self.index.find(key)
        if not previous:
            return []
        row_id = self._new_row_id() | 1
        row = self.rows.overlay[row_id] = encode_tombstone(key, row_id >> _SHIFT)
        self.recent.append((row_id >> _SHIFT, key))
        self._deleted.add(row_id >> _SHIFT, key)
        self.index.add_tombstones([key], [row_id])
        if key in self.leases.key_lease:
            self.leases.attach(key, 0)
        self.changes.append(_new(Change, (row_id, key, row, previous)))
        return self.changes[-1:]

    def _delete_pages(self, key: bytes, range_end: bytes) -> list[Change]:
        deleted: list[Change] = []
        while True:
            keys, previous, rest = self.index.page(key, range_end, 0, limits.PROGRESS_KEYS)
            deleted += self._delete(keys, previous)
            if rest is None:
                return deleted
            key = rest
            self.host.on_progress()

    def delete_keys(self, keys: list[bytes]) -> list[Change]:
        """Delete those of the keys that exist."""
        deleted: list[Change] = []
        for some in self.host.split(keys):
            found = {key: row_id for key in some if (row_id := self.index.find(key))}
            deleted += self._delete(list(found), list(found.values()))
        return deleted

    def _delete(self, keys: list[bytes], previous: list[int]) -> list[Change]:
        row_ids: list[int] = []
        rows: list[bytes] = []
        while len(row_ids) < len(keys):
            ids = self._new_deletion_ids(len(keys) - len(row_ids))
            some, main = keys[len(row_ids) : len(row_ids) + len(ids)], ids[0] >> _SHIFT
            row_ids += ids
            rows += encode_tombstones(some, main)
            self.recent.extend(zip(repeat(main), some))
            self._deleted.add_all(main, some)
        self.index.add_tombstones(keys, row_ids)
        self.rows.overlay.update(zip(row_ids, rows, strict=True))
        if self.leases.key_lease:
            for key in filter(self.leases.key_lease.__contains__, keys):
                self.leases.attach(key, 0)
        deleted = [_new(Change, one) for one in zip(row_ids, keys, rows, previous, strict=True)]
        self.changes += deleted
        return deleted

    @property
    def compact_revision(self) -> int:
        """The oldest revision that can be read."""
        return self.compactor.revision

    def compact(self, revision: int) -> None:
        """Refuse reads below a revision. The compactor prunes their rows later."""
        if revision <= self.compact_revision:
            raise COMPACTED.copy()
        if revision > self.revision:
            raise FUTURE_REVISION.copy()
        self.compactor.revision = revision
        self._created.compact(revision)
        self._deleted.compact(revision)

    def check_revision(self, revision: int) -> None:
        """Raise a ``RequestError`` unless a revision can be read; 0 is the current one."""
        if self.refusal is not None:
            raise self.refusal.copy()
        if revision > self.revision and revision > self.revision_so_far:
            raise FUTURE_REVISION.copy()
        if 0 < revision < self.compactor.revision:
            raise COMPACTED.copy()

    def latest(self, key: bytes) -> bytes | None:
        """Return a key's current row, or None."""
        row_id = self.index.find(key)
        return self.rows.get(row_id) if row_id else None

    def row_ids(self, key: bytes, range_end: bytes, revision: int) -> list[int]:
        """Return the live rows of a range at a revision, in key order."""
        if range_end:
            return self.index.page(key, range_end, revision, REVISION_END)[1]
        row_id = self.index.find(key, last_row_id(revision))
        return [row_id] if row_id else []

    def keys_at_most(self, key: bytes, range_end: bytes) -> int:
        """Return a cheap upper bound of the keys in a range."""
        return self.index.count_at_most(*bounds_of(key, range_end)) if range_end else 1

    def count_from(self, first: bytes, range_end: bytes, revision: int, steps_max: int) -> Count:
        """Count live keys. For a recent revision, adjust the current count instead of scanning."""
        start, end = bounds_of(first, range_end)
        created, deleted = self._created, self._deleted
        if revision <= 0 or not (created.covers(revision) and deleted.covers(revision)):
            return self.index.count(start, end, revision, steps_max)
        count, rest = self.index.count(start, end, 0, steps_max)
        count -= created.count_after(revision, start, rest or end)
        return count + deleted.count_after(revision, start, rest or end), rest

    def history(self, first_revision: int) -> Iterator[tuple[int, bytes]]:
        """Yield all rows from a revision on, in order."""
        return self.rows.scan(first_revision << _SHIFT)

    def previous_id(self, key: bytes, row_id: int) -> int:
        """Return the live row that this one replaced; 0 if there was none or it is compacted."""
        is_compacted = row_id >> _SHIFT <= self.compactor.revision
        return 0 if is_compacted else self.index.find(key, row_id - 1)

    def mark_flushed(self, row_ids: list[int]) -> None:
        """Queue rows that the view now shows for eviction, and evict one batch."""
        size = limits.RELEASED_ROWS
        self.rows.evictable.extend(row_ids[at : at + size] for at in range(0, len(row_ids), size))
        self.evict_flushed()

    def evict_flushed(self, rows_min: int = 0) -> bool:
        """Drop the oldest flushed rows from the overlay; return whether more are queued."""
        batches, overlay = self.rows.evictable, self.rows.overlay
        for _ in range(min(len(batches), 1 + rows_min // limits.RELEASED_ROWS)):
            row_ids = batches.popleft()
            self.index.evict(row_ids[-1], [overlay.pop(row_id, b"") for row_id in row_ids])
        return bool(batches)


def main_revision(row_id: int) -> int:
    """Return the revision of a row id."""
    return row_id >> _SHIFT
