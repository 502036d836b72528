"""One LMDB environment: opening, write transactions, read views.

Durability: ``sync`` stays on, so a commit that returned is on disk whole; ``writemap`` stays off,
because with it a power cut can tear the file. One thread owns the write transaction; read views
belong to the loop.
"""

from __future__ import annotations

import contextlib
import errno
import mmap
import os
import time
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import islice, takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import lmdb

from raftkv.anchors import Anchor
from raftkv.backend import schema
from raftkv.backend.address_space import MAP_BYTES, describe_limit, find_smaller_map
from raftkv.backend.checksums import Checksums, Corrections
from raftkv.backend.directory import DATA, forget_lock, prepare, release
from raftkv.backend.errors import CorruptionError, NoSpaceError, OverwrittenError, StorageError
from raftkv.backend.file_format import META_PAGES
from raftkv.backend.schema import Table
from raftkv.backend.truncation import demand_whole
from raftkv.disk_answers import RESERVE_BYTES, has_room, is_at, says_full

READERS_MAX: Final = 64
NEARLY_FULL_BYTES: Final = RESERVE_BYTES + (4 << 20)
"""The reserve may have been given up between a write that came short and the question for room."""
_QUOTA: Final = os.strerror(errno.EDQUOT)
_SHORT_WRITE: Final = os.strerror(errno.EIO)
"""LMDB's word for it."""
_NO_LOCK_FILE: Final = "(no reader locks)"
"""LMDB's list of readers then."""
_COMMIT_GAP_S: Final = 0.05
"""A commit is in the data file a moment before it is in the lock file."""
_FORMAT_MAX: Final = 255
_META_BYTES: Final = META_PAGES * min(mmap.PAGESIZE, 32 << 10)
"""The start of the data file, which only a commit changes."""
_DAMAGE: Final = lmdb.CorruptedError, lmdb.InvalidError, lmdb.PageNotFoundError

if TYPE_CHECKING:
    from lmdb import _Database  # a name of the stub only

RowWrite = tuple[Table, bytes, bytes | None]
"""(table, key, value); a value of None deletes."""


class Environment:
    """An open backend directory."""

    anchor: Anchor
    """Of the data file; a read-only environment has none."""

    def __init__(
        self,
        directory: Path,
        *,
        readonly: bool = False,
        readahead: bool = False,
        is_copy: bool = False,
        is_unfinished: bool = False,
    ) -> None:
        """Open or create.

        With ``readahead`` the kernel reads the pages around each one that it lacks. That is many
        times as fast for reading all rows, and a waste of its cache for reading some.

        With ``is_copy`` the caller copies the checksums along with the rows: new ones would hide damage.

        With ``is_unfinished`` nobody uses the store after a crash, so a power cut may tear a commit.

        Raises:
            StorageError: unreadable, truncated, in use in an incompatible way, or of a newer format.
        """
        self.directory = directory
        self._is_unfinished = is_unfinished
        self._write: lmdb.Transaction | None = None
        self._witness = -1
        """A descriptor of the data file that only syncs."""
        self._was_short = False
        """Whether a write came short since the last commit, although there was room when asked."""
        self._checksums: Checksums | None = None
        """Of the open transaction; None where none are kept."""
        self._committed_checksums: Checksums | None = None
        self._corrections: Corrections = {}
        try:
            demand_whole(directory / DATA)
            self._open(readonly=readonly, readahead=readahead)
            if self._is_lock_outdated():
                self._env.close()
                if not readonly:
                    forget_lock(self._opened)
                self._open(readonly=readonly, readahead=readahead, lock=not readonly)
            if not readonly:
                self._witness = os.open(directory / DATA, os.O_RDONLY | os.O_CLOEXEC)
                self.anchor = Anchor(self._witness, directory / DATA)
            self._tables = {Table.META: self._env.open_db(b"meta", create=not readonly)}
            self._check_format(readonly=readonly)  # before anything is created
            self._open_tables(create=not readonly)
            if not readonly:
                self.anchor.expect_present(0, _META_BYTES)
            if not readonly and not is_copy:
                with contextlib.closing(self.view()) as view:
                    self._committed_checksums = Checksums.read(view)
                self._checksums = self._committed_checksums.copy()
        except (lmdb.Error, OSError) as error:
            self._close_witness()
            text = f"cannot open backend {directory}: {_describe(error)}"
            raise _kind_of(error)(text) from error
        except StorageError:
            self._close_witness()
            raise

    def _open(self, *, readonly: bool, readahead: bool, lock: bool = True) -> None:
        self._opened = prepare(self.directory, readonly=readonly)
        open_lmdb = partial(
            lmdb.open,
            os.fspath(self._opened),
            max_dbs=len(Table),
            max_readers=READERS_MAX,
            metasync=False,
            sync=not self._is_unfinished,
            readahead=readahead or readonly,  # who only reads, reads all
            readonly=readonly,
            lock=lock,
            mode=0o600,
        )
        try:
            self._env = open_lmdb(map_size=MAP_BYTES)
        except lmdb.MemoryError:
            self._env = open_lmdb(map_size=find_smaller_map())

    def _is_lock_outdated(self) -> bool:
        """Whether the lock file's count of commits is not the data file's.

        A reader makes such a file after the writer's was removed, and LMDB believes it: another reader
        may then begin one commit back, and a writer lose one.
        """
        if self._is_lock_current():
            return False
        time.sleep(_COMMIT_GAP_S)
        return not self._is_lock_current()

    def _is_lock_current(self) -> bool:
        before = self._env.info()["last_txnid"]
        with self._env.begin() as txn:
            return before <= txn.id() <= self._env.info()["last_txnid"]

    def _open_tables(self, *, create: bool) -> None:
        """An older format has fewer tables; a directory that is only read stays so."""
        with self._env.begin() as txn:
            has_checksums = txn.get(schema.META_CHECKSUMS, db=self._tables[Table.META]) is not None
            missing = [one for one in schema.REPLICATED if not txn.get(schema.TABLE_NAMES[one])]
        if has_checksums and missing:
            raise CorruptionError(f"{self.directory} has lost its table {missing[0].name.lower()}")
        for table, name in schema.TABLE_NAMES.items():
            with contextlib.suppress(lmdb.NotFoundError):
                self._tables[table] = self._env.open_db(name, create=create)

    def _check_format(self, *, readonly: bool) -> None:
        with self._env.begin() as txn:
            raw = txn.get(schema.META_FORMAT, db=self._tables[Table.META])
        found = schema.decode_number(raw)
        if found > _FORMAT_MAX:
            raise CorruptionError(f"{self.directory} is damaged: no release has format {found}")
        if found > schema.FORMAT_VERSION:
            raise StorageError(
                f"backend {self.directory} has format {found}, this version reads up to "
                f"{schema.FORMAT_VERSION}: start the newer version again",
            )
        if found < schema.FORMAT_VERSION and not readonly:
            number = schema.encode_number(schema.FORMAT_VERSION)
            self.write_rows([(Table.META, schema.META_FORMAT, number)])
            self.commit()

    def write_rows(self, rows: Iterable[RowWrite]) -> None:
        """Put rows into the open write transaction (begun on demand). Writer thread only."""
        checksums, tables = self._checksums or Checksums({}, ()), self._tables
        try:
            if self._write is None:
                self._write = self._env.begin(write=True)
            pop, replace = self._write.pop, self._write.replace
            for table, key, value in rows:
                database = tables[table]
                former = pop(key, database) if value is None else replace(key, value, database)
                if value is None and former is None:
                    with self._write.cursor(database) as cursor:
                        _seek(cursor, key, is_missing=True)
                checksums.replace(table, key, former, value)
        except lmdb.Error as error:
            raise self._give_up("write", error) from error

    def put_index_entries(self, entries: list[tuple[bytes, bytes]]) -> None:
        """Put rows into the index, in any order. Writer thread only."""
        self._put_many(Table.INDEX, entries, append=False)

    def _put_many(self, table: Table, rows: list[tuple[bytes, bytes]], *, append: bool) -> int:
        try:
            if self._write is None:
                self._write = self._env.begin(write=True)
            with self._write.cursor(self._tables[table]) as cursor:
                added_count: int
                _, added_count = cursor.putmulti(rows, append=append)
                return added_count
        except lmdb.Error as error:
            raise self._give_up("write", error) from error

    def append_rows(self, table: Table, rows: list[tuple[bytes, bytes]]) -> None:
        """Put rows whose keys are larger than all before: the cheap path of new revisions."""
        added_count = self._put_many(table, rows, append=True)
        if added_count != len(rows):  # LMDB passes over keys that are out of order
            raise StorageError(
                f"{len(rows) - added_count} of {len(rows)} rows from {rows[0][0].hex()} on are not "
                f"larger than all in the table {table.name.lower()}"
            )
        if self._checksums is not None:
            self._checksums.add(table, rows)

    def clear(self, table: Table) -> None:
        """Delete all rows of a table, however many. Writer thread only."""
        try:
            if self._write is None:
                self._write = self._env.begin(write=True)
            self._write.drop(self._tables[table], delete=False)
        except lmdb.Error as error:
            raise self._give_up("write", error) from error
        if self._checksums is not None:
            self._checksums.clear(table)

    def correct_checksums(self, corrections: Corrections) -> None:
        """Take what a check of this store has found; the next commit stores it. Any thread."""
        self._corrections = corrections

    def _give_up(self, action: str, error: lmdb.Error) -> StorageError:
        """Abort the transaction, if it is still there; the error to be raised."""
        write, self._write = self._write, None
        if write is not None:
            with contextlib.suppress(lmdb.Error):
                write.abort()
        if self._committed_checksums is not None:
            self._checksums = self._committed_checksums.copy()
        text = f"backend {action} failed: {_describe(error)}"
        if isinstance(error, _DAMAGE):
            return CorruptionError(text)
        if not self._is_want_of_space(error):
            return StorageError(text)
        text = f"no room on the disk of {self.directory}: {text}"
        if self._has_panicked():
            return StorageError(f"{text}; free space there, and start the member again")
        return NoSpaceError(text)

    def _has_panicked(self) -> bool:
        """Whether the meta page was refused, as on a full btrfs: LMDB then has to be opened anew."""
        try:
            self._env.begin().abort()
        except lmdb.Error as error:
            return isinstance(error, lmdb.PanicError)
        return False

    def _is_want_of_space(self, error: lmdb.Error) -> bool:
        """Whether the disk is full, rather than broken.

        Only a write that was refused counts: the transaction is gone and nothing else, so the rows
        are written and synced again, every page of them. When a page that was taken never
        reached the disk, it now passes for clean: the witness, whose syncs tell of failures that
        LMDB has been told already, reports it.
        """
        try:
            os.fdatasync(self._witness)
            if isinstance(error, lmdb.DiskError) or _QUOTA in str(error):
                return True
            if _SHORT_WRITE not in str(error):
                return False
            if self.anchor.find_change() or not has_room(self.directory, NEARLY_FULL_BYTES):
                return True
            # Another file may have filled the disk for a moment. But twice in a row it is broken.
            was_short, self._was_short = self._was_short, True
            return not was_short
        except OSError:
            return False

    def rows_after(
        self, table: Table, after: bytes, rows_max: int, bytes_max: int
    ) -> list[tuple[bytes, bytes]]:
        """Rows behind a key, uncommitted ones included. Writer thread only."""
        found: list[tuple[bytes, bytes]] = []
        size = 0
        try:
            txn = self._write or self._env.begin()
            with txn.cursor(self._tables[table]) as cursor:
                if after:
                    there = _seek(cursor, after) and (cursor.key() != after or cursor.next())
                else:
                    there = cursor.first()
                for key, value in islice(cursor, rows_max if there else 0):
                    found.append((bytes(key), bytes(value)))
                    size += len(key) + len(value)
                    if size >= bytes_max:
                        break
            if txn is not self._write:
                txn.abort()
        except lmdb.Error as error:
            raise StorageError(f"backend read failed: {error}") from error
        return found

    def read_written(self, table: Table, key: bytes) -> bytes | None:
        """One row, even if it is not committed. Writer thread only."""
        try:
            if self._write is None:
                self._write = self._env.begin(write=True)
            value = self._write.get(key, db=self._tables[table])
        except lmdb.Error as error:
            raise self._give_up("read", error) from error
        return bytes(value) if value is not None else None

    def last_written(self, table: Table) -> bytes:
        """The largest key, even if it is not committed; empty without rows. Writer thread only."""
        if self._write is None:
            self._write = self._env.begin(write=True)
        with self._write.cursor(self._tables[table]) as cursor:
            return bytes(cursor.key()) if cursor.last() else b""

    def count_written(self, table: Table) -> int:
        """Number of rows, uncommitted ones included. Writer thread only."""
        if self._write is None:
            self._write = self._env.begin(write=True)
        entries: int = self._write.stat(self._tables[table])["entries"]
        return entries

    def commit(self) -> None:
        """Commit and sync what was written. Writer thread only."""
        self._commit(waits=True)

    def write_behind(self) -> None:
        """Let the disk write an unfinished store's transaction while the caller fills the next one.

        The previous one is synced first, so a member on the same disk never waits for more than one.
        Only ``commit`` makes the store durable.
        """
        assert self._is_unfinished, "any other store has to survive a power cut"
        end = self.size_bytes()
        try:
            self._env.sync(True)
            self._commit(waits=False)
            self._write = self._env.begin(write=True)  # so that ``commit`` syncs in any case
        except lmdb.Error as error:
            raise self._give_up("commit", error) from error
        with contextlib.suppress(OSError):  # this only starts the writeback early
            os.posix_fadvise(self._witness, end, 0, os.POSIX_FADV_DONTNEED)

    def _commit(self, *, waits: bool) -> None:
        write = self._write
        if write is None:
            return
        try:
            self._store_checksums(write)
            self._write = None
            self.anchor.forget()
            try:
                write.commit()
            finally:
                self.anchor.expect_present(0, _META_BYTES)
            if waits:
                self._env.sync(True)  # metasync is off: this makes the meta page durable too
            self._was_short = False
        except lmdb.Error as error:
            raise self._give_up("commit", error) from error
        if self._checksums is not None:
            self._committed_checksums = self._checksums.copy()

    def _store_checksums(self, write: lmdb.Transaction) -> None:
        if self._checksums is None:
            return
        self._checksums.correct(self._corrections)
        applied = schema.decode_number(self.read_written(Table.META, schema.META_APPLIED_INDEX))
        row = self._checksums.encode(applied, self.count_written(Table.ROWS))
        write.put(schema.META_CHECKSUMS, row, db=self._tables[Table.META])

    def view(self) -> View:
        """Open a read view of what is committed now."""
        return View(self._env, self._tables)

    def size_bytes(self) -> int:
        """Size of the data file."""
        try:
            if self._witness >= 0:
                return os.fstat(self._witness).st_size
            return (self.directory / DATA).stat().st_size
        except OSError:
            return 0

    def link_into(self, directory: Path) -> None:
        """Let other processes read the data file through a directory, even if it was deleted."""
        (directory / DATA).symlink_to(f"/proc/{Path('/proc/self').readlink()}/fd/{self._witness}")

    def is_in_place(self) -> bool:
        """Whether its directory still has the data file that is written."""
        return is_at(self._witness, self.directory / DATA)

    def used_bytes(self) -> int:
        """Bytes of pages in use by what is replicated: what deletion and compaction give back.

        The index is not counted: a store does not exceed its quota because it has one. Nor are the
        large rows of ``meta``, the latest events of v2: only further writes would replace them.
        """
        stat = self._env.stat()
        pages = 0
        with self._env.begin() as txn:
            for table in schema.REPLICATED:
                if table not in self._tables:
                    continue
                row = txn.stat(self._tables[table])
                pages += row["branch_pages"] + row["leaf_pages"]
                if table is not Table.META:
                    pages += row["overflow_pages"]
        return int(pages * stat["psize"])

    def copy_to(self, directory: Path) -> None:
        """Write a compact copy of what is committed; another process may be writing meanwhile.

        Raises:
            OverwrittenError: that process has committed, and does not see our readers.
            StorageError: it cannot be written.
        """
        before = self._env.info()["last_txnid"]
        try:
            self._env.copy(os.fspath(directory), compact=True)
        except (lmdb.Error, OSError) as error:
            self._demand_pages_kept(before)
            raise StorageError(f"cannot copy backend to {directory}: {error}") from error
        self._demand_pages_kept(before)

    def _demand_pages_kept(self, transaction_id: int) -> None:
        """After its next commit a writer keeps a state only for the readers in its own lock file.

        On a read-only mount LMDB reads without one, silently. And a lock file that is not the writer's, as
        in a container with its own ``/dev/shm``, does not count the writer's transactions.
        """
        if self._env.info()["last_txnid"] == transaction_id:
            return
        with self._env.begin() as txn:
            is_unseen = txn.id() <= transaction_id or _NO_LOCK_FILE in self._env.readers()
        if is_unseen or self._is_lock_outdated():
            raise OverwrittenError(f"{self.directory} was written while it was read")

    def copy_into(self, descriptor: int) -> None:
        """As ``copy_to``, into an open file or pipe.

        Raises:
            StorageError: it cannot be written.
        """
        try:
            self._env.copyfd(descriptor, compact=True)
        except (lmdb.Error, OSError) as error:
            raise StorageError(f"cannot copy backend {self.directory}: {error}") from error

    def clear_dead_readers(self) -> None:
        """Free the pages that a process which was killed while reading still pins."""
        self._env.reader_check()

    def close(self) -> None:
        """Abort what is uncommitted and close."""
        if self._write is not None:
            self._write.abort()
            self._write = None
        self._env.close()
        self._close_witness()
        release(self._opened)

    def _close_witness(self) -> None:
        if self._witness >= 0:
            self.anchor.release()
            os.close(self._witness)
            self._witness = -1


def _seek(cursor: Any, key: bytes, *, is_missing: bool = False) -> bool:
    """``set_range``, verified by the neighbouring rows; ``is_missing`` if a lookup has not found the key.

    A deletion or a copy that followed a damaged branch page would leave wrong rows with right checksums.

    Raises:
        CorruptionError: the lookup has ended in a wrong page.
    """
    is_found = cursor.set_range(key)
    is_early = is_found and (cursor.key() <= key if is_missing else cursor.key() < key)
    has_previous = cursor.prev() if is_found else cursor.last()
    if is_early or (has_previous and cursor.key() >= key):
        raise CorruptionError("a lookup has ended in a wrong page")
    return bool(is_found and (cursor.next() if has_previous else cursor.first()))


def read_position(path: Path) -> tuple[int, int]:
    """The applied index and its term in a data file, wherever it lies."""
    with lmdb.open(os.fspath(path), subdir=False, readonly=True, lock=False, max_dbs=1) as env:
        meta = env.open_db(schema.TABLE_NAMES[Table.META], create=False)
        with env.begin(db=meta) as txn:
            names = schema.META_APPLIED_INDEX, schema.META_APPLIED_TERM
            index, term = (schema.decode_number(txn.get(name)) for name in names)
    return index, term


def _describe(error: lmdb.Error | OSError) -> str:
    lacks_addresses = isinstance(error, (lmdb.MemoryError, lmdb.MapFullError))
    return f"{error}{describe_limit() if lacks_addresses else ''}"


def _kind_of(error: lmdb.Error | OSError) -> type[StorageError]:
    """Whether the store is damaged, its disk is full, or neither."""
    if isinstance(error, _DAMAGE):
        return CorruptionError
    is_full = says_full(error) if isinstance(error, OSError) else isinstance(error, lmdb.DiskError)
    return NoSpaceError if is_full or _QUOTA in str(error) else StorageError


@contextlib.contextmanager
def translating_errors(what_failed: str) -> Iterator[None]:
    """Raise LMDB's errors as ``StorageError``, and as ``CorruptionError`` if they mean damage."""
    try:
        yield
    except lmdb.Error as error:
        raise _kind_of(error)(f"{what_failed}: {error}") from error


class View:
    """A consistent view of all tables; renewed after each commit, so that pages can be reused."""

    __slots__ = ("_cursors", "_env", "_tables", "_txn")

    def __init__(self, env: lmdb.Environment, tables: dict[Table, _Database]) -> None:
        self._env = env
        self._txn = env.begin(buffers=False)
        self._tables = tables
        self._cursors: dict[Table, Any] = {}

    def renew(self) -> None:
        """See what is committed by now."""
        self._cursors.clear()
        self._txn.abort()
        self._txn = self._env.begin(buffers=False)

    def get(self, table: Table, key: bytes) -> bytes | None:
        """One row."""
        if table not in self._tables:
            return None
        value: bytes | None = self._txn.get(key, db=self._tables[table])
        return value

    def get_many(self, table: Table, keys: Iterable[bytes]) -> Iterator[bytes | None]:
        """``get`` for several rows; each is read when it is asked for, until the view is renewed."""
        return map(self.cursor(table).get, keys)

    def number(self, name: bytes) -> int:
        """A number of the ``meta`` table, 0 when absent."""
        return schema.decode_number(self.get(Table.META, name))

    def scan(
        self,
        table: Table,
        start: bytes = b"",
        end: bytes | None = None,
    ) -> Iterator[tuple[bytes, bytes]]:
        """Rows with start <= key < end, in order."""
        if table not in self._tables:
            return
        with self._txn.cursor(self._tables[table]) as cursor:
            if not cursor.set_range(start):
                return
            if end is None:
                yield from cursor
                return
            for key, value in cursor:
                if key >= end:
                    return
                yield key, value

    def scan_keys(self, table: Table, start: bytes, end: bytes) -> Iterator[bytes]:
        """The keys alone of rows with start <= key < end, in order."""
        with self.new_cursor(table) as cursor:
            if cursor.set_range(start):
                yield from takewhile(end.__gt__, cursor.iternext(keys=True, values=False))

    def cursor(self, table: Table) -> Any:
        """A cursor for a single question: the next one moves it."""
        cursor = self._cursors.get(table)
        if cursor is None:
            cursor = self._cursors[table] = self.new_cursor(table)
        return cursor

    def new_cursor(self, table: Table) -> Any:
        """An ``lmdb.Cursor`` of the caller's own, until the view is renewed."""
        return self._txn.cursor(self._tables[table])

    def count(self, table: Table) -> int:
        """Number of rows."""
        if table not in self._tables:
            return 0
        entries: int = self._txn.stat(self._tables[table])["entries"]
        return entries

    def close(self) -> None:
        """Release the pages that this view pins."""
        self._cursors.clear()
        self._txn.abort()


__all__ = ["CorruptionError", "Environment", "RowWrite", "StorageError", "View"]
