"""What a repository needs from its storage."""

from collections.abc import Generator, Iterable, Iterator, Mapping
from typing import IO, Final, Protocol

from etcdwire.data_classes import frozen

PIECE_BYTES: Final = 1 << 20


@frozen
class Entry:
    """An object in a listing."""

    name: str
    size_bytes: int
    modified_at: str
    """By the storage's clock, as ``format_time`` writes it."""


class Storage(Protocol):
    """Objects with names such as ``a/b/c``. An object appears whole or not at all.

    Every method raises ``BackupError`` with the remedy if the storage refuses or does not answer.
    """

    def list_objects(self, folder: str, skipped: str = "") -> list[Entry]:
        """Return the objects at any depth below a folder, except in subfolders named ``skipped``."""

    def read(self, name: str) -> Generator[bytes, None, None]:
        """Stream an object of any size."""

    def read_many(self, names: Iterable[str], size_bytes: int = 0) -> Iterator[tuple[str, bytes]]:
        """Give small objects in order, or the first ``size_bytes`` of any."""

    def read_metadata(self, name: str) -> Mapping[str, str]:
        """Return the metadata that an object was uploaded with."""

    def write(self, name: str, data: bytes) -> None:
        """Store a small object."""

    def upload(
        self, name: str, pieces: Iterable[bytes], size_bytes: int, metadata: Mapping[str, str]
    ) -> None:
        """Store an object of any size, with its metadata."""

    def delete(self, names: Iterable[str]) -> None:
        """Delete objects. A missing one is no error."""


def read_pieces(stream: IO[bytes]) -> Iterator[bytes]:
    """Give the rest of a file in pieces."""
    return iter(lambda: stream.read(PIECE_BYTES), b"")
