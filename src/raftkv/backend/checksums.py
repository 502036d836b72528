"""A store's own checksums, by which a member notices damage without asking another one.

A table's checksum is the sum of its rows' CRC-32C. So a write updates it without reading other rows, and
a damaged row that is overwritten or deleted later still shows. Each commit stores them in ``meta``:

    version u8 | applied index u64 | count of ``rows`` u64 | { is known u8 | sum u64 } for each table

A release that keeps no checksums leaves this row as it is, but applies further entries or deletes
compacted rows. The checksums are unknown then. Writes are summed from zero until a check has read the
table and found the *correction* to add. The index of a large store has no checksum.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping
from typing import Final, Protocol

from crc32c import crc32c

from raftkv.backend import schema
from raftkv.backend.schema import Table

Corrections = dict[Table, int]
_VERSION: Final = 1
_HEAD: Final = struct.Struct(">BQQ")
_SUM: Final = struct.Struct(">?Q")
_ROW_BYTES: Final = _HEAD.size + len(schema.REPLICATED) * _SUM.size
_MODULUS: Final = 1 << 64
_UNCOVERED: Final = schema.LOCAL_META | {schema.META_FORMAT}
"""Every release writes these rows of ``meta`` without applying an entry."""
_KEEP_GIL: Final = 0
"""A busy event loop would take longer to give it back than the checksum takes."""


class Tables(Protocol):
    """One committed state (``environment.View``)."""

    def get(self, table: Table, key: bytes) -> bytes | None:
        """One row."""

    def number(self, name: bytes) -> int:
        """A number of ``meta``."""

    def count(self, table: Table) -> int:
        """Number of rows."""

    def scan(self, table: Table) -> Iterable[tuple[bytes, bytes]]:
        """All rows."""


def sum_rows(table: Table, rows: Iterable[tuple[bytes, bytes]]) -> int:
    """What these rows add to the checksum of their table."""
    if table is Table.META:
        rows = (row for row in rows if row[0] not in _UNCOVERED)
    return sum([crc32c(value, crc32c(key), _KEEP_GIL) for key, value in rows])


class Checksums:
    """The checksums of all replicated tables."""

    def __init__(self, sums: Mapping[Table, int], unknown: Iterable[Table]) -> None:
        self._sums = dict(sums)
        self.unknown = set(unknown)

    @classmethod
    def read(cls, tables: Tables) -> Checksums:
        """Return the stored checksums; unknown ones if another release has written since."""
        row = tables.get(Table.META, schema.META_CHECKSUMS)
        if row is not None and _is_current(row, tables):
            stored = dict(zip(schema.REPLICATED, _SUM.iter_unpack(row[_HEAD.size :]), strict=True))
            unknown = (table for table, (is_known, _) in stored.items() if not is_known)
            checksums = cls({table: total for table, (_, total) in stored.items()}, unknown)
            checksums._adopt_first_chain(tables)
            return checksums
        sums: dict[Table, int] = dict.fromkeys(schema.REPLICATED, 0)
        sums[Table.META] = sum_rows(Table.META, tables.scan(Table.META))
        return cls(sums, (one for one in sums if one is not Table.META and tables.count(one)))

    def _adopt_first_chain(self, tables: Tables) -> None:
        """A restored store has no chain. Every release adds that row, even if it applies no entry."""
        chain = bytes(8) + (tables.get(Table.META, schema.META_APPLIED_INDEX) or b"")
        if tables.get(Table.META, schema.META_CHAIN) == chain:
            added = [(schema.META_CHAIN, chain)]
            total = sum_rows(Table.META, tables.scan(Table.META))
            if self.find_difference(Table.META, total) == sum_rows(Table.META, added):
                self.add(Table.META, added)

    def copy(self) -> Checksums:
        return Checksums(self._sums, self.unknown)

    def add(self, table: Table, rows: Iterable[tuple[bytes, bytes]]) -> None:
        if table in self._sums:
            self._sums[table] += sum_rows(table, rows)

    def replace(
        self, table: Table, key: bytes, former: bytes | memoryview | None, value: bytes | None
    ) -> None:
        """Follow a write of one row; None stands for no row."""
        sums = self._sums
        if table in sums and not (key in _UNCOVERED and table is Table.META):
            start = crc32c(key)
            if former is not None:
                sums[table] -= crc32c(former, start, _KEEP_GIL)
            if value is not None:
                sums[table] += crc32c(value, start, _KEEP_GIL)

    def clear(self, table: Table) -> None:
        if table in self._sums:
            self._sums[table] = 0
            self.unknown.discard(table)

    def find_difference(self, table: Table, total: int) -> int:
        """Return what the checksum lacks to equal a sum of all rows."""
        return (total - self._sums[table]) % _MODULUS

    def correct(self, corrections: Corrections) -> None:
        """Make unknown checksums known; the others stay."""
        for table in self.unknown & corrections.keys():
            self._sums[table] += corrections[table]
            self.unknown.remove(table)

    def encode(self, applied: int, rows_count: int) -> bytes:
        """Return the row for a commit."""
        sums = (
            _SUM.pack(table not in self.unknown, self._sums[table] % _MODULUS)
            for table in schema.REPLICATED
        )
        return _HEAD.pack(_VERSION, applied, rows_count) + b"".join(sums)


def _is_current(row: bytes, tables: Tables) -> bool:
    """False only after what another release can do: any other difference has to show as damage."""
    if len(row) != _ROW_BYTES or row[0] != _VERSION:
        return False
    _, applied, rows_count = _HEAD.unpack_from(row)
    if tables.number(schema.META_APPLIED_INDEX) > applied:
        return _differs_only_in_index(row, applied, tables)
    is_compacted = tables.number(schema.META_COMPACT_REVISION) > 0
    return not (is_compacted and tables.count(Table.ROWS) < rows_count)


def _differs_only_in_index(row: bytes, applied: int, tables: Tables) -> bool:
    """That is damage: applying entries also changes the term or the sessions."""
    meta = dict(tables.scan(Table.META))
    meta[schema.META_APPLIED_INDEX] = schema.encode_number(applied)
    return _SUM.unpack_from(row, _HEAD.size) == (True, sum_rows(Table.META, meta.items()))
