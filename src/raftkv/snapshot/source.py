"""The layout of a snapshot file: the database, perhaps with a hash behind it."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO, Final

from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.disk_answers import sync

HASH_BYTES: Final = 32
ALIGN_BYTES: Final = 512
"""A database is a multiple of this: by that everybody knows whether a hash follows it."""
_READ_BYTES: Final = 8 << 20
"""In a thread, each piece waits twice for the interpreter's lock, for up to 5 ms."""


def database_bytes(path: Path) -> int:
    """How much of the file is the database; the rest is the hash.

    Raises:
        DamagedDatabaseError: it is a pipe, which has no size and can be read only once.
    """
    if path.is_fifo():
        raise DamagedDatabaseError(f"{path} is a pipe: write the snapshot to a file first")
    return _cut_hash(path.stat().st_size)


def _cut_hash(size: int) -> int:
    return size - HASH_BYTES if size % ALIGN_BYTES == HASH_BYTES else size


def is_bare(path: Path) -> bool:
    """Whether the file has the length of a database without a hash, as one that was copied."""
    return not path.stat().st_size % ALIGN_BYTES


def check_hash(path: Path) -> None:
    """Compare the hash behind the database.

    Raises:
        DamagedDatabaseError: there is none (the file was copied, not saved), or it differs.
    """
    database_bytes(path)  # refuses a pipe, which opening would wait for
    with path.open("rb") as file:
        compare_hash(file)


def compare_hash(file: BinaryIO, is_cancelled: Callable[[], bool] = bool) -> None:
    """``check_hash`` for a file that was just opened, whatever happens to its name."""
    path, left = file.name, _cut_hash(os.fstat(file.fileno()).st_size)
    if left % ALIGN_BYTES:
        raise DamagedDatabaseError(
            f"{path}: snapshot missing hash: the file was cut short or added to, or is no snapshot"
        )
    digest = hashlib.sha256()
    while left:
        if is_cancelled():
            return
        piece = file.read(min(left, _READ_BYTES))
        if not piece:
            raise DamagedDatabaseError(f"{path}: cut short")
        digest.update(piece)
        left -= len(piece)
    expected = file.read(HASH_BYTES)
    if not expected:
        raise DamagedDatabaseError(
            f"{path}: snapshot missing hash: it may be truncated. If it is a copy of etcd's "
            "member/snap/db, pack it first: tar czf snapshot.tar.gz db"
        )
    if expected != digest.digest():
        raise DamagedDatabaseError(f"{path}: the hash does not match: the file is damaged")


def append_hash(path: Path) -> None:
    """Turn a database into a snapshot, and sync it."""
    digest = hashlib.sha256()
    with path.open("r+b") as file:
        while piece := file.read(_READ_BYTES):
            digest.update(piece)
        file.write(digest.digest())
        file.flush()
        sync(file.fileno())
