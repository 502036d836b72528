"""Storage in a folder. An object's metadata is a JSON file beside it, named ``.NAME.metadata``."""

import json
import os
import tempfile
import time
from collections.abc import Generator, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from kvbackup.errors import BackupError, DeniedError
from kvbackup.storage.interface import Entry, Storage, read_pieces
from kvclient.archive.times import format_time

_PARTIAL: Final = ".part"
_FSCK: Final = "lost+found"
"""At the top of a volume. Only root can read it."""
ABANDONED_S: Final = 86_400
"""A partial file that has not grown for so long belongs to a process that was killed."""


def write_whole(path: Path, pieces: Iterable[bytes]) -> None:
    """Write a private file. It gets its name only when all of it is on the disk."""
    _make_folder(path.parent)
    descriptor, partial = tempfile.mkstemp(_PARTIAL, f".{path.name}.", path.parent)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.writelines(pieces)
            file.flush()
            os.fsync(file.fileno())
        Path(partial).replace(path)
    except BaseException:
        Path(partial).unlink(missing_ok=True)
        raise
    _sync_folder(path.parent)


def _make_folder(folder: Path) -> None:
    if not folder.is_dir():
        _make_folder(folder.parent)
        folder.mkdir(mode=0o700, exist_ok=True)
        _sync_folder(folder.parent)


def _sync_folder(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


class FolderStorage(Storage):
    """The files below a folder. Only their owner can read them."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def list_objects(self, folder: str, skipped: str = "") -> list[Entry]:
        with _explaining():
            return sorted(self._walk(self._root / folder, skipped), key=lambda entry: entry.name)

    def _walk(self, folder: Path, skipped: str) -> Iterator[Entry]:
        for path in folder.iterdir() if folder.is_dir() else ():
            if path.is_dir():
                yield from self._walk(path, skipped) if path.name not in (skipped, _FSCK) else ()
            elif not path.name.startswith("."):
                with suppress(FileNotFoundError):  # an archiver has just joined it with others
                    found, name = path.stat(), str(path.relative_to(self._root))
                    yield Entry(name, found.st_size, format_time(int(found.st_mtime)))

    def read(self, name: str) -> Generator[bytes, None, None]:
        with _explaining(), (self._root / name).open("rb") as file:
            yield from read_pieces(file)

    def read_many(self, names: Iterable[str], size_bytes: int = 0) -> Iterator[tuple[str, bytes]]:
        for name in names:
            with _explaining(), (self._root / name).open("rb") as file:
                data = file.read(size_bytes or -1)
            yield name, data

    def read_metadata(self, name: str) -> Mapping[str, str]:
        path = self._find_metadata(name)
        with _explaining():
            (self._root / name).stat()
            try:
                return dict(json.loads(path.read_bytes())) if path.exists() else {}
            except (ValueError, TypeError):
                raise BackupError(f"{path} is damaged: delete it") from None

    def write(self, name: str, data: bytes) -> None:
        with _explaining():
            write_whole(self._root / name, (data,))

    def upload(
        self,
        name: str,
        pieces: Iterable[bytes],
        size_bytes: int,  # noqa: ARG002 - S3 needs it in advance
        metadata: Mapping[str, str],
    ) -> None:
        path = self._root / name
        with _explaining():
            for partial in path.parent.glob(f".*{_PARTIAL}"):
                with suppress(FileNotFoundError):
                    if time.time() - partial.stat().st_mtime > ABANDONED_S:
                        partial.unlink()
            write_whole(self._find_metadata(name), (json.dumps(dict(metadata)).encode(),))
            write_whole(path, pieces)

    def delete(self, names: Iterable[str]) -> None:
        with _explaining():
            for name in names:
                (self._root / name).unlink(missing_ok=True)
                self._find_metadata(name).unlink(missing_ok=True)

    def _find_metadata(self, name: str) -> Path:
        path = self._root / name
        return path.with_name(f".{path.name}.metadata")


@contextmanager
def _explaining() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        kind = DeniedError if isinstance(error, PermissionError) else BackupError
        raise kind(f"{error.filename or 'the folder'}: {error.strerror}") from error
