"""The records in which a repository's writers tell each other what is current.

| object in `changes/writers` | content | exists |
|---|---|---|
| `order` | JSON: each history with its last revision, the latest first | from the second cluster on |
| `key` | the version, encrypted with the current key if there is one | once `raftkvctl` has used a key |
| others | see ``branch_points`` | once a history has begun |

Releases before 0.5 ignore them. No restore depends on them: a record that is missing, damaged or of an
unknown version counts as absent.
"""

import enum
import json
import os
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from kvbackup.errors import ColdError, DeniedError
from kvbackup.repository.branch_points import BranchPoints, parse_branch_points
from kvbackup.repository.layout import CHANGES, WRITERS, join
from kvbackup.storage import encryption
from kvbackup.storage.interface import Storage

VERSION: Final = 1
_PLAIN: Final = json.dumps({"version": VERSION}).encode()


class KeyState(enum.Enum):
    """How the recorded key compares with a writer's."""

    UNKNOWN = enum.auto()
    SAME = enum.auto()
    OTHER = enum.auto()
    PLAIN = enum.auto()
    """The writer has a key, and the repository has given up encryption."""


class WriterRecords:
    """Each write replaces a whole record. A writer that loses a race notices at its next upload."""

    def __init__(self, storage: Storage, folder: str, key: str) -> None:
        self._storage = storage
        self._folder = join(folder, CHANGES, WRITERS)
        self._key = key

    def read_order(self) -> dict[str, int]:
        data = self._read("order")
        with suppress(ValueError, TypeError, KeyError):
            record = json.loads(data)
            if record["version"] == VERSION:
                return {str(history): int(end) for history, end in record["histories"]}
        return {}

    def write_order(self, ends: Mapping[str, int]) -> None:
        record = {"version": VERSION, "histories": list(ends.items())}
        self._storage.write(f"{self._folder}/order", json.dumps(record).encode())

    def read_branch_points(self) -> BranchPoints:
        names = []
        with suppress(DeniedError):
            names = [one.name for one in self._storage.list_objects(self._folder)]
        return parse_branch_points(names, self._folder)

    def write_point(self, name: str) -> None:
        self._storage.write(f"{self._folder}/{name}", _PLAIN)

    def compare_key(self) -> KeyState:
        data = self._read("key")
        if encryption.read_salt(data):
            return KeyState.OTHER if encryption.has_another_key(data, self._key) else KeyState.SAME
        if data == _PLAIN:
            return KeyState.PLAIN if self._key else KeyState.SAME
        return KeyState.UNKNOWN

    def write_key(self) -> None:
        salt = os.urandom(encryption.SALT_BYTES)
        data = b"".join(encryption.encrypt((_PLAIN,), self._key, salt)) if self._key else _PLAIN
        self._storage.write(f"{self._folder}/key", data)

    def _read(self, record: str) -> bytes:
        name = f"{self._folder}/{record}"
        with suppress(ColdError, DeniedError):
            if any(one.name == name for one in self._storage.list_objects(self._folder)):
                return b"".join(self._storage.read(name))
        return b""
