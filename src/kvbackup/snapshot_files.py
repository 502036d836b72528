"""Packed snapshots: a ``tar.gz`` file with the database in etcd's format.

An engine whose database lacks the v2 keys has them in a second file.
"""

import json
import shutil
import tarfile
from pathlib import Path
from typing import IO, Final, Protocol

from etcdwire.data_classes import frozen
from kvbackup.errors import BackupError
from kvbackup.progress import Meter
from kvbackup.storage import encryption
from kvbackup.tar_files import UNREADABLE, describe_damage, list_files

DATABASE: Final = "snapshot.db"
V2_KEYS: Final = "v2-keys.json"
_GZIP_MAGIC: Final = b"\x1f\x8b"


@frozen
class SnapshotContent:
    """What an archive holds: the database, and the v2 keys where the database lacks them."""

    database: Path
    v2_keys: Path | None = None


class Reserve(Protocol):
    """Hears the size of a snapshot's content before it is unpacked. It raises if there is no room."""

    def __call__(self, size_bytes: int, *, is_packed: bool) -> None: ...


def pack(content: SnapshotContent, target: IO[bytes], meter: Meter | None = None) -> None:
    with tarfile.open(fileobj=target, mode="w:gz", compresslevel=1) as archive:
        member = archive.gettarinfo(content.database, DATABASE)
        with content.database.open("rb") as database:
            archive.addfile(member, (meter or Meter()).watch(database, "compressed", member.size))
        if content.v2_keys is not None:
            archive.add(content.v2_keys, arcname=V2_KEYS)


def is_encrypted_file(path: Path) -> bool:
    with path.open("rb") as stream:
        return stream.read(len(encryption.MAGIC)) == encryption.MAGIC


def is_packed_file(path: Path) -> bool:
    """Whether a file is compressed or encrypted, and so no plain database."""
    with path.open("rb") as stream:
        return stream.read(len(encryption.MAGIC)).startswith((_GZIP_MAGIC, encryption.MAGIC))


def unpack(
    source: Path,
    directory: Path,
    reserve: Reserve = lambda *_, **__: None,
    meter: Meter | None = None,
) -> SnapshotContent:
    """Return the content of a snapshot: the file itself, or what it holds, unpacked into a directory.

    Raises:
        BackupError: the archive is damaged, or does not hold exactly one database.
    """
    try:
        if not tarfile.is_tarfile(source):
            reserve(source.stat().st_size, is_packed=False)
            return SnapshotContent(source)
        with source.open("rb") as file:
            stream = (meter or Meter()).watch(file, "unpacked", source.stat().st_size)
            return _unpack_archive(source, stream, directory, reserve)
    except UNREADABLE as error:
        remedy = "copy it here again, or use another snapshot"
        raise BackupError(f"{source} {describe_damage(error)}: {remedy}") from error


def _unpack_archive(
    source: Path, stream: IO[bytes], directory: Path, reserve: Reserve
) -> SnapshotContent:
    with tarfile.open(fileobj=stream) as archive:
        files = _leave_out_data(source, list_files(archive))
        v2 = next((member for member in files if Path(member.name).name == V2_KEYS), None)
        files = [member for member in files if member is not v2]
        chosen = [member for member in files if member.name.endswith(".db")] or files
        if len(chosen) != 1:
            names = ", ".join(member.name for member in chosen[:5]) or "nothing"
            raise BackupError(f"the snapshot must hold one database and holds {names}")
        reserve(chosen[0].size + (v2.size if v2 is not None else 0), is_packed=True)
        database = _extract(archive, chosen[0], directory / DATABASE)
        keys = _extract(archive, v2, directory / V2_KEYS) if v2 is not None else None
    if keys is not None:
        _check_keys(keys)
    return SnapshotContent(database, keys)


def _leave_out_data(source: Path, files: list[tarfile.TarInfo]) -> list[tarfile.TarInfo]:
    """Leave out an engine's files in members' directories: its snapshots are older than its data.

    Raises:
        BackupError: there is such a directory, and no database beside it.
    """
    paths = {file: Path(file.name) for file in files}
    members = {path.parent.parent for path in paths.values() if path.match("wal/*.wal")}
    rest = [
        file
        for file, path in paths.items()
        if members.isdisjoint(path.parents) or _is_added(path, members)
    ]
    if members and not any(file.name.endswith(".db") for file in rest):
        raise BackupError(
            f"{source} is an archive of a data directory, not a snapshot: see the manual's page "
            "'Undo a restore'"
        )
    return rest


def _is_added(path: Path, members: set[Path]) -> bool:
    """Tell whether somebody has put this snapshot, or its keys of v2, beside a member's log."""
    is_given = path.suffix == ".db" or path.name == V2_KEYS
    return is_given and path.parent in members and not path.name.startswith("before-copy-")


def _check_keys(file: Path) -> None:
    """Refuse now what could only be read once the former data is gone."""
    try:
        json.loads(file.read_text())
    except ValueError as error:
        raise BackupError(f"{file.name} in the snapshot is no JSON: {error}") from error


def _extract(archive: tarfile.TarFile, member: tarfile.TarInfo, target: Path) -> Path:
    stream = archive.extractfile(member)
    assert stream is not None, "a plain file has content"
    with target.open("wb") as output:
        target.chmod(0o600)
        shutil.copyfileobj(stream, output)
    return target
