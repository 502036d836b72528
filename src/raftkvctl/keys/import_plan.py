"""The keys of an import and what happens to each, in a temporary database so that memory stays flat."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator

from kvbackup.revert.difference import Change
from raftkvctl import printing
from raftkvctl.keys.export_format import FormatError, Record


class ImportPlan:
    """SQLite keeps it in a private file that has no name, so nothing is left behind."""

    def __init__(self) -> None:
        self._database = sqlite3.connect("")
        self._database.executescript(
            """
            PRAGMA journal_mode = OFF;
            CREATE TABLE records (key BLOB PRIMARY KEY, value BLOB, is_leased, line, response);
            CREATE TABLE writes (key BLOB, mod_revision);
            """
        )

    def close(self) -> None:
        self._database.close()

    def add(self, record: Record) -> bool:
        """Add a key; False if it is there already with the same value.

        Raises:
            FormatError: it is there with another value.
        """
        execute = self._database.execute
        if execute("INSERT OR IGNORE INTO records VALUES (?, ?, ?, ?, ?)", record).rowcount:
            return True
        ((value, line),) = execute("SELECT value, line FROM records WHERE key = ?", (record.key,))
        if value != record.value:
            problem = f"{printing.quoted(record.key)} has another value on line {line}: keep one"
            raise FormatError(record.line, problem)
        return False

    def list_records(self) -> Iterator[Record]:
        return map(Record._make, self._database.execute("SELECT * FROM records ORDER BY key"))

    def add_writes(self, writes: Iterable[tuple[bytes, int]]) -> None:
        """Plan to write keys that still have these revisions in the cluster; 0 for a new key."""
        self._database.executemany("INSERT INTO writes VALUES (?, ?)", writes)

    def list_writes(self) -> Iterator[tuple[Change, bytes]]:
        """Yield each planned write with its value."""
        query = "SELECT key, mod_revision, value FROM writes CROSS JOIN records USING (key)"
        for key, revision, value in self._database.execute(query):
            yield Change(key, 1, revision), value
