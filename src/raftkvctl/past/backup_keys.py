"""Reads keys from a backup, without a server."""

from __future__ import annotations

import argparse
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from itertools import islice
from operator import attrgetter
from pathlib import Path
from typing import Final

from etcdwire import messages as m
from etcdwire.changes.rows import Row, is_of_no_key, key_of, revision_of
from etcdwire.protobuf import decode
from kvbackup.errors import BackupError
from kvbackup.repository.planning import Point
from kvbackup.revert.live_history import is_within
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.bbolt.reader import Database
from raftkv.snapshot import etcd_form
from raftkv.snapshot.replay import read_rows
from raftkv.snapshot.source import check_hash, database_bytes, is_bare
from raftkvctl.options import UsageError
from raftkvctl.past.archived import read_time
from raftkvctl.past.repositories import Backup, demand_file, open_backup
from raftkvctl.progress import with_progress

_SORT_FIELDS: Final = ("key", "version", "create_revision", "mod_revision", "value")
"""By ``RangeRequest.sort_target``."""
_DESCEND: Final = 2


class BackupPast:
    """One range of keys at one revision of a backup (``Past``). It is kept on disk, in SQLite."""

    unknown = ()
    is_live_history = False

    def __init__(self, table: sqlite3.Connection) -> None:
        self._table = table
        self.revision = 1
        table.executescript(
            "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF;"
            "CREATE TABLE keys (key BLOB PRIMARY KEY, row BLOB)"
        )

    def load(self, backup: Backup, revision: int, span: tuple[bytes, bytes]) -> None:
        """Read a range at a revision; 0 means the backup's last one."""
        if not is_bare(backup.database):
            check_hash(backup.database)
        with Database(backup.database, database_bytes(backup.database)) as database:
            meta, own = dict(database.rows(etcd_form.META)), dict(database.rows(etcd_form.OWN))
            marks = (etcd_form.SCHEDULED_COMPACTION, etcd_form.FINISHED_COMPACTION)
            compacted = max(etcd_form.main_of(meta.get(mark, b"")) for mark in marks)
            if 0 < revision < compacted:
                raise BackupError(f"{backup.name} has no revision before {compacted}")
            noted = etcd_form.main_of(own.get(etcd_form.OWN_REVISION, b""))
            self.revision = max(1, compacted, noted)
            self._apply(
                with_progress(read_rows(database, backup.continuation), "rows read"),
                revision,
                span,
            )
        if revision > self.revision:
            raise BackupError(f"{backup.name} ends at revision {self.revision}")
        self.revision = revision or self.revision

    def _apply(self, rows: Iterable[Row], last: int, span: tuple[bytes, bytes]) -> None:
        for row in rows:
            number, data = row
            self.revision = max(self.revision, revision_of(row))
            if 0 < last < revision_of(row):
                return
            if is_of_no_key(data) or not is_within(key := key_of(data), *span):
                continue
            if number & 1:
                self._table.execute("DELETE FROM keys WHERE key = ?", (key,))
            else:
                self._table.execute("REPLACE INTO keys VALUES (?, ?)", (key, data))

    def list_keys(self, key: bytes, end: bytes) -> Iterator[m.KeyValue]:
        """Give the keys of a range in order, with their values."""
        for found, data in self._table.execute("SELECT key, row FROM keys ORDER BY key"):
            if is_within(found, key, end):
                yield decode(m.KeyValue, data)

    def read_rows(self, keys: Sequence[bytes]) -> dict[bytes, m.KeyValue]:
        """Return those of some keys that existed."""
        query = "SELECT row FROM keys WHERE key = ?"
        return {
            key: decode(m.KeyValue, data)
            for key in keys
            for (data,) in self._table.execute(query, (key,))
        }


@contextmanager
def open_past(
    arguments: argparse.Namespace, point: Point, span: tuple[bytes, bytes]
) -> Iterator[BackupPast]:
    """Give a range of keys from the backup that ``--backup`` names."""
    source: Path | str = arguments.backup
    if isinstance(source, Path) and point.second:
        raise UsageError("a snapshot file has no times: name a revision, or a repository")
    if isinstance(source, Path):
        demand_file(source)
    with (
        open_backup(source, point, arguments) as backup,
        closing(sqlite3.connect(backup.scratch / "keys")) as table,
    ):
        try:
            past = BackupPast(table)
            past.load(backup, point.revision, span)
        except (DamagedDatabaseError, etcd_form.ForeignRowError) as error:
            raise BackupError(str(error)) from None
        except sqlite3.OperationalError as error:
            raise BackupError(f"{backup.scratch}: {error}: set TMPDIR to another folder") from None
        yield past


def read_range(arguments: argparse.Namespace, request: m.RangeRequest) -> m.RangeResponse:
    """Answer ``get --backup`` as a member would."""
    if arguments.backup is None:
        raise UsageError("--time needs --backup with the URL of a repository")
    point = Point(read_time(arguments.time, "--time"), max(request.revision, 0))
    span = request.key, request.range_end
    with open_past(arguments, point, span) as past:
        answer = m.RangeResponse(m.ResponseHeader(revision=past.revision))
        answer.count = sum(1 for _ in past.list_keys(*span))
        if request.count_only:
            return answer
        rows: Iterable[m.KeyValue] = (one for one in past.list_keys(*span) if _fits(one, request))
        is_reversed = request.sort_order == _DESCEND
        if request.sort_target or is_reversed:
            field = attrgetter(_SORT_FIELDS[request.sort_target])
            rows = sorted(rows, key=field, reverse=is_reversed)
        rows = iter(rows)
        for row in islice(rows, request.limit if request.limit > 0 else None):
            row.value = b"" if request.keys_only else row.value
            answer.kvs.append(row)
        answer.more = next(rows, None) is not None
        return answer


def _fits(row: m.KeyValue, request: m.RangeRequest) -> bool:
    bounds = (
        (request.min_mod_revision, row.mod_revision, request.max_mod_revision),
        (request.min_create_revision, row.create_revision, request.max_create_revision),
    )
    return all(least <= revision <= (most or revision) for least, revision, most in bounds)
