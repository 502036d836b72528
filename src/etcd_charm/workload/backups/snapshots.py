"""Taking and restoring snapshots.

A snapshot is asked of the running engine through its API: copying the files of a live database
gives a broken copy. The archive holds one file, `snapshot.db`, as etcd's own tools make it.
A restore writes a new directory next to the old one and swaps them, so that nothing is lost if it
fails half-way.
"""

import hashlib
import json
import os
import shutil
import socket
import tarfile
import tempfile
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import IO, Any

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.workload.backups import room
from etcd_charm.workload.backups.time_limits import extend_limit
from etcd_charm.workload.engines.interface import SnapshotEntry, SnapshotFile
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import LOGIN_USER, SNAPSHOT_FOLDER
from kvbackup import snapshot_files
from kvbackup.errors import BackupError
from kvbackup.repository.layout import SNAPSHOT_PREFIX, Kind, join, name_snapshot
from kvbackup.repository.retention import Retention, list_expired_snapshots
from kvbackup.snapshot_files import DATABASE, V2_KEYS, SnapshotContent

AUTOMATIC = "automatic"
"""The folder on a unit with the newest daily or triggered snapshot. The bucket has the others."""
BLOCK_BYTES = 512
"""Of `st_blocks`, whatever the file system's blocks are."""


def write_for_login_user(path: Path, write: Callable[[Path], None]) -> None:
    """Write a file that only the login user (or root, where there is none) can read.

    It is private before it has content, and appears under its name only when whole and on the disk.
    One that was there before is renamed by its time.
    """
    owner = _choose_owner()
    _make_folders(path.parent)
    prefix = f".archive-{socket.gethostname()}+"  # other machines may be writing to this folder
    for leftover in path.parent.glob(f"{prefix}*"):  # of an action that was cut short
        shutil.rmtree(leftover, ignore_errors=True)
    with tempfile.TemporaryDirectory(dir=path.parent, prefix=prefix) as directory:
        temporary = Path(directory) / path.name
        write(temporary)
        host.set_owner(temporary, 0o600, owner, owner)
        host.sync_path(temporary)
        if path.exists():
            made = time.strftime("%Y-%m-%d-%H.%M.%S", time.gmtime(path.stat().st_mtime))
            path.rename(path.with_name(f"{made}-{path.name}"))
        temporary.replace(path)
    host.sync_path(path.parent)


def _choose_owner() -> str:
    return LOGIN_USER if host.user_exists(LOGIN_USER) else "root"


def _make_folders(target: Path) -> None:
    for folder in (*reversed(target.parents), target):
        if not folder.is_dir():
            owner = _choose_owner()
            host.ensure_directory(folder, mode=0o700, user=owner, group=owner)


def demand_folder(target: Path) -> None:
    """Refuse a path that is not a folder and cannot become one.

    Raises:
        NeedsOperator: a file or a broken link is in the way.
    """
    present = next(path for path in (target, *target.parents) if os.path.lexists(path))
    if not present.exists():
        raise NeedsOperator(
            Code.BACKUP_FAILING, f"{present} is a broken link: name another folder with target="
        )
    if not present.is_dir():
        raise NeedsOperator(
            Code.BACKUP_FAILING,
            f"{present} is a file, not a folder: name another one with target=",
        )


def describe_new_folder(target: Path) -> str:
    """Return a warning if writing to a folder creates it on the root disk: a mount may be missing."""
    if os.path.lexists(target) or target.is_relative_to(f"/home/{LOGIN_USER}"):
        return ""
    present = next(path for path in target.parents if path.is_dir())
    if present.stat().st_dev != Path("/").stat().st_dev:
        return ""
    return f"created {target} on the root disk: if you meant another disk, mount it there first"


def demand_outside(data: Path, target: Path) -> None:
    """Refuse a folder in the data: a restore or a rebuild takes it away, with all that is in it.

    Raises:
        NeedsOperator: it is one.
    """
    if target.resolve().is_relative_to(data.resolve()):
        raise NeedsOperator(
            Code.BACKUP_FAILING, f"{target} is the member's data: name another folder with target="
        )


def demand_backup_room(data: Path, target: Path) -> None:
    """Refuse a folder that may not take the archive of a data directory.

    Raises:
        NeedsOperator: says how much room there is, or why no file can be written there.
    """
    present = next(path for path in (target, *target.parents) if path.is_dir())
    files = [path.stat() for path in data.rglob("*") if path.is_file()] if data.is_dir() else []
    needed = sum(file.st_blocks * BLOCK_BYTES for file in files)
    if data.is_dir() and present.stat().st_dev == data.stat().st_dev:
        needed += room.MEMBER_BYTES
    free = shutil.disk_usage(present).free
    if free < needed:
        raise NeedsOperator(
            Code.BACKUP_FAILING,
            f"{present} has {free >> 20} MiB free, and the archive of the present data may need "
            f"{needed >> 20} MiB: name another folder with target=, or use skip-backup=true",
        )
    probe = target / f".probe-{socket.gethostname()}"
    try:
        write_for_login_user(probe, Path.touch)
        probe.unlink()
    except OSError as error:
        raise NeedsOperator(
            Code.BACKUP_FAILING,
            f"{target} takes no files ({error.strerror}): name another folder with target=, or use "
            "skip-backup=true",
        ) from error


def pack_snapshot(
    save: Callable[[Callable[[bytes], object]], int],
    target: Path,
    v2_tree: Mapping[str, Any] | None,
    data: Path,
    second: int | None = None,
) -> SnapshotFile:
    """Stream a snapshot into an archive named by a second, or the present one; return its checksum.

    A tree of v2 keys, which the engine's own snapshot does not hold, is added to the archive.

    Raises:
        NeedsOperator: it would fill the disk of ``data``, the member's directory.
    """
    path = target / name_snapshot(int(time.time()) if second is None else second)

    def write(temporary: Path) -> None:
        database = temporary.with_name(DATABASE)
        with room.open_sparing(database, data) as stream:
            database.chmod(0o600)
            save(stream.write)
        keys = None
        if v2_tree is not None:
            keys = temporary.with_name(V2_KEYS)
            keys.write_text(json.dumps(v2_tree))
        with room.open_sparing(temporary, data) as packed:
            snapshot_files.pack(SnapshotContent(database, keys), packed)

    write_for_login_user(path, write)
    with path.open("rb") as stream:
        return SnapshotFile(path, hash_stream(stream), path.stat().st_size)


def hash_stream(stream: IO[bytes]) -> str:
    digest = hashlib.sha256()
    while chunk := stream.read(1 << 20):
        digest.update(chunk)
    return digest.hexdigest()


def unpack_content(
    source: Path, directory: Path, copies: int = 0, more_bytes: int = 0
) -> SnapshotContent:
    """Return the content of a snapshot: the file itself, or what an archive holds.

    The caller will write so many ``copies`` of it next to that, and ``more_bytes``. What counts is
    the size of the content: an archive may be hundreds of times smaller.

    Raises:
        NeedsOperator: if an archive is damaged, does not hold exactly one database, or is encrypted;
            or if there is no room for all that.
    """
    if not source.is_file():
        raise NeedsOperator(Code.BACKUP_FAILING, f"there is no file {source}")
    if snapshot_files.is_encrypted_file(source):
        raise NeedsOperator(
            Code.BACKUP_FAILING, f"{source} is encrypted: name the one in the bucket, with id="
        )

    def reserve(size_bytes: int, *, is_packed: bool) -> None:
        room.demand_room(directory, size_bytes * (is_packed + copies) + more_bytes)

    try:
        return snapshot_files.unpack(source, directory, reserve)
    except BackupError as error:
        raise NeedsOperator(Code.BACKUP_FAILING, str(error)) from error


def keep_backup(data: Path, target: Path) -> Path:
    """Archive a stopped engine's data directory and return the archive."""
    stamp = time.strftime("%Y-%m-%d-%H.%M.%S", time.gmtime())
    path = target / f"etcd-data-before-restore-{stamp}.tar.gz"

    def write(temporary: Path) -> None:
        with tarfile.open(temporary, "w:gz", compresslevel=1) as archive:
            archive.add(data.resolve(), arcname="data")

    write_for_login_user(path, write)
    return path


def read_revision(tool: Path, database: Path) -> int:
    """Return the last revision of a snapshot, as the tool of either engine says.

    Raises:
        host.ProgramFailed: with the tool's last line.
    """
    words = [str(tool), "snapshot", "status", str(database), "--write-out=json"]
    limit_s = extend_limit(host.PROGRAM_TIMEOUT_S, database)
    found = json.loads(
        host.run_program(words, timeout_s=limit_s, environment={"ETCDCTL_API": "3"})
    )
    return int(found["revision"])


def list_snapshots(target: Path) -> tuple[SnapshotEntry, ...]:
    """Return the snapshots in a folder, the newest first."""
    found = sorted(
        target.glob(f"{SNAPSHOT_PREFIX}*.tar.gz"), key=lambda path: path.name, reverse=True
    )
    return tuple(
        SnapshotEntry(
            path,
            path.stat().st_size,
            time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(path.stat().st_mtime)),
        )
        for path in found
        if path.is_file()  # an operator's link outlives the snapshot that it names
    )


def list_with_scheduled(target: Path) -> tuple[SnapshotEntry, ...]:
    """Return the snapshots in a folder and the scheduled ones below it, the newest first.

    Raises:
        NeedsOperator: it is no folder. An empty list would say that the snapshots are gone.
    """
    demand_folder(target)
    if not target.is_dir() and target != SNAPSHOT_FOLDER:  # the first snapshot makes that one
        raise NeedsOperator(Code.BACKUP_FAILING, f"there is no folder {target}")
    found = (
        *list_snapshots(target),
        *list_snapshots(target / Kind.SCHEDULED.value),
        *list_snapshots(target / AUTOMATIC),
    )
    return tuple(sorted(found, key=lambda entry: entry.path.name, reverse=True))


def keep_snapshot(source: Path, target: Path, kept: int) -> Path:
    """Move a snapshot into a folder, and delete older ones there but for so many; return its path."""
    _make_folders(target)
    path = source.replace(target / source.name)
    host.sync_path(target)
    ids = (join(Kind.SCHEDULED.value, entry.path.name) for entry in list_snapshots(target))
    newest_id = join(Kind.SCHEDULED.value, path.name)
    for expired in list_expired_snapshots(ids, "", newest_id, Retention(kept)):
        (target / Path(expired).name).unlink()
    return path
