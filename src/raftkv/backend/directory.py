"""An environment's directory, and where LMDB finds its lock file.

LMDB maps ``lock.mdb`` into memory and writes to it with every reader. Processes that have the same store
open share it; it holds nothing that outlives them. Usually it is next to ``data.mdb``, and has its room
on the disk from the beginning: who writes to a mapped page for which there is none is killed.

Copy-on-write file systems need free space to write a page again, and kill a process that writes to a
mapped page when they have none. There, LMDB opens a directory in memory instead, which holds the lock
file and a link to ``data.mdb``. Its name is the identity of the data file: every process that opens this
store finds the same lock file, and a process that opens a copy or a snapshot of the store finds another.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import tempfile
from pathlib import Path
from typing import Final

from raftkv.disk_answers import says_full

DATA: Final = "data.mdb"
_LOCK: Final = "lock.mdb"
_LOCK_BYTES: Final = 8192
"""LMDB makes it no smaller than it needs for ``READERS_MAX``, and uses all that there is."""
_IN_MEMORY: Final = Path("/dev/shm")  # noqa: S108 - only directories of the data's owner are used
_PREFIX: Final = "raftkv-store-"
_COPY_ON_WRITE: Final = frozenset({"btrfs", "bcachefs"})


def prepare(directory: Path, *, readonly: bool) -> Path:
    """Make the directory and its files; return the directory that LMDB has to open.

    Files that root makes here belong to the owner of the data: a member that runs as another user has
    to open them as well.

    Raises:
        OSError: the directory cannot be made.
    """
    if not readonly:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        (directory / DATA).touch(mode=0o600)
    lock = directory / _LOCK
    with contextlib.suppress(OSError):  # of a reader that may not write here
        if lock.is_symlink():  # earlier versions made links, and copies of a directory share them
            lock.unlink()
    if file_system_of(directory) in _COPY_ON_WRITE:
        with contextlib.suppress(OSError):  # no room in memory: the lock file lies on the disk
            return _directory_in_memory(directory)
    try:
        _make_lock(lock, (directory / DATA).stat())
    except OSError as error:  # a reader that may not write here needs no lock file
        if says_full(error):
            raise
    return directory


def release(opened: Path) -> None:
    """Remove a directory that ``prepare`` made in memory, unless another process has it open."""
    if opened.parent != _IN_MEMORY:
        return
    with contextlib.suppress(OSError), (opened / _LOCK).open("r+b") as lock:
        fcntl.lockf(
            lock, fcntl.LOCK_EX | fcntl.LOCK_NB, 1
        )  # every process in LMDB shares this byte
        shutil.rmtree(opened, ignore_errors=True)


def remove(directory: Path) -> None:
    """Remove an environment that no process has open, if it exists."""
    with contextlib.suppress(OSError):
        release(_place_in_memory((directory / DATA).stat()))
    with contextlib.suppress(OSError):
        if directory.is_symlink():  # what it leads to is an operator's
            directory.unlink()
    shutil.rmtree(directory, ignore_errors=True)


def forget_lock(opened: Path) -> None:
    """Leave the lock file to the processes that have it open: the next one makes another."""
    (opened / _LOCK).unlink(missing_ok=True)


def file_system_of(directory: Path) -> str:
    """The type of the file system that holds a directory; empty when it is not known."""
    found = ""
    longest = -1
    parents = {os.fsencode(path) for path in (directory.resolve(), *directory.resolve().parents)}
    with contextlib.suppress(OSError):
        for line in Path("/proc/self/mounts").read_bytes().splitlines():
            _, place, kind, *_ = line.split(b" ")
            place = place.decode("unicode_escape").encode("latin-1")  # spaces are written \040
            if place in parents and len(place) >= longest:
                found, longest = kind.decode(), len(place)
    return found


def _place_in_memory(data: os.stat_result) -> Path:
    return _IN_MEMORY / f"{_PREFIX}{data.st_uid}-{data.st_dev:x}-{data.st_ino:x}"


def _directory_in_memory(directory: Path) -> Path:
    """Find or make the directory that belongs to a data file.

    Raises:
        OSError: it cannot be made, or another user has taken its name.
    """
    path = directory.resolve() / DATA
    data = path.stat()
    place = _place_in_memory(data)
    if not place.exists():
        made = Path(tempfile.mkdtemp(prefix=_PREFIX, dir=_IN_MEMORY))
        try:
            _make_lock(made / _LOCK, data)
            (made / DATA).symlink_to(path)
            os.chown(made, data.st_uid, data.st_gid)
            with contextlib.suppress(OSError):  # another process was faster
                made.rename(place)  # complete at once: others may open it in this moment
        finally:
            shutil.rmtree(made, ignore_errors=True)
    status = place.lstat()
    if status.st_uid != data.st_uid or status.st_mode & 0o077:
        raise PermissionError(f"{place} belongs to another user")
    if (place / DATA).readlink() != path:  # the store has been renamed
        link = place / f"{DATA}.{os.getpid()}"
        link.symlink_to(path)
        link.replace(place / DATA)
    return place


def _make_lock(path: Path, data: os.stat_result) -> None:
    """Make a lock file that belongs to the data's owner, if there is none.

    Raises:
        OSError: there is no room for it, or it may not be made.
    """
    with contextlib.suppress(FileExistsError):
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            os.fchown(descriptor, data.st_uid, data.st_gid)
            os.posix_fallocate(descriptor, 0, _LOCK_BYTES)
        except BaseException:
            path.unlink()
            raise
        finally:
            os.close(descriptor)
