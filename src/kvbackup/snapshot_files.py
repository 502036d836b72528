"""Packs snapshots, and unpacks them whatever their file is called.

We write a ``tar.gz`` file with the database in etcd's format. An engine whose database lacks the v2 keys
has them in a second file. We also read other tar files, zip files (k3s), and a gzipped database.
"""

import gzip
import json
import shutil
import tarfile
import zipfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import IO, Final, NamedTuple, Protocol

from etcdwire.data_classes import frozen
from kvbackup.errors import BackupError
from kvbackup.progress import Meter
from kvbackup.storage import encryption
from kvbackup.tar_files import CHUNK_BYTES, UNREADABLE, describe_damage, list_files

DATABASE: Final = "snapshot.db"
V2_KEYS: Final = "v2-keys.json"
_GZIP_MAGIC: Final = b"\x1f\x8b"
_ZIP_MAGIC: Final = b"PK\x03\x04"
_MAGICS: Final = (_GZIP_MAGIC, _ZIP_MAGIC, b"\xfd7zXZ", b"BZh", encryption.MAGIC)
_TAR_MAGIC_OFFSET: Final = 257
_COPY: Final = "db"
"""The name of the database in etcd's data directory, and in the archives of Charmhub's charm."""
_ALIGN_BYTES: Final = 512
COPY_WARNING: Final = (
    "the archive holds a copy of etcd's database file, which has no hash. Its structure is intact, "
    "but a damaged value would go unnoticed: check the data that matters"
)


@frozen
class SnapshotContent:
    """What an archive holds: the database, and the v2 keys where the database lacks them."""

    database: Path
    v2_keys: Path | None = None
    is_copy: bool = False
    """The archive holds etcd's own database file, which never had a hash."""


class _Entry(NamedTuple):
    """A file in an archive."""

    path: Path
    size_bytes: int
    open: Callable[[], IO[bytes] | gzip.GzipFile | None]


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


def _read_head(path: Path) -> bytes:
    with path.open("rb") as stream:
        return stream.read(tarfile.BLOCKSIZE)


def is_encrypted_file(path: Path) -> bool:
    return _read_head(path).startswith(encryption.MAGIC)


def is_packed_file(path: Path) -> bool:
    """Whether a file is an archive, compressed or encrypted, and so no plain database."""
    head = _read_head(path)
    return head.startswith(_MAGICS) or head.startswith(b"ustar", _TAR_MAGIC_OFFSET)


def lacks_hash(database: Path) -> bool:
    """Whether a file ends at a page boundary. A snapshot has 32 more bytes."""
    return not database.stat().st_size % _ALIGN_BYTES


def unpack(
    source: Path,
    directory: Path,
    reserve: Reserve = lambda *_, **__: None,
    meter: Meter | None = None,
) -> SnapshotContent:
    """Return the content of a snapshot: the file itself, or what it holds, unpacked into a directory.

    Raises:
        BackupError: the archive is damaged, does not hold exactly one database, or does not fit.
    """

    def demand_space(size_bytes: int) -> None:
        reserve(size_bytes, is_packed=True)
        if size_bytes > (free_bytes := shutil.disk_usage(directory).free):
            raise BackupError(
                f"{source} unpacks to at least {size_bytes >> 20} MiB, but {directory.parent} has "
                f"{free_bytes >> 20} MiB free: free some space, or unpack it on another disk"
            )

    try:
        with _open_entries(source, demand_space, meter or Meter()) as entries:
            if entries is None:
                reserve(source.stat().st_size, is_packed=False)
                return SnapshotContent(source)
            chosen, v2 = _choose(_leave_out_data(source, entries))
            demand_space(chosen.size_bytes + (v2.size_bytes if v2 else 0))
            database = _extract(chosen, directory / DATABASE)
            keys = _extract(v2, directory / V2_KEYS) if v2 else None
    except UNREADABLE as error:
        remedy = "copy it here again, or use another snapshot"
        raise BackupError(f"{source} {describe_damage(error)}: {remedy}") from error
    if keys is not None:
        _check_keys(keys)
    return SnapshotContent(database, keys, chosen.path.name == _COPY and lacks_hash(database))


@contextmanager
def _open_entries(
    source: Path, demand_space: Callable[[int], None], meter: Meter
) -> Iterator[list[_Entry] | None]:
    """Give the files in an archive, or `None` if it is not one."""
    head = _read_head(source)
    with source.open("rb") as file:
        stream = meter.watch(file, "unpacked", source.stat().st_size)
        if head.startswith(_ZIP_MAGIC):  # `is_zipfile` would also find one in a database's values
            with _open_zip(source, stream) as entries:
                yield entries
        elif tarfile.is_tarfile(source):
            with tarfile.open(fileobj=stream) as archive:
                yield [
                    _Entry(Path(one.name), one.size, partial(archive.extractfile, one))
                    for one in list_files(archive)
                ]
        elif head.startswith(_GZIP_MAGIC):
            with gzip.GzipFile(fileobj=stream) as content:
                while content.read(CHUNK_BYTES):  # gzip records the size only modulo 4 GiB
                    demand_space(content.tell())
                size_bytes = content.tell()
                content.rewind()
                yield [_Entry(Path(DATABASE), size_bytes, lambda: content)]
        else:
            yield None


@contextmanager
def _open_zip(source: Path, stream: IO[bytes]) -> Iterator[list[_Entry]]:
    try:
        with zipfile.ZipFile(stream) as archive:
            if any(one.header_offset < 0 for one in archive.infolist()):
                raise zipfile.BadZipFile("a file begins before the archive")
            yield [
                _Entry(Path(one.filename), one.file_size, partial(archive.open, one.filename))
                for one in archive.infolist()
                if not one.filename.endswith("/") and not one.filename.startswith("__MACOSX/")
            ]
    except RuntimeError as error:  # a password, or an unknown compression method
        raise BackupError(f"cannot unpack {source} ({error}): unzip it first") from error


def _choose(entries: list[_Entry]) -> tuple[_Entry, _Entry | None]:
    """Return the database, and the file with the v2 keys if there is one."""
    v2 = next((entry for entry in entries if entry.path.name == V2_KEYS), None)
    others = [entry for entry in entries if entry is not v2]
    named = [one for one in others if one.path.name == _COPY or one.path.name.endswith(".db")]
    chosen = named or others
    if len(chosen) != 1:
        names = ", ".join(str(entry.path) for entry in chosen[:5]) or "nothing"
        raise BackupError(f"the snapshot must hold one database and holds {names}")
    return chosen[0], v2


def _leave_out_data(source: Path, entries: list[_Entry]) -> list[_Entry]:
    """Leave out an engine's files in members' directories: its snapshots are older than its data.

    Raises:
        BackupError: there is such a directory, and no database beside it.
    """
    members = {entry.path.parent.parent for entry in entries if entry.path.match("wal/*.wal")}
    rest = [
        entry
        for entry in entries
        if members.isdisjoint(entry.path.parents) or _is_added(entry.path, members)
    ]
    if members and not any(entry.path.name.endswith(".db") for entry in rest):
        raise BackupError(
            f"{source} is an archive of a data directory, not a snapshot: see the manual's page "
            "'Undo a restore', or 'Restore a backup of the Charmhub charm' if it was taken with "
            "keys-version=v2. For the v3 keys of a stopped etcd, pack only member/snap/db"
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


def _extract(entry: _Entry, target: Path) -> Path:
    stream = entry.open()
    assert stream is not None, "a plain file has content"
    with stream, target.open("wb") as output:
        target.chmod(0o600)
        shutil.copyfileobj(stream, output)
    return target
