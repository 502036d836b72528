"""Offline: the hash of a snapshot's history, equal to what ``endpoint hashkv`` says of a member."""

from __future__ import annotations

from pathlib import Path

from crc32c import crc32c

from etcdwire.changes.rows import key_of
from etcdwire.data_classes import frozen
from kvbackup.errors import BackupError
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.bbolt.reader import Database
from raftkv.snapshot import etcd_form
from raftkv.snapshot.source import database_bytes


class HistoryError(BackupError):
    """A file that has no such history; exit code 1, as etcdutl's."""


@frozen
class HistoryHash:
    """A hash of all changes up to a revision that were not compacted."""

    hash: int
    revision: int
    compact_revision: int


def hash_history(path: Path, revision: int) -> HistoryHash:
    """Hash a snapshot file up to a revision; 0 means its last one.

    Raises:
        HistoryError: it is damaged, or has no such revision.
        OSError: it cannot be read.
    """
    try:
        with Database(path, database_bytes(path)) as database:
            return _hash(database, revision)
    except DamagedDatabaseError as error:
        raise HistoryError(str(error)) from None


def _hash(database: Database, revision: int) -> HistoryHash:
    meta = dict(database.rows(etcd_form.META))
    compacted = _main(meta.get(etcd_form.FINISHED_COMPACTION, b""))
    newest: dict[bytes, bytes] = {}
    """The row that shows each key at the revision."""
    last = compacted
    for row_id, row in database.rows(etcd_form.KEY):
        last = max(last, _main(row_id))
        if not revision or _main(row_id) <= revision:
            newest[key_of(row) if row else b""] = row_id
    if revision > last:
        raise HistoryError(f"the snapshot ends at revision {last}")
    if 0 < revision < compacted:
        raise HistoryError(f"revisions before {compacted} are compacted")
    revision = revision or last
    visible = set(newest.values())
    crc = crc32c(etcd_form.KEY)
    for row_id, row in database.rows(etcd_form.KEY):
        main = _main(row_id)
        is_deletion = len(row_id) > etcd_form.REVISION_BYTES
        if main > revision or (main <= compacted and (is_deletion or row_id not in visible)):
            continue
        crc = crc32c(row, crc32c(row_id, crc))
    return HistoryHash(crc, revision, compacted)


def _main(row_id: bytes) -> int:
    """The revision in a row's key, without the number of the change in it."""
    return int.from_bytes(row_id[:8], "big")
