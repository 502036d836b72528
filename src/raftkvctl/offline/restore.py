"""Offline: look into a snapshot file, and make a new member's directory from it."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import Final

from crc32c import crc32c

from etcdwire.changes.rows import Row, key_of
from etcdwire.data_classes import frozen
from kvbackup.errors import BackupError
from kvbackup.storage.folder import write_whole
from kvbackup.storage.interface import read_pieces
from kvclient.archive import ArchiveError
from raftkv.backend import schema
from raftkv.backend.environment import Environment, RowWrite
from raftkv.backend.errors import StorageError
from raftkv.backend.index_building import prepare_index
from raftkv.backend.schema import Table
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.bbolt.reader import Database
from raftkv.host_names import are_same_urls
from raftkv.log.segment import sync_directory
from raftkv.log.wal import Metadata, create_log
from raftkv.member_ids import restored_cluster_id
from raftkv.replica.codecs.replica_state import founding_state
from raftkv.replica.effects import Persist
from raftkv.replica.members.membership import bootstrap_hard_state
from raftkv.server.disks.checks.clean_stop import note_clean_stop
from raftkv.snapshot import etcd_form
from raftkv.snapshot.replay import Continuation, follow, write_replayed
from raftkv.snapshot.restore import Restored, RowWriter, import_file
from raftkv.snapshot.source import check_hash, database_bytes, is_bare
from raftkv.values import ClusterId, Member, MemberId
from raftkvctl.offline.hash_check import checking_hash
from raftkvctl.offline.live_keys import count_live_keys
from raftkvctl.offline.static_cluster import parse_static_cluster
from raftkvctl.offline.whole_files import making
from raftkvctl.offline.whole_members import NewMember, demand_free, making_member
from raftkvctl.options import UsageError
from raftkvctl.progress import Progress, with_progress

COMMIT_BYTES: Final = 32 << 20
_OWN_V2: Final = (etcd_form.OWN_V2, etcd_form.OWN_V2_AUTH)


@frozen
class SnapshotFacts:
    """What a snapshot file holds."""

    hash: int
    """As etcdctl computes it: CRC-32C over names, keys and values of all buckets."""
    revision: int
    keys_count: int
    """Keys that exist at the last revision."""
    size_bytes: int
    version: str
    """Of the storage; empty in snapshots of etcd 3.5 and older."""


def inspect(path: Path) -> SnapshotFacts:
    """Read a whole snapshot.

    Raises:
        UsageError: damaged, or no snapshot.
        OSError: it cannot be read.
    """
    crc = revision = 0
    version = ""

    def read_changes(database: Database) -> Iterator[tuple[bytes, bool]]:
        nonlocal crc, revision, version
        for name in database.bucket_names():
            crc = crc32c(name, crc)
            for key, value in with_progress(database.rows(name), "rows read"):
                crc = crc32c(value, crc32c(key, crc))
                if name == etcd_form.KEY:
                    revision = int.from_bytes(key[:8], "big")
                    yield key_of(value) if value else b"", len(key) <= etcd_form.REVISION_BYTES
                elif (name, key) == (etcd_form.OWN, etcd_form.OWN_REVISION):
                    if (noted := etcd_form.main_of(value)) > 1:  # no row tells of a bump
                        revision = max(revision, noted)
                elif (name, key) == (etcd_form.META, b"storageVersion"):
                    version = value.decode("utf-8", "backslashreplace")

    try:
        size = database_bytes(path)
        with Database(path, size) as database:
            keys_count = count_live_keys(read_changes(database))
    except DamagedDatabaseError as error:
        raise UsageError(str(error)) from None
    return SnapshotFacts(crc, revision, keys_count, size, version)


@frozen
class Target:
    """The member that a snapshot becomes."""

    name: str
    data_dir: Path
    wal_dir: Path | None
    initial_cluster: str
    token: str
    advertise_peer_urls: str

    @property
    def log_dir(self) -> Path:
        """Where its log lies."""
        return self.wal_dir or self.data_dir / "member" / "wal"


def check_target(target: Target) -> tuple[ClusterId, MemberId, list[Member]]:
    """Return the new cluster's ID, this member's ID, and all members.

    Raises:
        UsageError: contradictory flags, or a directory that exists.
    """
    cluster_id, members = parse_static_cluster(target.initial_cluster, target.token)
    mine = [m for m in members if m.name == target.name]
    if not mine:
        raise UsageError(f"--initial-cluster does not name {target.name!r}")
    if not are_same_urls(mine[0].peer_urls, target.advertise_peer_urls.split(",")):
        raise UsageError(
            f"--initial-cluster gives {target.name} the URLs {','.join(mine[0].peer_urls)}, but "
            f"--initial-advertise-peer-urls is {target.advertise_peer_urls}: make them equal, "
            "or use names that resolve to the same address",
        )
    demand_free(target.data_dir / "member", target.log_dir)
    return cluster_id, mine[0].member_id, members


def restore(
    path: Path,
    target: Target,
    *,
    skip_hash_check: bool,
    bump_revision: int = 0,
    continuation: Continuation | None = None,
    seen_revision: int = 0,
    bump_to: int = 0,
) -> int:
    """Make a data directory: all rows of the snapshot, a new log with a new cluster's members.

    With a continuation, the changes after the snapshot are restored as well.

    With a bump, revisions (and the index of v2) go on that much above the snapshot's, so that no
    client of the former cluster sees them go back; and everything below counts as compacted, so
    that its watches end instead of missing events. See ``choose_bump`` for ``seen_revision``.
    ``bump_to`` names the resulting revision instead.

    Returns:
        The revision at which the member starts.

    Raises:
        UsageError: contradictory flags, a damaged snapshot, or a directory that exists.
        OSError: a file cannot be read or written.
    """
    cluster_id, member_id, members = check_target(target)
    progress = Progress()
    fill = partial(
        import_file,
        path,
        bump_revision=bump_revision,
        continuation=continuation,
        seen_revision=seen_revision,
        bump_to=bump_to,
    )
    try:
        with (
            _removing_new_directories(target.data_dir),
            checking_hash(path, is_skipped=skip_hash_check) as check,
            making_member(target.data_dir, target.log_dir) as new,
        ):

            def tell(count: int) -> None:
                check.poll()
                progress.tell("{:,} rows restored", count)

            fill = partial(fill, scratch=new.directory, tell=tell)
            revision = _write(fill, new, cluster_id, member_id, members)
            if skip_hash_check:
                _warn_of_omitted_v2(path)
            check.finish()
    except BackupError:
        raise  # a failed download is no mistake of usage
    except (DamagedDatabaseError, StorageError, ArchiveError) as error:
        raise UsageError(str(error)) from None
    return revision


@contextmanager
def _removing_new_directories(data_dir: Path) -> Iterator[None]:
    """A damaged snapshot leaves no data directory, not even an empty one."""
    new = [one for one in (data_dir, *data_dir.parents) if not one.exists()]
    try:
        yield
    except DamagedDatabaseError:
        with suppress(OSError):  # it was never made, or something else is in there
            for directory in new:
                directory.rmdir()
        raise


def _warn_of_omitted_v2(path: Path) -> None:
    """A former release's snapshot passes for an etcd's once a tool has written to it."""
    with Database(path, database_bytes(path)) as database:
        has_v2 = any(any(database.rows(name)) for name in _OWN_V2)
        if has_v2 and etcd_form.is_of_etcd(database):
            print(
                f"Warning: etcd or etcdutl has written to {path}, so raftkvd's data of version 2 in "
                "it is left out: to restore that, use the file as raftkvd saved it",
                file=sys.stderr,
            )


def demand_end(path: Path, continuation: Continuation, *, reads_all: bool) -> None:
    """See whether changes continue a snapshot, without making anything.

    The first one shows whose history it is; ``reads_all`` where they may be of several.

    Raises:
        UsageError: the snapshot is damaged, or changes are missing.
        OSError: a file cannot be read.
    """
    newest: Row = (0, b"")
    try:
        if is_bare(path):
            import_file(path, _NoRows())
            print(
                f"Warning: {path} has no hash, so its values could not be checked, and a restore "
                "needs --skip-hash-check",
                file=sys.stderr,
            )
        else:
            check_hash(path)
        with Database(path, database_bytes(path)) as database:
            for last in deque(database.rows(etcd_form.KEY), 1):
                newest = etcd_form.read_row(*last)
            deque(islice(follow(database, newest, continuation), None if reads_all else 1), 0)
    except BackupError:
        raise  # a failed download is no mistake of usage
    except (DamagedDatabaseError, ArchiveError, etcd_form.ForeignRowError) as error:
        raise UsageError(str(error)) from None


def verify(path: Path, continuation: Continuation | None) -> int:
    """Check a snapshot and all changes after it, without making anything. Return the last revision.

    Raises:
        UsageError: the snapshot is damaged, or changes are missing.
        OSError: a file cannot be read.
    """
    if continuation is not None:
        demand_end(path, continuation, reads_all=True)
        return continuation.revision
    try:
        check_hash(path)
    except DamagedDatabaseError as error:
        raise UsageError(str(error)) from None
    return inspect(path).revision


def replay(
    path: Path, target: Path, continuation: Continuation | None, *, compacts: bool = False
) -> None:
    """Write a snapshot with any later changes as a new snapshot, for the tools of any engine.

    Raises:
        UsageError: a damaged snapshot, or changes that do not continue it.
        OSError: a file cannot be read or written.
    """
    demand_new(target)
    if path.resolve() == target.parent.resolve() / f"{target.name}.part":
        raise UsageError(f"{path} is the name of {target} while it is made: name another file")
    try:
        with checking_hash(path) as check, making(target) as partial_file:
            if continuation is None:
                _copy_privately(path, partial_file)
            else:
                write_replayed(path, partial_file, continuation, compacts=compacts)
            check.finish()
            demand_new(target)  # another command may have made it meanwhile
    except BackupError:
        raise  # a failed download is no mistake of usage
    except (DamagedDatabaseError, ArchiveError, etcd_form.ForeignRowError) as error:
        raise UsageError(str(error)) from None


def _copy_privately(source: Path, target: Path) -> None:
    with source.open("rb") as file:
        write_whole(target, read_pieces(file))


def demand_new(target: Path) -> None:
    if target.exists():
        raise UsageError(f"{target} exists: name a file to make")


class _NoRows:
    """Keeps nothing (``RowWriter``)."""

    def append_rows(self, table: Table, rows: list[tuple[bytes, bytes]]) -> None:
        pass

    def write_rows(self, rows: list[RowWrite]) -> None:
        pass


class _SummedRows:
    """Passes rows on, and keeps a checksum of all (``RowWriter``).

    It commits now and then, because LMDB holds a transaction's pages in memory. The directory is not a
    member's until it is whole.
    """

    def __init__(self, writer: Environment) -> None:
        self._writer = writer
        self._uncommitted_bytes = 0
        self.checksum = 0

    def append_rows(self, table: Table, rows: list[tuple[bytes, bytes]]) -> None:
        joined = b"".join(chain.from_iterable(rows))
        self.checksum = crc32c(joined, self.checksum)
        self._writer.append_rows(table, rows)
        self._uncommitted_bytes += len(joined)
        if self._uncommitted_bytes >= COMMIT_BYTES:
            self._writer.write_behind()
            self._uncommitted_bytes = 0

    def write_rows(self, rows: list[RowWrite]) -> None:
        for _, key, row in rows:
            self.checksum = crc32c(row or b"", crc32c(key, self.checksum))
        self._writer.write_rows(rows)


def _write(
    fill: Callable[[RowWriter], Restored],
    new: NewMember,
    founded_id: ClusterId,
    member_id: MemberId,
    members: list[Member],
) -> int:
    environment = Environment(new.directory / "store", readahead=True, is_unfinished=True)
    number = schema.encode_number
    index, term, state = founding_state(members)
    try:
        summed = _SummedRows(environment)
        revision = fill(summed).revision
        cluster_id = restored_cluster_id(founded_id, summed.checksum)
        environment.write_rows(
            [
                (Table.META, schema.META_APPLIED_INDEX, number(index)),
                (Table.META, schema.META_APPLIED_TERM, number(term)),
                (Table.META, schema.META_REPLICA_STATE, state),
                (Table.META, schema.META_CLUSTER_ID, number(cluster_id)),
                (Table.META, schema.META_MEMBER_ID, number(member_id)),
            ],
        )
        environment.commit()
        prepare_index(environment, partial(Progress().tell, "{:,} of {:,} rows indexed"))
    finally:
        environment.close()
    first = Persist(
        sequence=1,
        hard_state=bootstrap_hard_state(len(members)),
        entries=(),
        truncate_from=None,
        must_sync=True,
        reset_to=(index, term),
    )
    create_log(new.make_log_dir(), Metadata(cluster_id, member_id), first)
    sync_directory(new.directory / "store")
    note_clean_stop(new.directory)  # every sync has succeeded, so the first start keeps the cache
    return revision
