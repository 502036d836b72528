"""Classification of disk errors: full, or failed.

Linux tells a failed write once, to the next sync of each open descriptor, and marks the pages clean
all the same: a second sync succeeds, and reading returns what the disk never had. So a failed sync is
final, whatever its reason, and after a start only that counts which comes from the disk itself.
"""

from __future__ import annotations

import errno
import logging
import os
from pathlib import Path
from typing import Final

RESERVE_BYTES: Final = 16 << 20
"""Kept on each disk, and given up when it is full (``server.disks.pressure.space``)."""
SYNCS_MAX: Final = 3
"""Syncs of one file at a start: the first may report an earlier failure that is over."""
_PROBE: Final = "probe"
_LOG: Final = logging.getLogger("raftkv.disk")


def says_full(error: OSError) -> bool:
    """Whether the file system refuses because it, or a quota on it, is full."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


def is_at(descriptor: int, path: Path) -> bool:
    """Whether a path still leads to an open file: a restore may have made another one there."""
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except OSError:
        return False


def sync(descriptor: int) -> None:
    """Make a file, or the names in a directory, durable.

    Raises:
        OSError: what was written may be lost. Never one that says "full": that is an answer to a
            write that was not taken.
    """
    try:
        os.fsync(descriptor)
    except OSError as error:
        raise OSError(errno.EIO, f"sync failed: {error.strerror}") from error


def has_room(directory: Path, size_bytes: int) -> bool:
    """Whether so much can be allocated: the one question that quotas and all file systems answer.

    Raises:
        OSError: the disk refuses for another reason.
    """
    path = directory / _PROBE
    try:
        allocate(path, size_bytes)
    except OSError as error:
        if not says_full(error):
            raise
        return False
    finally:
        path.unlink(missing_ok=True)
    return True


def free_bytes(place: Path | int) -> int:
    """What a file system says to have left, for a path or an open file: costs nothing, knows no quota."""
    disk = os.statvfs(place)
    return disk.f_bavail * disk.f_frsize


def allocate(path: Path, size_bytes: int) -> None:
    """Make a file that takes so much of the disk.

    Raises:
        OSError: there is no room, or the disk refuses for another reason.
    """
    # Where the file system cannot allocate, the C library reads and writes a byte of each block.
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        os.posix_fallocate(descriptor, 0, size_bytes)
    finally:
        os.close(descriptor)


def read_anew(path: Path) -> None:
    """Write out what the cache holds of a file and drop it: the next reader sees the disk's bytes.

    Raises:
        OSError: it cannot be written out.
    """
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        for attempt in range(1, SYNCS_MAX + 1):
            try:
                sync(descriptor)
                break
            except OSError as error:
                if attempt == SYNCS_MAX:
                    raise OSError(error.errno, f"{path}: {error.strerror}") from error
                _LOG.warning("%s: %s; what the disk has counts", path, error.strerror)
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
    finally:
        os.close(descriptor)
