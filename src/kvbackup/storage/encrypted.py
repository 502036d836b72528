"""Encryption on top of any storage. See ``encryption`` for the format."""

import os
from collections.abc import Generator, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from itertools import chain
from typing import Final

from kvbackup.errors import Terms, UnreadableError
from kvbackup.storage import encryption
from kvbackup.storage.interface import Entry, Storage

ENCRYPTED: Final = ".enc"
"""The suffix of encrypted objects."""
KEY_LENGTH_MIN: Final = 16
"""Shorter keys are soon guessed."""


def is_encrypted(name: str) -> bool:
    return name.endswith(ENCRYPTED)


class EncryptedStorage(Storage):
    """Encrypts objects whose names end in ``.enc``, and passes the others through.

    So one repository can hold objects from before and after a key was set. Names, sizes and metadata are
    not encrypted. Reads raise ``UnreadableError`` for damage and for a wrong key.
    """

    def __init__(self, storage: Storage, key: str, terms: Terms) -> None:
        self._storage = storage
        self._key = key
        self._terms = terms
        self._salt = os.urandom(encryption.SALT_BYTES)
        """Small objects share it, because deriving a key is slow on purpose."""

    @property
    def suffix(self) -> str:
        """What the names of new objects should end with."""
        return ENCRYPTED if self._key else ""

    def list_objects(self, folder: str, skipped: str = "") -> list[Entry]:
        return self._storage.list_objects(folder, skipped)

    def read(self, name: str) -> Generator[bytes, None, None]:
        """Stream an object. A copy that has lost its suffix is recognised by its first bytes."""
        with closing(self._storage.read(name)) as stream, self._explaining(name):
            start = b""
            while len(start) < len(encryption.MAGIC) and (piece := next(stream, b"")):
                start += piece
            pieces = chain((start,), stream)
            if is_encrypted(name) or start.startswith(encryption.MAGIC):
                yield from encryption.decrypt(pieces, self._key)
            else:
                yield from pieces

    def read_many(self, names: Iterable[str], size_bytes: int = 0) -> Iterator[tuple[str, bytes]]:
        for name, data in self._storage.read_many(names):
            if is_encrypted(name):
                with self._explaining(name):
                    data = b"".join(encryption.decrypt((data,), self._key))
            yield name, data[: size_bytes or None]

    def read_metadata(self, name: str) -> Mapping[str, str]:
        return self._storage.read_metadata(name)

    def write(self, name: str, data: bytes) -> None:
        if is_encrypted(name):
            mark = os.urandom(encryption.MARK_BYTES)
            data = b"".join(encryption.encrypt((data,), self._key, self._salt, mark))
        self._storage.write(name, data)

    def upload(
        self, name: str, pieces: Iterable[bytes], size_bytes: int, metadata: Mapping[str, str]
    ) -> None:
        if is_encrypted(name):
            pieces = encryption.encrypt(pieces, self._key, os.urandom(encryption.SALT_BYTES))
            size_bytes = encryption.measure(size_bytes)
        self._storage.upload(name, pieces, size_bytes, metadata)

    def delete(self, names: Iterable[str]) -> None:
        self._storage.delete(names)

    def try_key(self, names: Iterable[str]) -> Iterator[tuple[str, bool]]:
        """Give each name, and whether the key fits that object. Only headers are read."""
        for name, start in self._storage.read_many(names, encryption.HEADER_BYTES):
            yield name, not encryption.has_another_key(start, self._key)

    def refuse_key(self, name: str) -> UnreadableError:
        """Return the error for an object that the key does not fit."""
        reason = "is encrypted with another key" if self._key else "is encrypted"
        return UnreadableError(name, f"{reason}: {self._terms.set_key}")

    @contextmanager
    def _explaining(self, name: str) -> Iterator[None]:
        try:
            yield
        except encryption.WrongKeyError:
            raise self.refuse_key(name) from None
        except encryption.DecryptionError as error:
            raise UnreadableError(name, str(error)) from error
