"""A backend as one file for another member: LMDB's pages without the free ones, then their SHA-256.

Neither side looks at rows or makes an index, so a large store takes a tenth of the time that it takes in
the form of ``stream``. Only members that can open each other's files may use it.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import struct
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

from raftkv.backend import limits, schema
from raftkv.backend.directory import DATA
from raftkv.backend.environment import Environment
from raftkv.backend.errors import CorruptionError, StorageError

FORM: Final = f"lmdb-{schema.FORMAT_VERSION}-{sys.byteorder}-{8 * struct.calcsize('P')}"
"""Members with the same can open each other's files."""
_HASH_BYTES: Final = hashlib.sha256().digest_size


def export_pages(environment: Environment, file: BinaryIO) -> None:
    """Write what is committed.

    Raises:
        StorageError: the backend cannot be read.
        OSError: the file cannot be written.
    """
    digest = hashlib.sha256()
    source, sink = os.pipe2(os.O_CLOEXEC)
    with suppress(OSError):  # beyond what the user may have in pipes
        fcntl.fcntl(sink, fcntl.F_SETPIPE_SZ, limits.PAGES_BYTES)
    with ThreadPoolExecutor(1) as threads:
        copied = threads.submit(_copy, environment, sink)
        try:
            with os.fdopen(source, "rb", buffering=0) as pages:
                while some := pages.read(limits.PAGES_BYTES):
                    digest.update(some)
                    file.write(some)
        except OSError:
            with suppress(StorageError):  # it could not go on either
                copied.result()
            raise
        copied.result()
    file.write(digest.digest())


def _copy(environment: Environment, sink: int) -> None:
    try:
        environment.copy_into(sink)
    finally:
        os.close(sink)


def import_pages(path: Path, directory: Path) -> None:
    """Make a backend of a file, which is gone then.

    Raises:
        CorruptionError: its hash does not match.
    """
    digest = hashlib.sha256()
    left = path.stat().st_size - _HASH_BYTES
    with path.open("r+b", buffering=0) as file:
        while left > 0 and (some := file.read(min(limits.PAGES_BYTES, left))):
            digest.update(some)
            left -= len(some)
        if file.read() != digest.digest():
            raise CorruptionError(f"{path}: hash mismatch, the file is damaged")
        file.truncate(path.stat().st_size - _HASH_BYTES)
    directory.mkdir(mode=0o700)
    path.rename(directory / DATA)
