"""Compacts a history of any length in the space of its live keys."""

from __future__ import annotations

import errno
import sqlite3
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

from etcdwire.changes.rows import Row, key_of

BUFFER_BYTES: Final = 16 << 20
"""Of rows that wait in memory. A key that changes again meanwhile is written once."""
_ENTRY_BYTES: Final = 200
"""What Python adds to a buffered row."""
_SIGN: Final = 1 << 63
"""Row numbers are unsigned, and SQLite's integers are not."""


def keep_live(rows: Iterable[Row], scratch: Path) -> Iterator[Row]:
    """Give the last row of each key that exists at the end, in order.

    A deletion stays if it is the very last row, because tools read the revision from that.

    Raises:
        OSError: ``scratch`` has no room.
    """
    with (
        tempfile.NamedTemporaryFile(prefix=".live-", dir=scratch) as file,
        closing(sqlite3.connect(file.name)) as table,
    ):
        try:
            last = _fill(table, rows)
            for number, data in table.execute("SELECT number, data FROM live ORDER BY number"):
                yield number + _SIGN, data
        except sqlite3.OperationalError as error:
            raise OSError(
                errno.ENOSPC, f"no room for the live keys ({error})", str(scratch)
            ) from None
    if last[0] & 1:
        yield last


def _fill(table: sqlite3.Connection, rows: Iterable[Row]) -> Row:
    """Apply all rows to a new table, and return the last one."""
    table.executescript(
        "PRAGMA page_size = 16384; PRAGMA cache_size = -16384; PRAGMA secure_delete = OFF;"
        "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF;"
        "CREATE TABLE live (number INTEGER PRIMARY KEY, key BLOB UNIQUE, data BLOB)"
    )
    buffer: dict[bytes, Row] = {}
    row, size_bytes = (0, b""), 0
    for row in rows:
        buffer[key_of(row[1])] = row
        size_bytes += len(row[1]) + _ENTRY_BYTES
        if size_bytes >= BUFFER_BYTES:
            _flush(table, buffer)
            size_bytes = 0
    _flush(table, buffer)
    return row


def _flush(table: sqlite3.Connection, buffer: dict[bytes, Row]) -> None:
    puts = (
        (number - _SIGN, key, data) for key, (number, data) in buffer.items() if not number & 1
    )
    with table:
        table.executemany("DELETE FROM live WHERE key = ?", zip(buffer))
        table.executemany("INSERT INTO live VALUES (?, ?, ?)", sorted(puts))
    buffer.clear()
