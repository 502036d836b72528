"""A member's directory: founding, joining, restarting, and refusing what is not ours.

<data-dir>/member/store/        LMDB: everything applied
<data-dir>/member/wal/          the log (or --wal-dir)
<data-dir>/member/incarnation   grows with each start: makes its proposals unique
<data-dir>/member/stopped       see ``clean_stop``
<data-dir>/member/clock         see ``clock_note``
<data-dir>/member/scrubbed      see ``server.scrubbing``
<data-dir>/member/loading       see ``start_check``
<data-dir>/member/needs-repair  see ``needs_repair``
"""

from __future__ import annotations

import errno
import filecmp
import os
import shutil
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from etcdwire.data_classes import changeable
from raftkv.auth.state import AuthState
from raftkv.auth.v2_state import V2Auth
from raftkv.backend import schema
from raftkv.backend.checksums import Corrections
from raftkv.backend.directory import DATA, forget_lock, remove
from raftkv.backend.environment import Environment, View
from raftkv.backend.errors import StorageError as BackendError
from raftkv.backend.index_building import prepare_index
from raftkv.backend.key_index import IndexView, read_state
from raftkv.backend.schema import Table
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.bbolt.reader import Database
from raftkv.disk_answers import RESERVE_BYTES, has_room, read_anew, says_full, sync
from raftkv.lease.lessor import Lessor
from raftkv.log import limits as log_limits
from raftkv.log.errors import StorageError
from raftkv.log.segment import list_segments, sync_directory, sync_names
from raftkv.log.wal import Metadata, Wal, WalContents, check_unused, create_log, has_lock
from raftkv.member_ids import cluster_id_of
from raftkv.replica.effects import Persist
from raftkv.replica.inputs import Boot
from raftkv.replica.members.membership import bootstrap_entries, bootstrap_hard_state
from raftkv.replica.state.machine import Machine
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby_row import decode_standby_row
from raftkv.server.disks.checks.clean_stop import take_clean_stop
from raftkv.server.disks.checks.start_check import begin_checks, check_store, end_checks
from raftkv.server.disks.directory.names import DIVERGED, INCARNATION, UNFINISHED
from raftkv.server.disks.directory.needs_repair import (
    DAMAGE_REMEDY,
    NeedsRepairError,
    Reason,
    read_reason,
)
from raftkv.server.disks.directory.read_ahead import read_ahead
from raftkv.server.process.notify import StartProgress
from raftkv.server.settings.config import Config, check_log_place
from raftkv.server.settings.flags import ConfigError
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.upkeep.alarms import Alarms
from raftkv.store.v2.tree import TreeV2
from raftkv.values import ClusterId, Index, Member, MemberId, Term
from raftkv.watch.history_v2 import decode_row

_ROWS: Final = Table.ROWS  # an enum's member is slow to look up
_INCARNATION_DIGITS: Final = 20
_FOUNDING_TERM: Final = bootstrap_hard_state(1).term
"""Of a restored store, and of its log, until the member is started."""


class StoreView:
    """A backend view as the store wants it (``interfaces.ReadView``)."""

    def __init__(self, view: View) -> None:
        self.view = view
        self.index = IndexView(view)
        self.has_missed = False
        """Whether a row was not found. The store only asks for those that its index names."""

    def get_row(self, row_id: int) -> bytes | None:
        row = self.view.get(_ROWS, row_id.to_bytes(8, "big"))
        if row is None:
            self.has_missed = True
        return row

    def get_rows(self, row_ids: Iterable[int]) -> Iterator[bytes | None]:
        """Several rows."""
        return self.view.get_many(Table.ROWS, map(schema.NUMBER.pack, row_ids))

    def scan_rows(self, first: int, end: int) -> Iterator[tuple[int, bytes]]:
        """Rows in order."""
        last = None if end >= 1 << 63 else end.to_bytes(8, "big")
        number = int.from_bytes
        for key, row in self.view.scan(Table.ROWS, first.to_bytes(8, "big"), last):
            yield number(key, "big"), row


@changeable
class Opened:
    """An opened directory, ready to run."""

    cluster_id: ClusterId
    member_id: MemberId
    wal: Wal
    environment: Environment
    view: StoreView
    machine: Machine
    boot: Boot
    repaired_bytes: int = 0
    is_checked: bool = True
    """Whether the start has compared all rows with their checksums."""


def paths(config: Config) -> tuple[Path, Path]:
    """(member directory, log directory)."""
    return config.data_dir / "member", config.wal_dir


def has_member(config: Config) -> bool:
    """Whether this directory holds a member already; asked before a start changes any file.

    Raises:
        ConfigError: it holds something else.
        LogInUse: the member is running, and needs the files that a start takes for leftovers.
    """
    member, wal = paths(config)
    check_unused(wal)
    store, old = member / "store", member / "store.old"
    if old.is_dir() and not store.exists():
        old.rename(store)  # stopped between the two renames of a snapshot's installation
        sync_directory(member)
    has_store = (store / "data.mdb").exists()
    _refuse_data_of_etcd(config, has_store=has_store)
    has_log = _has_log(wal)
    if (config.data_dir / UNFINISHED).exists() and not has_store:
        raise _explain_unfinished(config)
    has_run = (member / INCARNATION).exists()
    if has_log and not has_store:
        problem = (
            f"--data-dir {config.data_dir}: there is a log in {wal} but no store: the directory "
            "is damaged or not mounted; nothing was changed"
        )
        raise NeedsRepairError(Reason.DAMAGED, problem) if has_run else ConfigError(problem)
    if has_log and not (store / DATA).stat().st_size:  # LMDB would make an empty store of it
        raise NeedsRepairError(
            Reason.DAMAGED,
            f"{store / DATA} is empty: if it is a copy, copy it again; otherwise replace this "
            "member, or restore a snapshot; nothing was changed",
        )
    has_had_log = has_run or _has_log(member / "wal")
    if has_store and not has_log and has_had_log:
        error = _explain_missing_log(config)
        is_lost = has_lock(wal) and not _has_log(member / "wal")  # else it may be elsewhere
        raise NeedsRepairError(Reason.DAMAGED, str(error)) if is_lost else error
    if has_had_log and not has_store and config.is_new_cluster:  # who joins asks its cluster
        raise NeedsRepairError(
            Reason.DAMAGED,
            f"--data-dir {config.data_dir} has had a member, but its store and its log are gone: if "
            f"it is a copy, copy it again; to begin with an empty cluster, move {member} away; "
            "nothing was changed",
        )
    return has_log and has_store


def _refuse_data_of_etcd(config: Config, *, has_store: bool) -> None:
    """An etcd that is started on a member's directory makes its database before it gives up."""
    database = paths(config)[0] / "snap" / "db"
    if not database.exists():
        return
    if not has_store:
        raise ConfigError(
            f"--data-dir {config.data_dir} was written by etcd: take a snapshot there and restore "
            "it here, or choose another --data-dir",
        )
    with suppress(DamagedDatabaseError), Database(database) as found:
        if not any(any(found.rows(name)) for name in (b"members", b"key")):
            return
    raise ConfigError(
        f"--data-dir {config.data_dir} holds a member of raftkvd, and data of etcd as well: to go on "
        f"without what etcd has, stop it and move {database.parent} away; nothing was changed"
    )


def move_restored_log(config: Config) -> None:
    """Bring the log of a member that has never run to ``--wal-dir``: a restore may not have had that.

    After a crash this goes on where it was. A log that stayed would pass for the member's own at a start
    without the flag.

    Raises:
        ConfigError: there is no room for it, or it would be lost there.
    """
    member, wal = paths(config)
    usual = member / "wal"
    if (member / INCARNATION).exists() or not (usual.is_dir() and (member / "store").is_dir()):
        return
    segments = list_segments(usual)
    if len(segments) == 1:  # more are a copy of a member: they could not arrive at once
        segment, moved = segments[0], wal / segments[0].name
        if not _has_log(wal):
            check_log_place(config)
            unfinished = wal / f"{segment.name}.moving"
            with _naming_full(wal, log_limits.SEGMENT_BYTES):
                wal.mkdir(mode=0o700, parents=True, exist_ok=True)
                shutil.copy(segment, unfinished)
                with unfinished.open("rb") as file:
                    sync(file.fileno())
            unfinished.rename(moved)
        elif not _is_copy(moved, segment):
            return
        sync_directory(wal)
        sync_names(wal.parent)
        segment.unlink()
    sync_directory(usual)


def _is_copy(file: Path, original: Path) -> bool:
    """Whether it is another file with the same bytes."""
    is_other = file.is_file() and not file.samefile(original)
    return is_other and filecmp.cmp(file, original, shallow=False)


def _has_log(directory: Path) -> bool:
    return directory.is_dir() and bool(list_segments(directory))


def _explain_unfinished(config: Config) -> ConfigError:
    return ConfigError(
        f"--data-dir {config.data_dir}: a restore into it was interrupted, or a backup: unless it "
        "is still running, run `raftkvctl snapshot restore` or `backup` again, or delete "
        f"{UNFINISHED} there to begin with an empty cluster",
    )


def _explain_missing_log(config: Config) -> ConfigError:
    """With a new log a member would lack its votes, and the writes that its store has not yet."""
    member, wal = paths(config)
    usual = member / "wal"
    remedy = "mount its disk, or give the --wal-dir that it had"
    if _has_log(usual):
        remedy = f"move the files of {usual} there, or leave --wal-dir out"
    return ConfigError(
        f"--data-dir {config.data_dir} holds a member, but its log is not in {wal}: {remedy}; "
        "nothing was changed"
    )


def _explain_former_log(config: Config) -> ConfigError:
    """The same flags give the same member: the log's entries would be applied to the snapshot."""
    return ConfigError(
        f"--data-dir {config.data_dir} was restored from a snapshot, but the log in {config.wal_dir} "
        "is from before that: move it away and start again; nothing was changed"
    )


def exchange_stores(member: Path, new: Path) -> None:
    """Put another store in the place of ``store``, which becomes ``store.old``; durable once the
    directory is synced.

    Overlayfs renames no directory of a lower layer, such as one that came with a container's image.
    There the data file alone is replaced, and the former one goes when it is closed. The same is done
    when ``store.old`` cannot be removed, because another user made it.
    """
    old, store = member / "store.old", member / "store"
    remove(old)
    try:
        store.rename(old)
    except OSError as error:
        if error.errno not in (errno.EXDEV, errno.ENOTEMPTY, errno.EEXIST):
            raise
        (new / DATA).replace(store / DATA)
        forget_lock(store)
        sync_directory(store)
        remove(new)
    else:
        new.rename(store)


def make_data_dir(config: Config) -> None:
    """Make the data directory, empty and readable by its owner only.

    Raises:
        ConfigError: not possible, or it cannot be written.
    """
    with _naming_data_dir(config):
        config.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not os.access(config.data_dir, os.R_OK | os.W_OK | os.X_OK):
            raise PermissionError(13, "Permission denied")


@contextmanager
def _naming_data_dir(config: Config) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if says_full(error):
            raise _explain_no_room(Path(error.filename).parent) from None
        raise ConfigError(f"--data-dir {config.data_dir}: {error.strerror}") from None


def make_private(config: Config) -> None:
    """Make the directories of a new member, readable by their owner only.

    A restore may have begun since ``has_member`` was asked. It makes its directory and then looks for
    ours, and we do the reverse: so at least one sees the other.

    Raises:
        ConfigError: not possible, or a restore or a backup has come first.
    """
    member, wal = paths(config)
    make_data_dir(config)
    with _naming_data_dir(config):
        wal.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        member.mkdir(mode=0o700, exist_ok=True)
    if (config.data_dir / UNFINISHED).exists():
        with suppress(OSError):
            member.rmdir()  # or the command could not be run again
        raise _explain_unfinished(config)
    if has_member(config):
        raise ConfigError(f"--data-dir {config.data_dir} got a member meanwhile: start again")


def _explain_no_room(folder: Path) -> ConfigError:
    needed_mib = (log_limits.SEGMENT_BYTES + 2 * RESERVE_BYTES) >> 20
    return ConfigError(
        f"{folder}: No space left on device: free space there and start again; a new member needs "
        f"about {needed_mib} MiB"
    )


@contextmanager
def _naming_full(folder: Path, needed_bytes: int) -> Iterator[None]:
    """Ask the disk after a failure: LMDB has several words for a full one, among them EIO."""
    try:
        yield
    except (OSError, StorageError, BackendError):
        there = folder if folder.is_dir() else folder.parent
        with suppress(OSError):
            if not has_room(there, needed_bytes):
                raise _explain_no_room(there) from None
        raise


def found_cluster(config: Config) -> None:
    """Write the first files of a founding member."""
    members = config.founding_members()
    mine = next(m for m in members if m.name == config.name)
    create_files(config, cluster_id_of(members), mine.member_id, members)


def create_files(
    config: Config, cluster_id: ClusterId, member_id: MemberId, founders: Sequence[Member]
) -> None:
    """Write an empty store and a log; founders' members stand in the log, a joiner's log is empty.

    The log comes last: a directory without one that was never started counts as no member, so that
    a crash in between only means to begin again.

    Raises:
        ConfigError: a snapshot was restored here, whose log is elsewhere. One that begins with the
            first entry would give those who join the members, and none of the rows (ADR 3). Or a
            disk is full.
    """
    member, wal_dir = paths(config)
    make_private(config)
    metadata = Metadata(cluster_id, member_id)
    first = Persist(
        sequence=1,
        hard_state=bootstrap_hard_state(len(founders)) if founders else None,
        entries=bootstrap_entries(founders),
        truncate_from=None,
        must_sync=True,
    )
    is_empty = not any(member.iterdir())
    try:
        with _naming_full(member, RESERVE_BYTES):
            _create_store(config, cluster_id, member_id)
        with _naming_full(wal_dir, log_limits.SEGMENT_BYTES):
            create_log(wal_dir, metadata, first)
    except (ConfigError, OSError, StorageError, BackendError):
        if is_empty and not _has_log(wal_dir):  # supervisors would take what is left for data
            remove(member / "store")
            shutil.rmtree(member, ignore_errors=True)
        raise


def _create_store(config: Config, cluster_id: ClusterId, member_id: MemberId) -> None:
    member, _ = paths(config)
    environment = Environment(member / "store")
    with closing(environment.view()) as view:
        is_restored = view.number(schema.META_APPLIED_INDEX) > 0
    if is_restored:
        environment.close()
        raise _explain_missing_log(config)
    number = schema.encode_number
    environment.write_rows(
        [
            (Table.META, schema.META_CLUSTER_ID, number(cluster_id)),
            (Table.META, schema.META_MEMBER_ID, number(member_id)),
        ],
    )
    environment.commit()
    environment.close()
    for directory in (member / "store", member, config.data_dir):
        sync_directory(directory)  # a log that is there promises that the store is
    sync_names(config.data_dir.parent)


def open_files(config: Config, progress: StartProgress) -> Opened:
    """Open what is there and rebuild the state in memory.

    Raises:
        ConfigError: store and log do not belong together.
        StorageError: the files are unreadable, damaged or in use, or the disk takes nothing.
    """
    try:
        return _open_files(config, progress)
    except OSError as error:
        place = error.filename or config.data_dir
        raise StorageError(f"{place}: {error.strerror}; nothing that is stored is lost") from error


def _open_files(config: Config, progress: StartProgress) -> Opened:
    """What the disk's cache holds of an earlier run is not believed: see ``disk_answers``."""
    member, wal_dir = paths(config)
    _refuse_diverged(member)
    for directory in (member, wal_dir):  # a kill may have come between a rename and its sync
        sync_directory(directory)
    for left_over in ("store.old", "store.next", "store.defrag"):
        remove(member / left_over)
    for path in list_segments(wal_dir):
        read_anew(path)
    if not take_clean_stop(member):
        read_anew(member / "store" / "data.mdb")
    read_ahead(member / "store" / "data.mdb")
    wal, contents = Wal.open(wal_dir)
    begin_checks(member, progress)
    kv, corrections, is_checked = _prepare_keys(member / "store", progress)
    if is_checked:
        end_checks(member)
    environment = Environment(member / "store")
    environment.correct_checksums(corrections)
    view = StoreView(environment.view())
    kv.rows.view = view
    metadata, hard_state = contents.metadata, contents.hard_state
    try:
        _check_own_log(config, view.view, contents)
    except ConfigError:
        for opened in (view.view, environment, wal):
            opened.close()
        raise
    machine, applied, term, state = load_machine(view, kv)
    boot = Boot(
        member_id=MemberId(metadata.member_id),
        incarnation=next_incarnation(member, int(time.time())),
        hard_state=(hard_state.term, hard_state.vote, hard_state.commit),
        log_start=contents.start_index,
        log_start_term=contents.start_term,
        entries=contents.entries,
        applied=applied,
        applied_term=term,
        state=state,
    )
    return Opened(
        ClusterId(metadata.cluster_id),
        MemberId(metadata.member_id),
        wal,
        environment,
        view,
        machine,
        boot,
        contents.repaired_bytes,
        is_checked,
    )


def _check_own_log(config: Config, view: View, contents: WalContents) -> None:
    """A member keeps its ID through a restore with the same flags; its cluster does not.

    Raises:
        ConfigError: store and log do not belong together.
    """
    log, log_term = contents.metadata, contents.hard_state.term
    member_id, cluster_id = map(view.number, (schema.META_MEMBER_ID, schema.META_CLUSTER_ID))
    # IDs have no checksum. They are hashes, so those of another member differ in many bits.
    differences = member_id ^ log.member_id, cluster_id ^ log.cluster_id
    if not member_id or not cluster_id or sum(map(int.bit_count, differences)) == 1:
        problem = f"--data-dir {config.data_dir}: the store has lost its metadata"
        raise NeedsRepairError(Reason.DAMAGED, f"{problem}; {DAMAGE_REMEDY}")
    if member_id != log.member_id:
        raise ConfigError(
            f"--data-dir {config.data_dir}: the store belongs to member {member_id:x} and the log "
            f"to member {log.member_id:x}; nothing was changed",
        )
    has_run = (paths(config)[0] / INCARNATION).exists()
    if view.number(schema.META_APPLIED_TERM) == _FOUNDING_TERM < log_term and not has_run:
        raise _explain_former_log(config)
    if cluster_id != log.cluster_id:
        raise ConfigError(
            f"--data-dir {config.data_dir}: the store belongs to cluster {cluster_id:x} and the log "
            f"in {config.wal_dir} to cluster {log.cluster_id:x}: after a restore give both "
            "directories that it wrote; nothing was changed",
        )
    applied = view.number(schema.META_APPLIED_INDEX)
    if applied < contents.start_index:
        gap = describe_gap(applied, config.wal_dir, contents.start_index)
        raise NeedsRepairError(
            Reason.OUTDATED, f"--data-dir {config.data_dir}: {gap}; nothing was changed"
        )


def describe_gap(applied: int, wal_dir: Path, log_start: int) -> str:
    """A log is trimmed only up to what its store has on disk, so this store is not the latest."""
    return (
        f"the store ends at index {applied}, but the log in {wal_dir} begins after {log_start}: the "
        "store is an older copy. Mount the right one, or remove the member (raftkvctl member remove) "
        "and add it again with both directories empty; without other members, restore a snapshot"
    )


def _prepare_keys(store: Path, progress: StartProgress) -> tuple[KeyValueStore, Corrections, bool]:
    """Do the part of a start that may read all rows: the keys, which need a new view, and what
    ``check_store`` returns.
    """
    with closing(Environment(store, readahead=True)) as environment:
        corrections, is_checked = check_store(environment, progress)
        prepare_index(environment, partial(progress.tell, "indexing the store"))
        with closing(environment.view()) as view:
            total = view.count(Table.ROWS)
            kv = _load_keys(
                StoreView(view), lambda done: progress.tell("loading the store", done, total)
            )
    return kv, corrections, is_checked


def mark_diverged(config: Config, index: int) -> None:
    """Note, durably, that a majority has another state: this directory is not used again."""
    member, _ = paths(config)
    (member / DIVERGED).write_text(f"{index}\n")
    sync_directory(member)


def _refuse_diverged(member: Path) -> None:
    path = member / DIVERGED
    if path.exists():
        raise NeedsRepairError(
            Reason.OUTDATED if read_reason(member) is Reason.OUTDATED else Reason.DIVERGED,
            f"{path}: at index {path.read_text().strip()} the members' majority had another state "
            "than this one; its files are kept as they are. Remove the member, add it again and "
            "start it with an empty directory",
        )


def _load_keys(view: StoreView, tell: Callable[[int], None] = lambda _: None) -> KeyValueStore:
    """The key space of version 3, with its index where the backend has a complete one."""
    revision = view.view.number(schema.META_REVISION)
    compact_revision = view.view.number(schema.META_COMPACT_REVISION)
    index = read_state(view.view)
    if index is not None and index.is_complete:
        kv = KeyValueStore(view, revision, compact_revision)
        kv.use_lmdb_index(index.live_count, index.forgotten)
        return kv
    return KeyValueStore.load(view, revision, compact_revision, tell)


def load_machine(
    view: StoreView, kv: KeyValueStore | None = None
) -> tuple[Machine, Index, Term, bytes]:
    """(machine, applied index, its term, replica state) of a view, whose keys may be loaded."""
    meta = view.view
    if kv is None:
        kv = _load_keys(view)
    rows = ((int.from_bytes(key, "big"), row) for key, row in meta.scan(Table.V2))
    tree = TreeV2.load(rows, meta.number(schema.META_V2_INDEX))
    lessor = Lessor.load(meta.scan(Table.LEASES))
    if lessor.leases:
        lessor.attach_all(kv.index.leased_keys())
    try:
        standby = decode_standby_row(meta.get(Table.META, schema.META_STANDBY) or b"")
    except ValueError as error:
        raise BackendError(str(error)) from None
    state = ReplicatedState(
        kv,
        tree,
        AuthState.load(meta.scan(Table.AUTH)),
        Alarms.load(meta.scan(Table.ALARMS)),
        lessor,
        V2Auth.load(meta.scan(Table.AUTH)),
        standby,
    )
    machine = Machine(state)
    events = meta.scan(Table.META, schema.META_V2_EVENTS, schema.META_V2_EVENTS + b"\xff" * 5)
    found = (event for _, row in events for event in decode_row(row))
    machine.local.history_v2.load(found, tree.index)
    applied = meta.number(schema.META_APPLIED_INDEX)
    # A directory of a version that kept no chain begins one here.
    chain = meta.get(Table.META, schema.META_CHAIN) or bytes(8) + schema.encode_number(applied)
    machine.chain = schema.decode_number(chain[:8])
    machine.chain_origin = schema.decode_number(chain[8:])
    return (
        machine,
        Index(applied),
        Term(meta.number(schema.META_APPLIED_TERM)),
        meta.get(Table.META, schema.META_REPLICA_STATE) or b"",
    )


def next_incarnation(member: Path, now_s: int = 0) -> int:
    """Count this start, durably, before anything is proposed.

    The number is at least the time of day: an older copy of the disk lacks the starts since it was made.

    The number is written over in place: a full disk has no room for another file. It always has
    the same width, so that one sector changes and nothing else.

    Raises:
        NeedsRepairError: the file holds no number.
    """
    path = member / INCARNATION
    text = path.read_text("ascii", "replace") if path.exists() else ""
    if text and not text.isdecimal():
        raise NeedsRepairError(
            Reason.DAMAGED, f"{path} is damaged: it holds {text[:20]!r}, not the number of a start"
        )
    count = max(int(text or 0) + 1, now_s)
    is_in_place = len(text) == _INCARNATION_DIGITS
    target = path if is_in_place else path.with_suffix(".next")
    descriptor = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        os.pwrite(descriptor, b"%0*d" % (_INCARNATION_DIGITS, count), 0)
        sync(descriptor)
    finally:
        os.close(descriptor)
    if not is_in_place:
        target.replace(path)
        sync_directory(member)
    return count
