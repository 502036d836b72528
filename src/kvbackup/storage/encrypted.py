"""Encryption on top of any storage. See ``encryption`` for the format."""

import os
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from itertools import chain, pairwise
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

    def __init__(
        self, storage: Storage, key: str, terms: Terms, old_keys: Sequence[str] = ()
    ) -> None:
        """``old_keys`` only decrypt."""
        self._storage = storage
        self._key = key
        self._keys = [one for one in (key, *old_keys) if one]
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
            while len(start) < encryption.HEADER_BYTES and (piece := next(stream, b"")):
                start += piece
            pieces = chain((start,), stream)
            if is_encrypted(name) or start.startswith(encryption.MAGIC):
                yield from encryption.decrypt(pieces, self._choose_key(start))
            else:
                yield from pieces

    def read_many(self, names: Iterable[str], size_bytes: int = 0) -> Iterator[tuple[str, bytes]]:
        for name, data in self._storage.read_many(names):
            if is_encrypted(name):
                with self._explaining(name):
                    data = b"".join(encryption.decrypt((data,), self._choose_key(data)))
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

    def _choose_key(self, start: bytes) -> str:
        """Return the key that fits an object's header, or else the last one."""
        *others, last = self._keys or [""]
        return next((key for key in others if not encryption.has_another_key(start, key)), last)

    def _fits(self, start: bytes) -> bool:
        return not encryption.has_another_key(start, self._choose_key(start))

    def try_key(self, names: Iterable[str]) -> Iterator[tuple[str, bool]]:
        """Give each name, and whether a key fits that object. Only headers are read."""
        for name, start in self._storage.read_many(names, encryption.HEADER_BYTES):
            yield name, self._fits(start)

    def find_locked(self, names: Sequence[str]) -> str:
        """Return the first of consecutive segments that no key fits; empty if there is none.

        A writer keeps its key and its salt, and leaves no gap for another. So the search skips
        everything between two segments with the same salt, and halves the other stretches.
        """
        salts: dict[int, bytes] = {}
        locked, wanted = len(names), sorted({0, len(names) - 1}) if names else []
        while wanted:
            read = self._storage.read_many([names[at] for at in wanted], encryption.HEADER_BYTES)
            for at, (_, start) in zip(wanted, read, strict=True):
                salts[at] = encryption.read_salt(start)
                if at < locked and not self._fits(start):
                    locked = at
            wanted = [
                (low + high) // 2
                for low, high in pairwise(sorted(salts))
                if low + 1 < high <= locked and (not salts[low] or salts[low] != salts[high])
            ]
        return names[locked] if locked < len(names) else ""

    def refuse_key(self, name: str) -> UnreadableError:
        """Return the error for an object that no key fits."""
        if not self._keys:
            return UnreadableError(name, f"is encrypted: {self._terms.set_key}", self._terms.root)
        remedy = self._terms.add_key or self._terms.set_key
        return UnreadableError(name, f"is encrypted with another key: {remedy}", self._terms.root)

    @contextmanager
    def _explaining(self, name: str) -> Iterator[None]:
        try:
            yield
        except encryption.WrongKeyError:
            raise self.refuse_key(name) from None
        except encryption.DecryptionError as error:
            raise UnreadableError(name, str(error)) from error
