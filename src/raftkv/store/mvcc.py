"""The v3 store: keys, their revisions, and rows not yet flushed. Pure; it never writes.

Every change gets a *row id*: ``main revision << 21 | sub revision << 1 | deleted``. Row ids sort by
time, are the backend's keys, and tell a deletion without looking at the row. A request that changes
more keys than a revision can count goes on in the next one.

``_index`` has the history of each key (``key_history``). Rows since the last flush are in ``_overlay``;
older ones in the backend, reached through ``ReadView``.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import compress, filterfalse, repeat, takewhile
from typing import Final, NamedTuple

from etcdwire.changes.rows import key_of, lease_of
from etcdwire.errors import COMPACTED, FUTURE_REVISION, KEY_NOT_FOUND, RequestError
from etcdwire.hot import encode_key_value, encode_tombstone, encode_tombstones, join_key_value
from etcdwire.messages import KeyValue
from etcdwire.protobuf import decode
from raftkv.store import limits
from raftkv.store.interfaces import Attachments, NoLeases, ReadView
from raftkv.store.key_history import (
    all_visible_at,
    encode_key_rows,
    first_needed,
    read_histories,
    read_origin,
    visible_at,
)
from raftkv.store.key_log import KeyLog
from raftkv.store.key_order import KeyOrder

SUB_BITS: Final = 20
_SHIFT: Final = SUB_BITS + 1
REVISION_END: Final = 1 << (63 - _SHIFT)
"""Row ids have 63 bits: with 30,000 writes a second it takes four years to come here."""
ROW_END: Final = 1 << 63
"""Above all row ids."""


class Change(NamedTuple):
    """One change of one key, for watchers and for the flush."""

    row_id: int
    key: bytes
    row: bytes
    """The KeyValue as encoded bytes: what is stored, answered and sent to watchers."""
    previous_id: int
    """Row id before this change, 0 when the key did not exist."""


_new: Final = tuple.__new__
"""The constructor of a named tuple takes as long again."""
Origin = tuple[int, int, int]
"""Row id, create revision and version of a key."""


class KeyValueStore:
    """All keys and revisions of one member."""

    __slots__ = (
        "_committed",
        "_created",
        "_deleted",
        "_forget_from",
        "_forget_until",
        "_gone",
        "_gone_count",
        "_held",
        "_index",
        "_key_lease",
        "_order",
        "_overlay",
        "_recent",
        "_sub",
        "_successor",
        "_view",
        "changes",
        "compact_revision",
        "forgotten_until",
        "leases",
        "refusal",
        "revision",
    )

    def __init__(self, view: ReadView) -> None:
        self._view = view
        self._index: dict[bytes, list[int]] = {}
        self._order = KeyOrder()
        self._overlay: dict[int, bytes] = {}
        self._committed: deque[list[int]] = deque()
        """Rows that need not be in the overlay any more, in slices."""
        self._sub = 0
        self._gone = KeyOrder()
        """Keys of the index that are deleted."""
        self._gone_count = 0
        self._created, self._deleted = KeyLog(0), KeyLog(0)
        self.revision = 1
        self.compact_revision = 0
        self.forgotten_until = 0
        """Up to this revision nothing is left of what compactions allow to forget."""
        self._forget_until = 0
        """The same once the present pass has ended; 0 between two passes."""
        self._forget_from = b""
        """Where the pass goes on."""
        self.use_leases(NoLeases())
        self._held: list[int] = []
        """Revisions that are being read step by step."""
        self.changes: list[Change] = []
        """Changes since the owner last took them, in order."""
        self._recent: deque[tuple[int, bytes]] = deque(maxlen=limits.RECENT_CHANGES)
        """(revision, key) of the last changes."""
        self._successor: KeyValueStore | None = None
        self.refusal: RequestError | None = None
        """Why nothing may be read or written now."""

    @classmethod
    def load(
        cls,
        view: ReadView,
        revision: int,
        compact_revision: int,
        tell: Callable[[int], None] = lambda _: None,
    ) -> KeyValueStore:
        """Rebuild the index from all flushed rows; ``tell`` hears now and then how many it has."""
        store = cls(view)
        store.compact_revision = compact_revision
        index, last = read_histories(view.scan_rows(0, ROW_END), store.row, tell)
        store._index = index
        gone = sorted(key for key, history in index.items() if history[-1] & 1)
        store._gone, store._gone_count = KeyOrder(gone), len(gone)
        store.revision = max(revision, last, 1)
        store._created, store._deleted = KeyLog(store.revision), KeyLog(store.revision)
        store._order = KeyOrder(sorted(index))
        return store

    # --- writes: inside one revision, between begin and commit ------------------------------

    def begin(self) -> int:
        """Start a revision; changes until ``commit`` share it.

        Raises:
            RequestError: see ``refusal``.
        """
        if self.refusal is not None:
            raise self.refusal.copy()
        self._sub = 0
        return self.revision + 1

    def commit(self) -> int:
        """End the revision; it only counts when something changed. Returns the store's revision."""
        if self._sub:
            self.revision += 1
            self._sub = 0
        return self.revision

    def _new_row_id(self) -> int:
        """The row id of the next change of the open revision, as that of a put."""
        if self._sub >= limits.CHANGES_PER_REVISION:
            self.commit()
        row_id = (self.revision + 1) << _SHIFT | self._sub << 1
        self._sub += 1
        return row_id

    def _new_deletion_ids(self, count: int) -> range:
        """The row ids of the next deletions, as many of them as one revision has room for."""
        first = self._new_row_id() | 1
        more = min(count - 1, limits.CHANGES_PER_REVISION - self._sub)
        self._sub += more
        return range(first, first + 2 * more + 1, 2)

    @property
    def revision_so_far(self) -> int:
        """The store's revision; inside an open one, the open one's from its first change on."""
        return self.revision + (1 if self._sub else 0)

    def put(self, key: bytes, value: bytes, lease: int) -> Change:
        """Write one key."""
        row_id = self._new_row_id()
        main = row_id >> _SHIFT
        history, previous = self._note_put(key, main, row_id)
        row = encode_key_value(key, history[0], main, history[1], value, lease)
        self._overlay[row_id] = row
        if lease or self._key_lease:
            self.leases.attach(key, lease)
        change = _new(Change, (row_id, key, row, previous))
        self.changes.append(change)
        return change

    def put_alone(self, key: bytes, key_field: bytes, value: bytes) -> Change:
        """Write one key without a lease as a whole revision, from what ``hot.split_put`` returned.

        Raises:
            RequestError: see ``refusal``.
        """
        if self.refusal is not None:
            raise self.refusal.copy()
        main = self.revision + 1
        row_id = main << _SHIFT
        history, previous = self._note_put(key, main, row_id)
        row = join_key_value(key_field, history[0], main, history[1], value)
        self._overlay[row_id] = row
        if self._key_lease:
            self.leases.attach(key, 0)
        self.revision = main
        return _new(Change, (row_id, key, row, previous))

    def _note_put(self, key: bytes, main: int, row_id: int) -> tuple[Sequence[int], int]:
        """Add a row to the index: ((create revision, version, …), the live row before this one)."""
        self._recent.append((main, key))
        history = self._index.get(key)
        if history is None:
            self._index[key] = history = [main, 1, row_id]
            self._order.add(key)
            self._created.add(main, key)
            return history, 0
        previous = history[-1]
        if previous & 1:
            self._gone_count -= 1
            self._gone.remove(key)
            self._created.add(main, key)
            history[0], history[1] = main, 1
            previous = 0
        else:
            history[1] += 1
        history.append(row_id)
        return history, previous

    def repeat(self, rows: Iterable[tuple[int, bytes]]) -> None:
        """Add rows of another store as they are; ascending, and behind the last one here.

        Revisions, versions and leases stand in them. The store's revision becomes theirs.
        """
        for row_id, row in rows:
            key, main = key_of(row), row_id >> _SHIFT
            previous = self._note_row(key, row_id, row)
            if bool(previous) == row_id & 1:
                (self._deleted if previous else self._created).add(main, key)
            self._overlay[row_id] = row
            self.leases.attach(key, 0 if row_id & 1 else lease_of(row))
            self.changes.append(Change(row_id, key, row, previous))
            self._recent.append((main, key))
            self.revision = main

    def _note_row(self, key: bytes, row_id: int, row: bytes) -> int:
        """Add a row of another store to the index; the live row before it."""
        is_gone = row_id & 1
        main = row_id >> _SHIFT
        origin = (main, 0) if is_gone else read_origin(row, len(key), main)
        history = self._index.get(key)
        if history is None:
            self._index[key] = [*origin, row_id]
            self._order.add(key)
            previous = 0
        else:
            previous = history[-1]
            history[0], history[1] = origin
            history.append(row_id)
        if is_gone != previous & 1:
            (self._gone.add if is_gone else self._gone.remove)(key)
            self._gone_count += is_gone - (previous & 1)
        return 0 if previous & 1 else previous

    def delete_range(self, key: bytes, range_end: bytes) -> list[Change]:
        """Delete what exists in the range, in key order."""
        if range_end:
            return self._delete(*self.existing_from(key, range_end, 0, REVISION_END)[:2])
        previous = self._live(key)
        if not previous:
            return []
        row_id = self._new_row_id() | 1
        row = self._overlay[row_id] = encode_tombstone(key, row_id >> _SHIFT)
        self._recent.append((row_id >> _SHIFT, key))
        self._deleted.add(row_id >> _SHIFT, key)
        self._note_deletions([key], [row_id])
        if key in self._key_lease:
            self.leases.attach(key, 0)
        self.changes.append(Change(row_id, key, row, previous))
        return self.changes[-1:]

    def delete_keys(self, keys: list[bytes]) -> list[Change]:
        """Delete these keys, as far as they exist."""
        found = {key: row_id for key in keys if (row_id := self._live(key))}
        return self._delete(list(found), list(found.values()))

    def _delete(self, keys: list[bytes], previous: list[int]) -> list[Change]:
        """Each step is done for all keys at once: there may be a million, and everybody waits."""
        row_ids: list[int] = []
        rows: list[bytes] = []
        while len(row_ids) < len(keys):
            ids = self._new_deletion_ids(len(keys) - len(row_ids))
            some, main = keys[len(row_ids) : len(row_ids) + len(ids)], ids[0] >> _SHIFT
            row_ids += ids
            rows += encode_tombstones(some, main)
            self._recent.extend(zip(repeat(main), some))
            self._deleted.add_all(main, some)
        self._note_deletions(keys, row_ids)
        self._overlay.update(zip(row_ids, rows, strict=True))
        if self._key_lease:
            for key in filter(self._key_lease.__contains__, keys):
                self.leases.attach(key, 0)
        deleted = [_new(Change, one) for one in zip(row_ids, keys, rows, previous, strict=True)]
        self.changes += deleted
        return deleted

    def _note_deletions(self, keys: list[bytes], row_ids: list[int]) -> None:
        """Add the deletions of keys that exist to the index."""
        for key, row_id in zip(keys, row_ids, strict=True):
            self._index[key].append(row_id)
        self._gone.add_all(keys)
        self._gone_count += len(keys)

    def _live(self, key: bytes) -> int:
        """The row id of a key, 0 when it does not exist."""
        history = self._index.get(key)
        return 0 if history is None or history[-1] & 1 else history[-1]

    # --- forgetting -------------------------------------------------------------------------

    def compact(self, revision: int) -> None:
        """Refuse reads below a revision from now on; ``forget_slice`` then removes the rows.

        Raises:
            RequestError: already compacted, or in the future.
        """
        if revision <= self.compact_revision:
            raise COMPACTED.copy()
        if revision > self.revision:
            raise FUTURE_REVISION.copy()
        self.compact_revision = revision

    @property
    def is_forgetting(self) -> bool:
        """Whether a pass is under way. It ends whatever is compacted meanwhile: that is for the next."""
        return self._forget_until > 0

    @property
    def has_garbage(self) -> bool:
        """Whether there is something to be forgotten."""
        return self.is_forgetting or self._may_forget_until > self.forgotten_until

    @property
    def _may_forget_until(self) -> int:
        return min([self.compact_revision, *self._held])

    def hold(self, revision: int) -> None:
        """Keep what can be seen at a revision, whatever is compacted, until ``release``."""
        self._held.append(revision)

    def release(self, revision: int) -> None:
        """End one ``hold``; what only that one kept is forgotten next."""
        self._held.remove(revision)

    def forget_slice(self, steps_max: int, due: int = 0) -> list[int]:
        """Forget what the compaction allows; the row ids that may be deleted, the oldest of a key
        first. A step is a row forgotten, or a key of which there was none; ``due`` more of them
        keep pace with writes.

        What a compaction leaves is a function of the state, so when each member gets to it does
        not matter: reads below the compacted revision are refused everywhere at once. The
        deletions of the compacted revision itself stay until the next compaction: a watch may
        begin there.

        Rows in the overlay stay there until they are committed: the backend may still show what
        they hide, and a large store may begin with both.
        """
        if not self.has_garbage:
            return []
        until = self._forget_until = self._forget_until or self._may_forget_until
        gone: list[int] = []
        empty: list[bytes] = []
        cursor: bytes | None = None
        left = steps_max + due
        for key in self._order.scan(self._forget_from, None):
            if left <= 0:
                cursor = key
                break
            history = self._index[key]
            stop = first_needed(history, until)
            if stop > 2:
                if stop - 2 > left:  # a key with a long history: the rest of it next time
                    stop = 2 + left
                    cursor = key
                gone.extend(history[2:stop])
                del history[2:stop]
            left -= max(stop - 2, 1)
            if len(history) == 2:
                empty.append(key)
            if cursor is not None:
                break
        self._gone_count -= len(empty)
        for key in empty:
            del self._index[key]
            self._order.remove(key)
            self._gone.remove(key)
        self._forget_from = cursor or b""
        if cursor is None:
            self.forgotten_until, self._forget_until = until, 0
        return gone

    # --- reads ------------------------------------------------------------------------------

    def row(self, row_id: int) -> bytes:
        """The KeyValue bytes of a row that the index names."""
        row = self._overlay.get(row_id)
        if row is None:
            row = self._view.get_row(row_id)
            if row is None:
                raise LookupError(f"row {row_id:x} is in the index but not in the backend")
        return row

    def rows(self, row_ids: Sequence[int], bytes_max: int = ROW_END) -> list[bytes]:
        """The same for several rows; it stops behind the row that exceeds ``bytes_max``."""
        overlay = self._overlay
        flushed = self._view.get_rows(filterfalse(overlay.__contains__, row_ids))
        rows: list[bytes] = []
        for row_id in row_ids:
            row = overlay[row_id] if row_id in overlay else next(flushed)
            if row is None:
                row = self.row(row_id)  # raises, and lets the view notice
            rows.append(row)
            bytes_max -= len(row)
            if bytes_max < 0:
                break
        return rows

    def rows_from_index(self, keys: list[bytes], row_ids: list[int]) -> list[bytes]:
        """Rows without their values; empty ones where the index does not know enough."""
        return encode_key_rows(keys, row_ids, self._index, self._key_lease)

    def latest(self, key: bytes) -> bytes | None:
        """The newest row of one key, None when it does not exist."""
        history = self._index.get(key)
        if history is None or history[-1] & 1:
            return None
        return self.row(history[-1])

    def numbers(self, key: bytes) -> tuple[int, int, int]:
        """(mod revision, create revision, version) of one key, zeroes when it does not exist."""
        history = self._index.get(key)
        if history is None or history[-1] & 1:
            return 0, 0, 0
        return history[-1] >> _SHIFT, history[0], history[1]

    def check_revision(self, revision: int) -> None:
        """Refuse to read at this revision when that is impossible.

        Raises:
            RequestError: in the future, or compacted; see also ``refusal``.
        """
        if self.refusal is not None:
            raise self.refusal.copy()
        if revision > self.revision_so_far:
            raise FUTURE_REVISION.copy()
        if 0 < revision < self.compact_revision:
            raise COMPACTED.copy()

    def row_ids(self, key: bytes, range_end: bytes, revision: int) -> list[int]:
        """Row ids of the keys that exist in the range at a revision (0: now), in key order."""
        if range_end:
            return self.existing_from(key, range_end, revision, REVISION_END)[1]
        history = self._index.get(key)
        row_id = visible_at(history, revision) if history is not None else 0
        return [row_id] if row_id else []

    def origins(self, key: bytes, range_end: bytes) -> list[Origin]:
        """The keys that exist now in a range, in key order."""
        index = self._index
        histories = (index[name] for name in self._order.scan(*bounds_of(key, range_end)))
        return [(one[-1], one[0], one[1]) for one in histories if not one[-1] & 1]

    def keys_at_most(self, key: bytes, range_end: bytes) -> int:
        """More keys than these are not in a range; costs some binary searches."""
        return self._order.count(*bounds_of(key, range_end)) if range_end else 1

    def is_unchanged_since(self, revision: int, key: bytes, range_end: bytes) -> bool:
        """Whether surely nothing in a range changed after a revision; only for recent ones."""
        recent = self._recent
        if revision < self.revision:
            if not recent:
                return False
            known_from, _ = recent[0]
            if len(recent) == recent.maxlen:
                known_from += 1  # its first changes may be forgotten
            if known_from > revision + 1:
                return False  # what came between is not known any more
        first, end = bounds_of(key, range_end)
        for changed_at, name in reversed(recent):
            if changed_at <= revision:
                return True
            if name >= first and (end is None or name < end):
                return False
        return True

    def visible_from(
        self, first: bytes, range_end: bytes, revision: int, keys_max: int
    ) -> Iterator[tuple[bytes, int]]:
        """(key, row id at a revision or 0) of up to so many keys, from a key on."""
        for key in self._order.take(*bounds_of(first, range_end), keys_max):
            yield key, visible_at(self._index[key], revision)

    def existing_from(
        self, first: bytes, range_end: bytes, revision: int, keys_max: int
    ) -> tuple[list[bytes], list[int], bytes | None]:
        """Of so many keys from a key on: those that exist, their row ids, where the rest begins."""
        keys = self._order.take(*bounds_of(first, range_end), keys_max + 1)
        rest = keys.pop() if len(keys) > keys_max else None
        row_ids = all_visible_at(map(self._index.__getitem__, keys), revision)
        if all(row_ids):
            return keys, row_ids, rest
        return list(compress(keys, row_ids)), list(filter(None, row_ids)), rest

    def count_from(
        self, first: bytes, range_end: bytes, revision: int, steps_max: int
    ) -> tuple[int, bytes | None]:
        """(keys that exist at a revision in the beginning of a range, where the rest begins if any).

        Usually that is all of it, in O(log n) plus the creations and deletions since. A revision
        that is older than the ``KeyLog`` takes a scan, of so many keys at a time.
        """
        start, end = bounds_of(first, range_end)
        created, deleted = self._created, self._deleted
        if revision > 0 and not (created.covers(revision) and deleted.covers(revision)):
            return self._count_by_scan(start, end, revision, steps_max)
        count, rest = self._count_present(start, end, steps_max)
        if revision > 0:
            count -= created.count_after(revision, start, rest or end)
            count += deleted.count_after(revision, start, rest or end)
        return count, rest

    def _count_present(
        self, start: bytes, end: bytes | None, _steps_max: int, /
    ) -> tuple[int, bytes | None]:
        return self._order.count(start, end) - self._gone.count(start, end), None

    def _count_by_scan(
        self, start: bytes, end: bytes | None, revision: int, steps_max: int
    ) -> tuple[int, bytes | None]:
        keys, _, rest = self.existing_from(start, end or b"\0", revision, steps_max)
        return len(keys), rest

    def versions_from(
        self, key: bytes, below: int, end: bytes | None
    ) -> Iterator[tuple[bytes, int, bool]]:
        """(key, row id, whether it is the newest) of every row of a range, a key's newest first.

        Of the first key only rows below a row id, which is one that was seen: none is the newest.
        """
        for name in self._order.scan(key, end):
            history = self._index[name]
            is_newest = name != key or below == ROW_END
            last = len(history) if is_newest else bisect_left(history, below, 2)
            for at in range(last - 1, 1, -1):
                yield name, history[at], is_newest
                is_newest = False

    def require(self, key: bytes) -> KeyValue:
        """The newest value of a key that must exist.

        Raises:
            RequestError: it does not exist.
        """
        row = self.latest(key)
        if row is None:
            raise KEY_NOT_FOUND.copy()
        return decode(KeyValue, row)

    def history(self, first_revision: int) -> Iterator[tuple[int, bytes]]:
        """All rows from a revision on, in order."""
        return self.rows_from(first_revision << _SHIFT)

    def rows_from(self, first: int) -> Iterator[tuple[int, bytes]]:
        """All rows from a row id on, in order: flushed ones, then the overlay's.

        They are read one by one: a row may be a megabyte, so how many are enough is for the caller
        to see.
        """
        if first >= ROW_END:  # clients name revisions that no row can have
            return
        seen = first
        for row_id, row in self._view.scan_rows(first, 1 << 63):
            yield row_id, row
            seen = row_id + 1
        overlay = self._overlay  # in order, as rows were added
        newer = list(takewhile(seen.__le__, reversed(overlay)))
        for row_id in reversed(newer):
            yield row_id, overlay[row_id]

    def is_visible(self, row_id: int, row: bytes, revision: int) -> bool:
        """Whether a row is what its key has at a revision."""
        history = self._index.get(key_of(row))
        return history is not None and visible_at(history, revision) == row_id

    def previous_id(self, key: bytes, row_id: int) -> int:
        """The row id of the live value before this row, 0 when there was none or it is compacted."""
        history = self._index.get(key)
        if history is None or row_id >> _SHIFT <= self.compact_revision:
            return 0
        at = bisect_left(history, row_id, 2)
        if at <= 2 or history[at - 1] & 1:
            return 0
        return history[at - 1]

    def use_leases(self, leases: Attachments) -> None:
        """Tell these of every key that is written with a lease, or taken off one."""
        self.leases = leases
        self._key_lease = leases.key_lease

    def leased_keys(self) -> Iterator[tuple[bytes, int]]:
        """(key, lease) of every key that hangs on one; reads every live row."""
        for key, history in self._index.items():
            if not history[-1] & 1:
                lease = lease_of(self.row(history[-1]))
                if lease:
                    yield key, lease

    def take_over(self, other: KeyValueStore) -> None:
        """Go on with what another store has in memory, but for its index; see ``current``."""
        while other.release_slice():
            pass
        other._successor = self
        self._held = other._held
        self._overlay = other._overlay
        self._recent = other._recent
        self._created, self._deleted = other._created, other._deleted
        self.changes = other.changes
        self.refusal = other.refusal
        self.use_leases(other.leases)

    @property
    def current(self) -> KeyValueStore:
        """The store with these rows: this one, or the one that has taken it over."""
        return self._successor or self

    def dissolve(self, keys_max: int) -> bool:
        """Free some of the memory of an index that nobody needs any more; whether that was all.

        Half a million keys at once would take a twentieth of a second.
        """
        for _ in range(min(keys_max, len(self._index))):
            self._index.popitem()
        return not self._index and self._order.dissolve(keys_max) and self._gone.dissolve(keys_max)

    def use_view(self, view: ReadView) -> None:
        """Read the same flushed rows from elsewhere."""
        self._view = view

    def forget_flushed(self, row_ids: list[int]) -> None:
        """Drop rows from the overlay that the backend has committed and the view shows.

        Of very many only the first go at once; ``release_slice`` goes on with the others.
        """
        size = limits.RELEASED_ROWS
        self._committed.extend(row_ids[at : at + size] for at in range(0, len(row_ids), size))
        self.release_slice()

    def release_slice(self, rows_min: int = 0) -> bool:
        """Drop the oldest of those rows, at least so many; whether there are more."""
        for _ in range(min(len(self._committed), 1 + rows_min // limits.RELEASED_ROWS)):
            self._release(self._committed.popleft())
        return bool(self._committed)

    def _release(self, row_ids: list[int]) -> None:
        overlay = self._overlay
        for row_id in row_ids:
            overlay.pop(row_id, None)

    @property
    def live_count(self) -> int:
        """Keys that exist."""
        return len(self._index) - self._gone_count


def main_revision(row_id: int) -> int:
    """The main revision of a row id."""
    return row_id >> _SHIFT


def bounds_of(key: bytes, range_end: bytes) -> tuple[bytes, bytes | None]:
    """Bounds of an etcd range.

    An end of one zero byte means every key from ``key`` on, an empty one ``key`` alone.
    """
    if range_end == b"\0":
        return key, None
    return key, range_end or key + b"\0"
