"""A snapshot and the changes after it, as one later snapshot."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from itertools import starmap
from pathlib import Path
from typing import Final, Protocol

from etcdwire.changes.rows import Row, revision_of
from etcdwire.changes.segments import LinkCheck, make_link
from etcdwire.protobuf import encode
from raftkv.bbolt.reader import Database
from raftkv.bbolt.writer import write_database
from raftkv.snapshot import etcd_form as form
from raftkv.snapshot.export import new_file
from raftkv.snapshot.live_rows import keep_live
from raftkv.snapshot.source import append_hash, database_bytes

UNKNOWN_TTL_S: Final = 60
"""For a lease that had ended before anybody asked how long it was granted for."""


class Continuation(Protocol):
    """Changes after a snapshot."""

    @property
    def leases(self) -> Mapping[int, int]:
        """Granted seconds of the leases that the changes name, 0 if unknown; known at their end."""

    @property
    def revision(self) -> int:
        """The last one that is restored; known at their end."""

    def follow(self, revision: int, newest: Row, has_link: LinkCheck) -> Iterator[Row]:
        """The changes after a revision, whose last row is given, in order and without a gap.

        ``has_link`` reads the whole snapshot.
        """


def follow(database: Database, newest: Row, continuation: Continuation) -> Iterator[Row]:
    """The changes after a snapshot, whose last row is given."""
    revision = max(_read_revision(database), revision_of(newest))
    return continuation.follow(revision, newest, partial(_has_link, database, revision))


def read_rows(database: Database, continuation: Continuation | None) -> Iterator[Row]:
    """The rows of a snapshot's keys, and then those of the changes."""
    newest: Row = (0, b"")
    for newest in starmap(form.read_row, database.rows(form.KEY)):
        yield newest
    if continuation is not None:
        yield from follow(database, newest, continuation)


def _has_link(database: Database, revision: int, link: bytes) -> bool | None:
    """See ``LinkCheck``. A compaction up to the last revision may have taken some of its rows."""
    first = form.encode_revision(revision)
    rows = (form.read_row(key, value) for key, value in database.rows(form.KEY) if key >= first)
    own = make_link(rows, revision)
    if own == link:
        return True
    return False if own and _read_compacted(database) < revision else None


def merge_leases(
    database: Database, continuation: Continuation | None
) -> list[tuple[bytes, bytes]]:
    """The rows of ``lease``, with those of the changes, once these have been read.

    Changes know better: a lease may have ended since the snapshot, and been granted again.
    """
    rows = dict(form.read_leases(database))
    for lease, granted_s in (continuation.leases if continuation else {}).items():
        key = lease.to_bytes(8, "big", signed=True)
        if granted_s or key not in rows:
            rows[key] = encode(form.LeaseRow(lease, granted_s or UNKNOWN_TTL_S))
    return sorted(rows.items())


def _read_revision(database: Database) -> int:
    """The revision of a snapshot, as far as it stands beside the rows; at least 1."""
    own = dict(database.rows(form.OWN))
    return max(1, _read_compacted(database), form.main_of(own.get(form.OWN_REVISION, b"")))


def _read_compacted(database: Database) -> int:
    meta = dict(database.rows(form.META))
    names = (form.SCHEDULED_COMPACTION, form.FINISHED_COMPACTION)
    return max(form.main_of(meta.get(name, b"")) for name in names)


def _replay_keys(database: Database, continuation: Continuation) -> Iterator[tuple[bytes, bytes]]:
    key = value = b""
    for key, value in database.rows(form.KEY):
        yield key, value
    changes = follow(database, form.read_row(key, value) if key else (0, b""), continuation)
    yield from form.export_rows((number.to_bytes(8, "big"), row) for number, row in changes)


def _replay(
    database: Database, continuation: Continuation, scratch: Path | None
) -> Iterator[tuple[bytes, Iterable[tuple[bytes, bytes]]]]:
    """Every bucket by name; ``key`` comes before ``lease`` and ``meta``."""
    for name in sorted({*database.bucket_names(), form.LEASE, form.META}):
        if name == form.KEY and scratch:
            live = keep_live(read_rows(database, continuation), scratch)
            yield name, form.export_rows((number.to_bytes(8, "big"), row) for number, row in live)
        elif name == form.META and scratch:
            mark = form.encode_revision(continuation.revision)
            marks = dict.fromkeys((form.SCHEDULED_COMPACTION, form.FINISHED_COMPACTION), mark)
            yield name, sorted((dict(database.rows(name)) | marks).items())
        elif name == form.KEY:
            yield name, _replay_keys(database, continuation)
        elif name == form.LEASE:
            yield name, merge_leases(database, continuation)
        elif name == form.OWN:
            yield name, sorted(dict([*database.rows(name), form.name_lease_format()]).items())
        elif name == form.AUTH_ROLES:
            yield name, form.read_roles(database)
        elif not (name in (form.OWN_V2, form.OWN_V2_AUTH) and form.is_of_etcd(database)):
            yield name, database.rows(name)


def write_replayed(
    path: Path, target: Path, continuation: Continuation, *, compacts: bool = False
) -> None:
    """Write a snapshot with later changes as a new one, with its hash behind it.

    If it ``compacts``, only the last revision stays, and the space follows the live keys.

    Raises:
        DamagedDatabaseError: the snapshot is damaged; the target is of no use then.
        OSError: the disk is full, or the target exists.
    """
    with Database(path, database_bytes(path)) as database, new_file(target) as file:
        write_database(file, _replay(database, continuation, target.parent if compacts else None))
    append_hash(target)
