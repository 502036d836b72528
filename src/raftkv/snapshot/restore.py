"""From a snapshot, ours or etcd's, to the rows of a new backend."""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import Final, Protocol

from etcdwire.changes.rows import Row, key_of, lease_of, revision_of
from etcdwire.data_classes import changeable
from etcdwire.protobuf import DecodeError
from raftkv.auth.v2_state import V2Auth, is_v2_row
from raftkv.backend import schema
from raftkv.backend.environment import RowWrite
from raftkv.backend.schema import Table
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.bbolt.reader import Database
from raftkv.lease.lessor import TTL_MAX_S
from raftkv.snapshot import etcd_form as form
from raftkv.snapshot.live_rows import keep_live
from raftkv.snapshot.replay import Continuation, merge_leases, read_rows
from raftkv.snapshot.source import database_bytes
from raftkv.store.mvcc import REVISION_END

_SLICE_BYTES: Final = 16 << 20
_SLICE: Final = 1000
REVISION_MAX: Final = REVISION_END // 2
"""A restored store is raised no further, so that as many revisions are left."""


class RowWriter(Protocol):
    """Takes what a snapshot holds: a backend, for instance."""

    def append_rows(self, table: Table, rows: list[tuple[bytes, bytes]]) -> None:
        """Take rows whose keys are larger than all before."""

    def write_rows(self, rows: list[RowWrite]) -> None:
        """Take rows of any table."""


@changeable
class Restored:
    """What a snapshot held."""

    revision: int = 1
    compact_revision: int = 0
    rows_count: int = 0


def import_file(
    path: Path,
    environment: RowWriter,
    *,
    bump_revision: int = 0,
    continuation: Continuation | None = None,
    tell: Callable[[int], None] = lambda _: None,
    scratch: Path | None = None,
    seen_revision: int = 0,
    bump_to: int = 0,
) -> Restored:
    """Fill an empty backend from a snapshot file; not yet committed.

    Args:
        path: the snapshot; its hash is the caller's to check.
        environment: empty; the caller adds what makes it a member, then commits.
        bump_revision: how far above the snapshot's revision (and v2 index) the new cluster begins,
            so that no client sees a revision twice that it saw after the snapshot was taken.
            History up to there then counts as compacted: watches from before end with that
            instead of missing something silently.
        continuation: changes after the snapshot, to be restored as well.
        tell: hears now and then how many rows are done.
        scratch: where to compact the changes, if a bump discards their history anyway.
        seen_revision: one that a bump must exceed; see ``choose_bump``.
        bump_to: instead of ``bump_revision``, the exact revision at which the new cluster begins.

    Raises:
        DamagedDatabaseError: no snapshot, a damaged one, or one that cannot be raised by so much;
            nothing is committed then.
    """
    found = Restored()
    _check_bump(path, found.revision, bump_revision)
    try:
        with Database(path, database_bytes(path)) as database:
            if form.KEY not in database.bucket_names():
                raise DamagedDatabaseError(f"{path}: no bucket 'key': not a snapshot of etcd")
            leased: dict[bytes, int] = {}
            history = read_rows(database, continuation)
            if scratch and continuation and (bump_revision or bump_to):
                history = keep_live(history, scratch)
            while some := _take_slice(history, found, leased):
                environment.append_rows(Table.ROWS, some)
                tell(found.rows_count)
            _read_meta(database, found)
            has_v2 = not form.is_of_etcd(database)  # see ``etcd_form``
            if has_v2:
                _write_sliced(environment, _v2_rows(database))
            _write_sliced(environment, _auth_rows(database))
            if has_v2:
                _write_sliced(environment, _v2_auth_rows(database))
            leases = merge_leases(database, continuation)
            _write_sliced(environment, _lease_rows(leases, leased.values()))
            own = dict(database.rows(form.OWN))
    except form.ForeignRowError as error:
        raise DamagedDatabaseError(f"{path}: {error}") from None
    found.revision = max(found.revision, _read_own_revision(path, own))
    v2_index = form.decode_number(own.get(form.OWN_V2_INDEX, bytes(8)), "the v2 index")
    if bump_revision or bump_to:
        bump_revision = (
            _measure_bump(path, found.revision, bump_to)
            if bump_to
            else choose_bump(found.revision, bump_revision, seen_revision)
        )
        _check_bump(path, found.revision, bump_revision)
        found.revision += bump_revision
        found.compact_revision = found.revision
    number = schema.encode_number
    environment.write_rows(
        [
            (Table.META, schema.META_REVISION, number(found.revision)),
            (Table.META, schema.META_COMPACT_REVISION, number(found.compact_revision)),
            (Table.META, schema.META_V2_INDEX, number(v2_index + bump_revision)),
        ]
    )
    return found


def choose_bump(revision: int, step: int, seen_revision: int) -> int:
    """Return the least multiple of a step that leads over half a step beyond a seen revision.

    Whole steps give all machines the same result, even if some more changes are archived between their
    restores. The half step covers changes that were never archived.
    """
    return step * ((max(0, seen_revision - revision) + step // 2) // step + 1)


def _measure_bump(path: Path, revision: int, wanted: int) -> int:
    if wanted <= revision:
        raise DamagedDatabaseError(
            f"{path}: its revision cannot be raised to {wanted}, as the restored state has "
            f"revision {revision}: name a higher one"
        )
    return wanted - revision


def _read_own_revision(path: Path, own: dict[bytes, bytes]) -> int:
    if not own:
        return 0
    version = form.decode_number(own.get(form.OWN_FORMAT, b""), "the format of the v2 part")
    if version > form.OWN_FORMAT_VERSION:
        raise DamagedDatabaseError(f"{path}: written by a newer version (format {version})")
    return form.decode_number(own.get(form.OWN_REVISION, b""), "the revision")


def _check_bump(path: Path, revision: int, bump: int) -> None:
    if bump and revision + bump > REVISION_MAX:
        raise DamagedDatabaseError(
            f"{path}: its revision cannot be raised by {bump}, as a restored store has at most "
            f"{REVISION_MAX}; a billion is enough for nearly every cluster"
        )


def _take_slice(
    history: Iterator[Row], found: Restored, leased: dict[bytes, int]
) -> list[tuple[bytes, bytes]]:
    """The next rows of the v3 key space, as our backend has them.

    ``leased`` gets the lease of each key that has one at the end.
    """
    some, size_bytes = [], 0
    for number, row in islice(history, _SLICE):
        try:
            lease_id = lease_of(row)
        except DecodeError as error:
            raise form.ForeignRowError(f"a key cannot be read: {error}") from None
        if lease_id:
            leased[key_of(row)] = lease_id
        elif leased:
            leased.pop(key_of(row), None)
        some.append((number.to_bytes(8, "big"), row))
        size_bytes += len(row)
        if size_bytes >= _SLICE_BYTES:
            break
    if some:
        found.rows_count += len(some)
        found.revision = revision_of((number, row))
    return some


def _write_sliced(environment: RowWriter, rows: Iterator[RowWrite]) -> None:
    batch: list[RowWrite] = []
    for row in rows:
        batch.append(row)
        if len(batch) >= _SLICE:
            environment.write_rows(batch)
            batch.clear()
    environment.write_rows(batch)


def _read_meta(database: Database, found: Restored) -> None:
    meta = dict(database.rows(form.META))
    for name in (form.SCHEDULED_COMPACTION, form.FINISHED_COMPACTION):
        raw = meta.get(name)
        if raw is not None:
            main = form.decode_number(raw[:8], name.decode())
            found.compact_revision = max(found.compact_revision, main)
    # A cluster whose newest rows were all compacted away still counts on from there.
    found.revision = max(found.revision, found.compact_revision)


def _auth_rows(database: Database) -> Iterator[RowWrite]:
    for key, row in form.read_auth(database).rows():
        yield Table.AUTH, key, row


def _v2_auth_rows(database: Database) -> Iterator[RowWrite]:
    rows = list(database.rows(form.OWN_V2_AUTH))
    try:
        V2Auth.load(rows)
    except (ValueError, KeyError, TypeError, struct.error) as error:
        raise form.ForeignRowError(f"a user or role of v2: {error}") from None
    for key, row in rows:
        if not is_v2_row(key):
            raise form.ForeignRowError(f"a user or role of v2 under the key {key!r}")
        yield Table.AUTH, key, row


def _lease_rows(rows: Iterable[tuple[bytes, bytes]], named: Iterable[int]) -> Iterator[RowWrite]:
    """The snapshot's leases, and one without an end for each that only keys name.

    etcd keeps such keys for ever. If their lease could be granted again, only the members that start
    afterwards would hang them on it.
    """
    lessor = form.import_leases(row for _, row in rows)
    for lease_id in named:
        if lease_id not in lessor.leases:
            lessor.grant(lease_id, TTL_MAX_S)
    for lease_id, row in lessor.writes.items():
        yield Table.LEASES, lease_id.to_bytes(8, "big", signed=True), row


def _v2_rows(database: Database) -> Iterator[RowWrite]:
    for key, value in database.rows(form.OWN_V2):
        form.decode_number(key, "the number of a v2 node")
        yield Table.V2, key, value
