"""Defragmentation: a second environment that becomes a copy of the first while that is written to.

Rows are copied in slices, table by table, in key order. A write that comes meanwhile also goes to
the copy if its row has been copied already; if not, the copying will meet it later. So at every
moment the copy holds exactly the original's rows up to the cursor, and in the end all of them.
Appending in order fills its pages, which is what gives the space back.

Everything here runs on the thread that owns the original's write transaction.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from raftkv.backend import limits, schema
from raftkv.backend.directory import remove
from raftkv.backend.environment import Environment, RowWrite
from raftkv.backend.errors import StorageError
from raftkv.backend.schema import Table


def _count_bytes(rows: list[tuple[bytes, bytes]]) -> int:
    return sum(len(key) + len(value) for key, value in rows)


class Twin:
    """The copy under way."""

    def __init__(self, original: Environment, directory: Path) -> None:
        """Begin in an empty directory; what an earlier attempt left there goes.

        Raises:
            StorageError: the directory cannot be made.
        """
        remove(directory)
        self.directory = directory
        self._original = original
        try:
            self._environment = Environment(directory, is_copy=True)
        except StorageError:
            remove(directory)
            raise
        self._tables = list(Table)
        self._cursor = b""
        self._uncommitted_bytes = 0
        self._has_whole_commits = False
        self._due_bytes = 0
        """By how much the rows have grown ahead of the cursor, less what ``keep_up`` has copied."""

    @property
    def is_complete(self) -> bool:
        """Whether every row has been copied; writes are followed until the copy takes over."""
        return not self._tables

    def copy_slice(self) -> int:
        """Copy some more rows; how many bytes they were.

        Raises:
            StorageError: the disk refused.
        """
        size = self._copy_rows() if self._tables else 0
        if not size:
            del self._tables[:1]
            self._cursor = b""
        return size

    def keep_up(self) -> None:
        """Copy as much as was appended, or a copy that is slower than the writers never ends.

        Only after all writes of the original have been followed.
        """
        while self._due_bytes > 0 and self._tables[:1] == [Table.ROWS]:
            self._due_bytes -= self._copy_rows() or self._due_bytes

    def _copy_rows(self) -> int:
        """The next rows of the present table; 0 bytes at its end."""
        table = self._tables[0]
        rows = self._original.rows_after(
            table, self._cursor, limits.SLICE_ROWS, limits.SLICE_BYTES
        )
        if not rows:
            return 0
        if table is Table.META:  # the new environment has its first rows already
            self._environment.write_rows((table, key, value) for key, value in rows)
        else:
            self._environment.append_rows(table, rows)
        self._cursor = rows[-1][0]
        size = _count_bytes(rows)
        self._uncommitted_bytes += size
        if self._uncommitted_bytes >= limits.COMMIT_EVERY_BYTES:
            self._uncommitted_bytes = 0
            self._environment.commit()
        return size

    def _is_copied(self, table: Table, key: bytes) -> bool:
        if table not in self._tables:
            return True
        return table is self._tables[0] and key <= self._cursor

    def follow_rows(self, rows: list[tuple[bytes, bytes]]) -> None:
        """New revisions were appended to the original."""
        if rows and self._is_copied(Table.ROWS, rows[0][0]):
            self._environment.append_rows(Table.ROWS, rows)
        elif self._tables[:1] == [Table.ROWS]:
            self._due_bytes += _count_bytes(rows)

    def follow(self, rows: list[RowWrite]) -> None:
        """These rows of the original were written or deleted."""
        self._environment.write_rows([row for row in rows if self._is_copied(row[0], row[1])])

    def commit(self) -> None:
        """Make the copy durable: together with the original's commit it is the same state.

        The first call commits twice. One flipped bit can make LMDB open the former commit, and a partial
        copy would pass for a whole store: it has the applied index, so the log would add nothing.
        """
        with closing(self._original.view()) as view:
            checksums = view.get(Table.META, schema.META_CHECKSUMS)
        for _ in range(1 if self._has_whole_commits else 2):
            self._environment.write_rows([(Table.META, schema.META_CHECKSUMS, checksums)])
            self._environment.commit()
        self._has_whole_commits = True

    def close(self) -> None:
        """Close the copy; its files stay."""
        self._environment.close()

    def abandon(self) -> None:
        """Give up: the original goes on as if nothing had been."""
        is_ours = self._environment.is_in_place()
        self._environment.close()
        if is_ours:
            remove(self.directory)
