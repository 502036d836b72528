"""The rows of every key, in the order of the keys: for stores whose index would not fit in memory.

A table beside ``rows``, written in the same transaction:

    00 | version of the table    its state, see ``State``
    01 | row id                  a row with a lease
    02 | SHA-256 | ~row id       a row whose key is too long for LMDB
    03 | key | 00 00 | ~row id   any other row; 00 within the key is written as 00 01

The last two have a value if the row is neither a deletion nor the first of its key: six bytes of its
create revision, then its version. So the next put need not read the row.

Row ids are inverted, so that the newest row of a key comes first. The table can be made from the rows
at any time, so it is part of no snapshot. A version that does not know it leaves it as it is, but writes
another applied index than the one in its state: then it is made anew.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final, NamedTuple

from etcdwire.changes.rows import REVISION_SHIFT, key_of, numbers_of
from raftkv.backend import limits, schema
from raftkv.backend.environment import Environment, RowWrite, View
from raftkv.backend.schema import Table

_STATE_KEY: Final = b"\0\2"
_LEASED: Final = b"\1"
_LONG: Final = b"\2"
_USUAL: Final = b"\3"
_END: Final = b"\4"
_STATE: Final = struct.Struct(">QQQQQQ")
_CREATED_BYTES: Final = 6
_ENTRY_BYTES_MAX: Final = 511
"""LMDB's limit."""
_KEY_BYTES_MAX: Final = _ENTRY_BYTES_MAX - 11
"""One byte is for the kind, two are for the end of the key, eight for the row."""
_ALL: Final = (1 << 64) - 1


class State(NamedTuple):
    """What is known of the table at one commit."""

    applied: int
    """The applied index of that commit."""
    rows_count: int
    """How many rows there were. A version that does not know the table may only have deleted some."""
    missing_from: int
    missing_until: int
    """Between these row ids, rows are not in the table yet."""
    live_count: int
    """Keys that exist."""
    forgotten: int
    """Up to this revision everything that compactions allow to forget is gone."""

    @property
    def is_complete(self) -> bool:
        """Whether the table has every row."""
        return self.missing_from >= self.missing_until


def name_of(key: bytes) -> bytes:
    """What the entries of a key begin with, and no other key's."""
    name = key.replace(b"\0", b"\0\1")
    if len(name) > _KEY_BYTES_MAX:
        return _LONG + hashlib.sha256(key).digest()
    return _USUAL + name + b"\0\0"


def entries_of(row_key: bytes, row: bytes) -> list[tuple[bytes, bytes]]:
    """What the table has for a row: keys and values."""
    row_id = int.from_bytes(row_key, "big")
    entry = name_of(key_of(row)) + (_ALL - row_id).to_bytes(8, "big")
    if row_id & 1:
        return [(entry, b"")]
    created, version, lease = numbers_of(row)
    value = b""
    if version != 1 or created != row_id >> REVISION_SHIFT:
        value = created.to_bytes(_CREATED_BYTES, "big")
        value += version.to_bytes((version.bit_length() + 7) // 8, "big")
    return [(entry, value), (_LEASED + row_key, b"")] if lease else [(entry, value)]


def is_of_put(entry: bytes) -> bool:
    """Whether an entry names a row that is a value of a key, and no deletion of one."""
    return entry[:1] != _LEASED and bool(entry[-1] & 1)


def encode_state(state: State) -> RowWrite:
    """The state as its entry."""
    return Table.INDEX, _STATE_KEY, _STATE.pack(*state)


def read_state(view: View) -> State | None:
    """The state of the table; None when there is no table that belongs to these rows."""
    row = view.get(Table.INDEX, _STATE_KEY)
    if row is None or len(row) != _STATE.size:  # of another version
        return None
    state = State(*_STATE.unpack(row))
    found = view.number(schema.META_APPLIED_INDEX), view.count(Table.ROWS)
    is_possible = state.forgotten <= view.number(schema.META_COMPACT_REVISION)
    return state if found == state[:2] and is_possible else None


def scan_entries(view: View) -> Iterator[tuple[bytes, bytes]]:
    """All entries of the table except its state."""
    return view.scan(Table.INDEX, _LEASED)


def scan_expected(view: View, state: State) -> Iterator[tuple[bytes, bytes]]:
    """The entries that the table should have, in the order of their rows."""
    return _entries_outside(view.scan(Table.ROWS), state.missing_from, state.missing_until)


def _entries_outside(
    rows: Iterable[tuple[bytes, bytes]], first: int, end: int
) -> Iterator[tuple[bytes, bytes]]:
    for key, row in rows:
        if not first <= int.from_bytes(key, "big") < end:
            yield from entries_of(key, row)


class IndexWriter:
    """Keeps the table in step with the rows. Belongs to the thread that writes."""

    def __init__(self, environment: Environment, state: State | None = None) -> None:
        """Go on with a table, or begin one: the rows that are there now are added step by step."""
        self._environment = environment
        if state is not None:
            self._missing_from, self._missing_until = state.missing_from, state.missing_until
        else:
            last = environment.last_written(Table.ROWS)
            self._missing_from, self._missing_until = 0, int.from_bytes(last, "big") + 1

    @property
    def is_complete(self) -> bool:
        """Whether every row is in the table."""
        return self._missing_from >= self._missing_until

    def _entries(self, rows: Iterable[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        """What belongs to rows, but for those that are not in the table yet."""
        return _entries_outside(rows, self._missing_from, self._missing_until)

    def add(self, rows: Iterable[tuple[bytes, bytes]]) -> list[RowWrite]:
        """Write what belongs to new rows; returns it."""
        entries = sorted(self._entries(rows))
        self._environment.put_index_entries(entries)
        return [(Table.INDEX, *entry) for entry in entries]

    def remove(self, row_ids: Iterable[int]) -> list[RowWrite]:
        """What belongs to rows that are about to be deleted."""
        keys = [row_id.to_bytes(8, "big") for row_id in row_ids]
        rows = ((key, self._environment.read_written(Table.ROWS, key)) for key in keys)
        entries = self._entries((key, row) for key, row in rows if row is not None)
        return [(Table.INDEX, entry, None) for entry, _ in entries]

    def build(self, rows_count: int) -> list[RowWrite]:
        """Write what belongs to so many of the rows that are not in the table; returns it."""
        written: list[RowWrite] = []
        while rows_count > 0 and not self.is_complete:
            after = (self._missing_from - 1).to_bytes(8, "big") if self._missing_from else b""
            rows = self._environment.rows_after(
                Table.ROWS, after, rows_count, limits.INDEX_STEP_BYTES
            )
            last = int.from_bytes(rows[-1][0], "big") + 1 if rows else self._missing_until
            self._missing_from = min(last, self._missing_until)
            written += self.add(rows)
            rows_count -= len(rows)
        return written

    def state_row(self, applied: int, live_count: int, forgotten: int) -> RowWrite:
        """The state at a commit, for which all else is written."""
        rows_count = self._environment.count_written(Table.ROWS)
        missing = self._missing_from, self._missing_until
        return encode_state(State(applied, rows_count, *missing, live_count, forgotten))


class IndexView:
    """The table as one view has it. Row ids of 0 mean that there is none."""

    __slots__ = ("_view",)

    def __init__(self, view: View) -> None:
        self._view = view

    def is_unordered(self, key: bytes) -> bool:
        """Whether ``scan`` and ``versions`` leave this key out, because it is too long."""
        return 2 * len(key) > _KEY_BYTES_MAX and name_of(key).startswith(_LONG)

    def newest(self, key: bytes, until: int) -> int:
        """The newest row of a key up to a row id."""
        name = name_of(key)
        cursor = self._view.cursor(Table.INDEX)
        if cursor.set_range(name + (_ALL - until).to_bytes(8, "big")):
            found = cursor.key()
            if found.startswith(name):
                return _ALL - int.from_bytes(found[-8:], "big")
        return 0

    def latest(self, key: bytes) -> tuple[int, int, int]:
        """(newest row of a key, its create revision, its version); of a deletion the row counts."""
        name = name_of(key)
        cursor = self._view.cursor(Table.INDEX)
        if cursor.set_range(name):
            found, value = cursor.item()
            if found.startswith(name):
                row_id = _ALL - int.from_bytes(found[-8:], "big")
                if value:
                    number = int.from_bytes
                    return (
                        row_id,
                        number(value[:_CREATED_BYTES], "big"),
                        number(value[_CREATED_BYTES:], "big"),
                    )
                return row_id, row_id >> REVISION_SHIFT, 1
        return 0, 0, 0

    def scan(self, start: bytes, end: bytes | None, until: int) -> Iterator[tuple[bytes, int]]:
        """(key, its newest row up to a row id) for start <= key < end, but for too long keys."""
        stop = _END if end is None else _floor(end)
        suffix = (_ALL - until).to_bytes(8, "big")
        number = int.from_bytes
        with self._view.new_cursor(Table.INDEX) as cursor:
            there = cursor.set_range(_floor(start)[:_ENTRY_BYTES_MAX])
            while there:
                found = cursor.key()
                if found >= stop:
                    return
                name = found[:-8]
                if found[-8:] < suffix:  # newer: go to the one that is wanted
                    there = cursor.set_range(name + suffix)
                    if not there or not (found := cursor.key()).startswith(name):
                        continue
                yield name[1:-2].replace(b"\0\1", b"\0"), _ALL - number(found[-8:], "big")
                there = cursor.next()
                if there and cursor.key().startswith(name):
                    there = cursor.set_range(name[:-1] + b"\1")

    def versions(self, start: bytes, end: bytes | None, below: int) -> Iterator[tuple[bytes, int]]:
        """(key, row) of all rows, the newest of a key first; of ``start`` only those below a row id."""
        stop = _END if end is None else _floor(end)
        floor = _floor(start)
        if not self.is_unordered(start):
            floor += (_ALL - below + 1).to_bytes(8, "big")
        for found in self._view.scan_keys(Table.INDEX, floor[:_ENTRY_BYTES_MAX], stop):
            key = found[1:-10].replace(b"\0\1", b"\0")
            yield key, _ALL - int.from_bytes(found[-8:], "big")

    def versions_of(self, key: bytes, below: int) -> Iterator[int]:
        """The rows of one key below a row id, the newest first."""
        name = name_of(key)
        floor = name + (_ALL - below + 1).to_bytes(8, "big")
        for found in self._view.scan_keys(Table.INDEX, floor, name + b"\xff" * 9):
            yield _ALL - int.from_bytes(found[-8:], "big")

    def count(
        self, start: bytes, end: bytes | None, until: int, rows_max: int
    ) -> tuple[int, bytes | None]:
        """(keys of ``scan`` that exist, as far as so many rows reach; where the rest begins if any).

        Several times as fast as ``scan``: an answer with a limit says how many keys the whole range has.
        """
        stop = _END if end is None else _floor(end)
        found = self._view.scan_keys(Table.INDEX, _floor(start)[:_ENTRY_BYTES_MAX], stop)
        entries = list(islice(found, rows_max))
        suffix = (_ALL - until).to_bytes(8, "big")
        are_puts = {one[:-8]: one[-1] & 1 for one in reversed(entries) if one[-8:] >= suffix}
        if len(entries) < rows_max:
            return sum(are_puts.values()), None
        name = entries[-1][:-8]  # perhaps the row that counts of this key is not among them
        key = name[1:-2].replace(b"\0\1", b"\0")
        row_id = self.newest(key, until)
        are_puts[name] = bool(row_id and not row_id & 1)
        return sum(are_puts.values()), key + b"\0"

    def count_at_most(self, start: bytes, end: bytes | None, enough: int) -> int:
        """No range has more keys than this, unless it is ``enough``: then nobody counted on."""
        stop = _END if end is None else _floor(end)
        entries = self._view.scan_keys(Table.INDEX, _floor(start)[:_ENTRY_BYTES_MAX], stop)
        return sum(1 for _ in islice(entries, enough))

    def leased_rows(self) -> Iterator[int]:
        """All rows with a lease, old ones included."""
        for found in self._view.scan_keys(Table.INDEX, _LEASED, _LONG):
            yield int.from_bytes(found[1:], "big")

    def unordered_rows(self) -> Iterator[int]:
        """The newest row of every key that is too long for ``scan``."""
        name = b""
        for found in self._view.scan_keys(Table.INDEX, _LONG, _USUAL):
            if not name or not found.startswith(name):
                name = found[:-8]
                yield _ALL - int.from_bytes(found[-8:], "big")


def _floor(key: bytes) -> bytes:
    """Not larger than the entries of this key and of those behind it, larger than all others."""
    return _USUAL + key.replace(b"\0", b"\0\1") + b"\0\0"
