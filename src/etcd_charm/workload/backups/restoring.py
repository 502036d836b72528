"""A restore on this machine: prepared next to the data, verified by a temporary member, swapped in.

Preparing touches nothing that runs. The swap stops the member, puts the new directory in the place
of the old one and starts it; when that does not serve, the old one goes back. What has been done
is in the memory file before the next effect, so that a hook that died half-way is simply repeated.
"""

import json
import logging
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.cluster.facts import Access
from etcd_charm.cluster.operations.restore.state import RESTORER, Event, Phase, RestoreFacts
from etcd_charm.workload import temporary_member
from etcd_charm.workload.admin import Admin, ask_revision, read_roles
from etcd_charm.workload.backups import snapshots, v2_keys
from etcd_charm.workload.backups.time_limits import extend_limit
from etcd_charm.workload.cluster_view import is_fence
from etcd_charm.workload.engines.install import install_own_build
from etcd_charm.workload.engines.interface import (
    Engine,
    Proof,
    RestoreOptions,
    RestoreOrder,
    RestoreReport,
    Wanted,
)
from etcd_charm.workload.engines.service import Service
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import (
    RestoreProgress,
    SharedState,
    StatePart,
    StorageState,
)
from etcd_charm.workload.machine.storage import DataDirectory
from etcdwire.data_classes import frozen
from kvbackup.snapshot_files import SnapshotContent, lacks_hash
from kvclient import Client, ClientTLS, KvClientError

logger = logging.getLogger(__name__)

PROOF_WAIT_S = 120.0
"""A throw-away member of the largest quota reads its whole database first."""
PROOF_PAUSE_S = 0.2
PROOF_CALL_S = 30.0
"""For a request. The hash of all data gets more, according to its size."""
NO_QUOTA = -1
"""What fits is for the serving member to say: an alarm of a throw-away one would stay in the data."""
START_TRIES = 10
"""Hooks of half a minute each: what does not serve by then goes back."""
PROOF = "etcd-proof-"
"""Begins the name of the folder with a throw-away member's configuration."""
UNPACKED = ".restore-"
"""What the names of folders begin with in which a snapshot is tried."""
SCRATCH = ".snapshot-"
"""The same of those to which one is fetched."""
LOG_BYTES = 128 << 20
"""A member that starts allocates up to two segments of its log."""
SWAP_BYTES = 64 << 10
"""More than the swap writes: a folder and two marks."""
RESTORED_COPIES = 1
"""A store is about as large as its snapshot. A restore is only refused for what it surely needs."""
VERIFIED_COPIES = 2
"""Values that fill half a page make it twice as large, and no check is worth a full disk."""
STORED = {Phase.READY: "ready", Phase.RESTORED: "restored", Phase.FAILED: "failed"}
"""The phases in the unit's state. `SWAPPED` is stored as `ready`, with the place of the previous data."""
NO_HASH = (
    "it has no hash, so it may be truncated: copy it here again. If it is a copy of etcd's "
    "member/snap/db, pack it first: tar czf snapshot.tar.gz db"
)


@frozen
class Machine:
    """What a restore works with on this machine."""

    paths: Paths
    store: SharedState
    data: DataDirectory
    engine: Engine
    service: Service
    admin: Admin


@frozen
class Making:
    """A data directory that is to be made from a snapshot."""

    source: Path
    target: Path
    token: str
    seen_revision: int | None
    allows_rollback: bool
    copies: int = RESTORED_COPIES
    """Room for the directory, in sizes of the snapshot's content."""
    log_bytes: int = 0
    """Room for its log. A restore may take that from the member that it replaces."""


def name_fresh(home: Path, restore_id: str) -> Path:
    """Return the directory in which a restore is prepared."""
    return home / f"restored-{restore_id}"


def name_v2(home: Path, restore_id: str) -> Path:
    """Return the file with the keys of v2 that a restore brings where v2 is not served."""
    return home / f"restored-{restore_id}.v2.json"


def name_failed(home: Path, restore_id: str) -> Path:
    """Return where restored data goes that does not serve; the former data then comes back."""
    return home / f"failed-{restore_id}"


def prepare_restore(
    machine: Machine, wanted: Wanted, storage: Path | None, options: RestoreOptions
) -> RestoreReport:
    """Make and prove the new data directory; the member goes on meanwhile.

    Raises:
        NeedsOperator: the snapshot is no good, or there is no room.
    """
    home = machine.data.choose_home(storage)
    host.ensure_directory(home, mode=0o755)
    _drop_folders(home, "restored-")  # not the keys of v2 that are not served here
    _drop_folders(home, UNPACKED)
    if options.keeps_backup:
        snapshots.demand_folder(options.target)
        snapshots.demand_outside(home / "data", options.target)
        snapshots.demand_backup_room(home / "data", options.target)
    fresh = name_fresh(home, options.restore_id)
    making = Making(
        options.source,
        fresh,
        options.token,
        options.seen_revision,
        allows_rollback=options.allows_rollback,
    )
    v2_target = name_v2(home, options.restore_id)
    proof = _make_and_prove(machine, wanted, making, v2_target, options.access)
    try:
        if options.keeps_backup:  # again: the new directory may have taken the room
            snapshots.demand_backup_room(home / "data", options.target)
    except NeedsOperator:
        _drop_prepared(home, options.restore_id)
        raise
    memory = RestoreProgress(
        restore_id=options.restore_id,
        token=options.token,
        former_token=wanted.token,
        state=STORED[Phase.READY],
        target=str(options.target),
        keeps_backup=options.keeps_backup,
    )
    machine.store.storage.change(restore=memory)
    unserved = v2_target if v2_target.is_file() else None
    return RestoreReport(
        read_progress(memory),
        revision=proof.revision,
        v2_left=unserved,
        roles=proof.roles,
        is_copy=proof.is_copy,
        size_bytes=proof.size_bytes,
    )


def _drop_folders(home: Path, prefix: str) -> None:
    """Free the room of what a machine that lost power has left."""
    for leftover in home.glob(f"{prefix}*"):
        if leftover.is_dir():
            shutil.rmtree(leftover)


@contextmanager
def open_scratch_folder(home: Path) -> Iterator[Path]:
    """Give a private folder on the disk of the data."""
    home.mkdir(parents=True, exist_ok=True)
    _drop_folders(home, SCRATCH)
    with tempfile.TemporaryDirectory(dir=home, prefix=SCRATCH) as directory:
        yield Path(directory)


def _drop_prepared(home: Path, restore_id: str) -> None:
    """Delete what was made from a snapshot and never served."""
    shutil.rmtree(name_fresh(home, restore_id), ignore_errors=True)
    name_v2(home, restore_id).unlink(missing_ok=True)


@contextmanager
def _make(machine: Machine, wanted: Wanted, making: Making) -> Iterator[SnapshotContent]:
    """Make a data directory, and give the snapshot's content. The directory goes if the block fails."""
    fresh = making.target
    with tempfile.TemporaryDirectory(dir=fresh.parent, prefix=UNPACKED) as directory:
        content = snapshots.unpack_content(
            making.source, Path(directory), making.copies, making.log_bytes
        )
        order = RestoreOrder(
            database=content.database,
            member_name=wanted.member_name,
            peer_url=wanted.peer_url,
            token=making.token,
            target=fresh,
            seen_revision=making.seen_revision,
            allows_rollback=making.allows_rollback,
        )
        try:
            if content.is_copy:
                _seal_copy(machine.paths, content.database)
            machine.engine.restore(order)
            yield content
        except host.ProgramFailed as error:
            shutil.rmtree(fresh, ignore_errors=True)
            reason = NO_HASH if lacks_hash(content.database) else error
            raise NeedsOperator(
                Code.BACKUP_FAILING, f"the snapshot cannot be restored: {reason}"
            ) from error
        except NeedsOperator:
            shutil.rmtree(fresh, ignore_errors=True)
            raise


def _seal_copy(paths: Paths, database: Path) -> None:
    """Check a copy of etcd's database file, and give it the hash that both engines demand."""
    python = install_own_build(paths) / "bin/python"  # the member may run another engine
    command = [str(python), "-I", "-m", "raftkv.snapshot", "seal", str(database)]
    try:
        host.run_program(command, timeout_s=extend_limit(host.PROGRAM_TIMEOUT_S, database))
    except host.ProgramFailed as error:
        reason = str(error).rpartition(f"{database}: ")[2]
        text = f"the database in the archive failed its check ({reason}): use another snapshot"
        raise NeedsOperator(Code.BACKUP_FAILING, text) from error


def _make_and_prove(
    machine: Machine,
    wanted: Wanted,
    making: Making,
    v2_target: Path | None = None,
    access: Access | None = None,
) -> Proof:
    with _make(machine, wanted, making) as content:
        tree = content.v2_keys if v2_target is not None else None
        proof = prove(machine, making.target, wanted, access, tree)
        if tree is not None and v2_target is not None and proof.lacks_v2:
            host.write_file(v2_target, tree.read_bytes(), mode=0o600)
    return replace(proof, is_copy=content.is_copy)


def verify_snapshot(machine: Machine, wanted: Wanted, storage: Path | None, source: Path) -> Proof:
    """Start a throw-away member on a snapshot; return what it says, and leave nothing behind.

    Raises:
        NeedsOperator: the snapshot is no good, or there is no room.
    """
    with _plan_throw_away(machine, storage, source) as making:
        return _make_and_prove(machine, wanted, making)


@contextmanager
def serve_snapshot(
    machine: Machine, wanted: Wanted, storage: Path | None, source: Path
) -> Iterator[Client]:
    """Give a client of a throw-away member on a snapshot, and leave nothing behind.

    Raises:
        NeedsOperator: the snapshot is no good, or there is no room.
    """
    with (
        _plan_throw_away(machine, storage, source) as making,
        _make(machine, wanted, making),
        _run_member(machine, making.target, wanted, None) as (url, tls, _),
        Client([url], tls=tls, timeout_s=PROOF_CALL_S) as client,
    ):
        yield client


@contextmanager
def _plan_throw_away(machine: Machine, storage: Path | None, source: Path) -> Iterator[Making]:
    home = machine.data.choose_home(storage)
    host.ensure_directory(home, mode=0o755)
    _drop_folders(home, UNPACKED)
    with tempfile.TemporaryDirectory(dir=home, prefix=UNPACKED) as directory:
        temporary_member.let_pass(Path(directory))
        data = Path(directory) / "data"
        yield Making(source, data, "verification", None, True, VERIFIED_COPIES, LOG_BYTES)


def prove(
    machine: Machine,
    data: Path,
    wanted: Wanted,
    access: Access | None = None,
    v2_tree: Path | None = None,
) -> Proof:
    """Run a throw-away member on a data directory, on loopback; return what it says of itself.

    The data belongs to the service's user afterwards.

    With `access` the data gets these users, and that switch of auth. Otherwise, until the Juju leader
    sees to that, data without users would be open to every certificate, and data with users would let
    nobody in through plain http.
    It gets the keys of `v2_tree` here as well: after the swap nothing may be left that can be refused.

    Raises:
        NeedsOperator: it does not come to lead its one-member cluster, or does not take the keys.
    """
    with _run_member(machine, data, wanted, access) as (url, tls, proof):
        return proof if access is None else _complete(url, tls, proof, v2_tree)


@contextmanager
def _run_member(
    machine: Machine, data: Path, wanted: Wanted, access: Access | None
) -> Iterator[tuple[str, ClientTLS, Proof]]:
    """Give the URL of a throw-away member once it leads, how to reach it, and what it says."""
    wait_s, hash_s = extend_limit(PROOF_WAIT_S, data), extend_limit(PROOF_CALL_S, data)
    options = {"initial-cluster-state": "existing", "quota-backend-bytes": NO_QUOTA}
    # Not in TMPDIR, which may be root's alone.
    with tempfile.TemporaryDirectory(prefix=PROOF, dir="/tmp") as directory:
        member = temporary_member.configure(
            machine.engine, wanted.settings, Path(directory), data, wanted.member_name, options
        )
        admin, problem = Admin(machine.paths, member.tls), ""
        with member.run() as is_alive:
            deadline_s = time.monotonic() + wait_s
            while is_alive() and time.monotonic() < deadline_s:
                proof = _ask(member.url, member.tls, hash_s)
                problem = _keep_access(admin, member.url, access) if proof else ""
                if proof is not None and not problem:
                    yield member.url, member.tls, proof
                    return
                time.sleep(PROOF_PAUSE_S)
            said = member.read_last_words()
    last = problem or said or "it said nothing"
    raise NeedsOperator(
        Code.BACKUP_FAILING, f"a member does not start on the restored data: {last}"
    )


def _complete(url: str, tls: ClientTLS, proof: Proof, v2_tree: Path | None) -> Proof:
    """End the alarms that were about the snapshot's cluster, read the roles, and write the keys of v2.

    etcd's snapshots have its alarms. One that says that the data is damaged stays.

    Raises:
        NeedsOperator: a key was not taken.
    """
    with suppress(KvClientError), Client([url], tls=tls, timeout_s=PROOF_CALL_S) as client:
        for alarm in client.alarm_list():  # any that stays is named by the status
            if alarm.kind == "NOSPACE" or is_fence(alarm):
                client.alarm_disarm(alarm)
        proof = replace(proof, roles=read_roles(client))
    if v2_tree is None:
        return proof
    try:
        tree = json.loads(v2_tree.read_text())
        if not v2_keys.write_if_served(url, tls, tree):
            return replace(proof, lacks_v2=bool(tree.get("nodes")))
    except (Retry, ValueError) as error:
        raise NeedsOperator(
            Code.BACKUP_FAILING, f"the snapshot's keys of v2 cannot be restored: {error}"
        ) from error
    return proof


def _keep_access(admin: Admin, url: str, access: Access | None) -> str:
    """Make users, and switch auth on or off; return what is in the way."""
    if access is None:
        return ""
    try:
        admin.keep_access([url], access)
    except Retry as obstacle:
        return str(obstacle)
    return ""


def _ask(url: str, tls: ClientTLS, hash_s: float) -> Proof | None:
    """Return what a member that leads itself says; no revision if it wants to know who asks."""
    try:
        with Client([url], tls=tls, timeout_s=PROOF_CALL_S) as client:
            status = client.status()
            if not status.leader_id:
                return None
            proof = Proof(ask_revision(client), size_bytes=status.db_size_bytes)
        with Client([url], tls=tls, timeout_s=hash_s) as client:
            try:
                answer = client.hash_kv()
            except KvClientError:
                return proof  # guarded by users, or not served
            return replace(proof, hash=answer.hash, compact_revision=answer.compact_revision)
    except (KvClientError, OSError):
        return None


def swap_restored(machine: Machine, url: str, storage: Path | None, restore_id: str) -> None:
    """Put the prepared directory in the place of the data and start it; it serves at ``url``.

    Raises:
        Retry: the engine is still starting.
    """
    order = machine.store.storage.load().restore
    if order is None or order.restore_id != restore_id:
        return
    home = machine.data.choose_home(storage)
    fresh = name_fresh(home, restore_id)
    if name_failed(home, restore_id).is_dir():
        _put_back(machine, home, order)
        return
    if not fresh.is_dir() and not order.former:
        _finish(machine, order, Event.UNABLE, f"the prepared data is gone from {fresh}")
        return
    if fresh.is_dir():
        machine.service.stop()
        if not _keep_backup(machine, home, order) or not _try_disk(machine, home, order):
            return
        _exchange(machine, home, fresh, storage)
    if not machine.service.start():
        tries = order.tries + 1
        if machine.service.is_running() and tries < START_TRIES:
            present = machine.store.storage.load().restore or order
            machine.store.storage.change(restore=replace(present, tries=tries))
            raise Retry("restoring: the restored data is still being read")
        _put_back(machine, home, order)
        return
    _write_left_v2(machine, url, name_v2(home, restore_id))
    machine.store.member.change(founded_token=order.token, has_left=False)
    _finish(machine, order, Event.SERVES)


def _write_left_v2(machine: Machine, url: str, file: Path) -> None:
    """Write keys of v2 that the data lacks, if v2 is served: an earlier charm left that until now.

    All other members wait, stopped. So keys that are refused again and again stay in their file.

    Raises:
        Retry: they were not taken this time.
    """
    order = machine.store.storage.load().restore
    if order is None or not file.is_file():
        return
    try:
        if v2_keys.write_if_served(url, machine.admin.tls, json.loads(file.read_text())):
            file.unlink()
    except (Retry, ValueError) as error:
        if order.tries + 1 < START_TRIES:
            machine.store.storage.change(restore=replace(order, tries=order.tries + 1))
            raise Retry(f"restoring: {error}") from error
        logger.warning("keys of v2 stay in %s, restore again to have them: %s", file, error)


def _keep_backup(machine: Machine, home: Path, order: RestoreProgress) -> bool:
    """Archive the present data, if that is wanted; without the archive the restore has failed."""
    data = home / "data"
    if not order.keeps_backup or order.backup or not (data.is_dir() and any(data.iterdir())):
        return True
    try:
        backup = snapshots.keep_backup(data, Path(order.target))
    except OSError as error:
        reason = f"the present data cannot be archived in {order.target}: {error.strerror}"
        _finish(machine, order, Event.UNABLE, reason)
        _drop_prepared(home, order.restore_id)
        return False
    machine.store.storage.change(restore=replace(order, backup=str(backup)))
    return True


def _try_disk(machine: Machine, home: Path, order: RestoreProgress) -> bool:
    """Fail the restore if the disk has no room for the swap: half a swap keeps all members stopped."""
    if order.former:
        return True  # it has begun
    try:
        with tempfile.TemporaryDirectory(dir=home, prefix=UNPACKED) as directory:
            (Path(directory) / "probe").write_bytes(bytes(SWAP_BYTES))
    except OSError as error:
        reason = f"the disk of the data took no files: {error.strerror}"
        _finish(machine, order, Event.UNABLE, reason)
        _drop_prepared(home, order.restore_id)
        return False
    return True


def _exchange(machine: Machine, home: Path, fresh: Path, storage: Path | None) -> None:
    order = machine.store.storage.load().restore
    assert order is not None, "the caller has it"
    data = home / "data"
    former = home / f"aside-{order.restore_id}"
    # First: from now on only the swap itself, or its end, brings back data to serve from.
    with machine.store.transaction():
        machine.store.storage.change(restore=replace(order, former=str(former)))
        machine.store.member.change(first_start=None)
    if data.is_dir() and any(data.iterdir()):
        data.replace(former)
    machine.data.create(order.token, storage)
    data.rmdir()
    fresh.replace(data)


def _put_back(machine: Machine, home: Path, order: RestoreProgress) -> None:
    """The new data does not serve: the former data goes back, under its former token."""
    machine.service.stop()
    order = machine.store.storage.load().restore or order
    data, former = home / "data", Path(order.former or home / "nothing")
    failed = name_failed(home, order.restore_id)
    if not failed.is_dir():
        data.replace(failed)
    if former.is_dir():
        former.replace(data)
    machine.data.mark(home, order.former_token)
    _finish(machine, order, Event.DOES_NOT_START, "the restored data does not start")


def _advance(order: RestoreProgress, event: Event, problem: str) -> RestoreProgress:
    """Return a restore after an event that ends it. One that has ended already stays as it is."""
    phase = _read_phase(order)
    if not RESTORER[phase]:
        return order
    return replace(order, state=STORED[RESTORER[phase][event]], problem=problem)


def _finish(machine: Machine, order: RestoreProgress, event: Event, problem: str = "") -> None:
    present = machine.store.storage.load().restore or order
    machine.store.storage.change(restore=_advance(present, event, problem))


def end_lost(machine: Machine, storage: Path | None) -> None:
    """End a swap of which Juju knows nothing, under the token that the application has.

    Data that is in its place stays there, the restored or the former: it may have served since.
    """
    order = machine.store.storage.load().restore
    assert order is not None, "the step is for a machine that has swapped"
    home = machine.data.choose_home(storage)
    fresh = name_fresh(home, order.restore_id)
    if name_failed(home, order.restore_id).is_dir():
        _put_back(machine, home, order)
    elif fresh.is_dir() and machine.data.has_data(home):
        _finish(machine, order, Event.UNDONE, "the action was cut short")
        _drop_prepared(home, order.restore_id)
    else:
        if fresh.is_dir():
            _exchange(machine, home, fresh, storage)
        machine.data.mark(home, order.former_token)
        ended = replace(order, token=order.former_token, state=STORED[Phase.RESTORED])
        with machine.store.transaction():
            machine.store.storage.change(restore=ended)
            machine.store.member.change(founded_token=order.former_token, has_left=False)


def give_up(part: StatePart[StorageState], restore_id: str, reason: str) -> bool:
    """Mark a restore as failed that was prepared here; return `False` if it is swapped in already.

    A member that runs on the restored data may have served writes, even before it was ready within
    a hook's wait.
    """
    order = part.load().restore
    if order is None or order.restore_id != restore_id:
        return True
    if order.former:
        return False
    part.change(restore=_advance(order, Event.UNABLE, reason))
    if home := part.load().home:
        _drop_prepared(Path(home), restore_id)
    return True


def _read_phase(order: RestoreProgress) -> Phase:
    phase = next(phase for phase, word in STORED.items() if word == order.state)
    return Phase.SWAPPED if phase is Phase.READY and order.former else phase


def read_progress(order: RestoreProgress | None, token: str = "") -> RestoreFacts:
    """Return how far the last restore on this machine came. ``token`` is the application's."""
    if order is None:
        return RestoreFacts()
    phase = _read_phase(order)
    has_swapped = bool(order.former) and phase is not Phase.FAILED
    is_unrecorded = has_swapped and order.former_token == token != order.token
    return RestoreFacts(order.restore_id, phase, order.problem, is_unrecorded)


def read_report(order: RestoreProgress | None) -> RestoreReport:
    """Return that, and where the previous data is archived."""
    backup = Path(order.backup) if order and order.backup else None
    return RestoreReport(read_progress(order), backup)


def demand_idle(order: RestoreProgress | None) -> None:
    """Refuse a second restore while one is being swapped in.

    Raises:
        Retry: one is under way.
    """
    if read_progress(order).phase is Phase.SWAPPED:
        raise Retry("another restore is being swapped in")
