"""Members' directories that get their name only when they are whole."""

from __future__ import annotations

import contextlib
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from kvclient.archive.file_locks import take_lock
from raftkv.log.segment import sync_directory, sync_names
from raftkv.server.disks.directory.names import UNFINISHED
from raftkv.server.settings.log_place import describe_misplaced_log
from raftkvctl.options import UsageError


def demand_free(*directories: Path) -> None:
    """Refuse to replace anything.

    Raises:
        UsageError: one of them exists.
    """
    for directory in directories:
        if os.path.lexists(directory):
            raise UsageError(f"{directory} exists: choose another directory or move it away")


class NewMember:
    """A member's directory that is being written."""

    def __init__(self, data_dir: Path, log_dir: Path) -> None:
        self.directory = data_dir / UNFINISHED
        self._data_dir = data_dir
        self._log_dir = log_dir
        self._made: list[Path] = []
        self._is_own = False

    def begin(self, *, is_locked: bool) -> None:
        """The name is durable first: without it a member would found an empty cluster after a power cut.

        For the same reason the name that an interrupted command left stays, even if this one fails.

        Raises:
            FileExistsError: without a lock, nothing shows that the command which left it has ended.
        """
        if not _is_directory(self.directory):
            self.directory.mkdir(mode=0o700)
            self._made.append(self.directory)
        elif not is_locked:
            raise FileExistsError(
                f"{self.directory} exists, and its file system has no locks: unless another command "
                "is writing there, delete it and run this one again"
            )
        self._is_own = True
        self._empty()
        self._sync_names()

    def make_log_dir(self) -> Path:
        """Where the log is written: one within the member's directory gets its name together with that.

        Raises:
            FileExistsError: another command has taken it meanwhile.
        """
        log_dir, member = self._log_dir.resolve(), (self._data_dir / "member").resolve()
        if log_dir.is_relative_to(member):
            log_dir = self.directory / log_dir.relative_to(member)
        if not self.directory.resolve().is_relative_to(log_dir.resolve()):  # else made with that
            log_dir.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            log_dir.mkdir(mode=0o700)
            self._made.append(log_dir)
        return log_dir

    def finish(self) -> None:
        """Give it its name; all that is in it has been synced."""
        sync_directory(self.directory)
        self.directory.rename(self._data_dir / "member")
        self._sync_names()

    def remove(self) -> None:
        """Remove what this command has made, and nothing of another's."""
        if not (self._is_own and _is_directory(self.directory)):
            return  # not begun, or it has its name: a member may be running there
        with contextlib.suppress(OSError):
            self._empty()
        for directory in reversed(self._made):
            shutil.rmtree(directory, ignore_errors=True)

    def _empty(self) -> None:
        for path in list(self.directory.iterdir()):
            if _is_directory(path):
                shutil.rmtree(path)
            else:
                path.unlink()

    def _sync_names(self) -> None:
        for directory in (self._data_dir, self._data_dir.parent):
            sync_names(directory)


def _is_directory(path: Path) -> bool:
    """Itself, and no link to one."""
    return path.is_dir() and not path.is_symlink()


@contextlib.contextmanager
def making_member(data_dir: Path, log_dir: Path) -> Iterator[NewMember]:
    """A directory to fill and sync; it becomes the member's unless the block fails.

    Half a directory would be taken for a whole one, and its cluster be empty: no member starts beside
    an unfinished one. One command at a time has it: else one would put the other's half in place.

    Raises:
        UsageError: there is a member's directory, or the log would be lost in its place.
        OSError: another command is writing one, or it cannot be made.
    """
    if problem := describe_misplaced_log(data_dir, log_dir):
        raise UsageError(f"{problem}: choose another directory for the log")
    data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    with _locked(data_dir) as is_locked:
        demand_free(data_dir / "member")
        new = NewMember(data_dir, log_dir)
        try:
            new.begin(is_locked=is_locked)
            demand_free(data_dir / "member")  # see ``data_dir.make_private``
            yield new
            new.finish()
        except (Exception, KeyboardInterrupt):
            new.remove()
            raise


@contextlib.contextmanager
def _locked(directory: Path) -> Iterator[bool]:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        try:
            is_locked = take_lock(descriptor)
        except BlockingIOError:
            raise OSError(
                f"another command is writing {directory}: wait, or choose another directory"
            ) from None
        yield is_locked
    finally:
        os.close(descriptor)
