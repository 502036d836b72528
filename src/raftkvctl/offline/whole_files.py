"""Files that get their name only when they are whole."""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Iterator
from pathlib import Path

from kvclient.archive.file_locks import take_lock
from raftkv.disk_answers import is_at
from raftkv.log.segment import sync_names


@contextlib.contextmanager
def making(target: Path) -> Iterator[Path]:
    """A free name at which to write and sync a file; it becomes the target unless the block fails.

    One command at a time has that name: else one would put the other's half in place.

    Raises:
        OSError: another command has it, the file cannot be renamed, or the disk has failed.
    """
    partial_file = target.with_name(f"{target.name}.part")
    lock = target.with_name(f"{target.name}.part.lock")
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(_locked(lock))
        except BlockingIOError:
            raise OSError(
                f"another command is writing {target}: wait, or name another file"
            ) from None
        except OSError:
            # No lock is to be had: it is another user's, say, or its name is too long.
            partial_file = target.with_name(f"{target.name[:50]}.{os.urandom(8).hex()}.part")
        partial_file.unlink(missing_ok=True)
        stack.callback(partial_file.unlink, missing_ok=True)
        yield partial_file
        partial_file.replace(target)
        sync_names(target.parent)


@contextlib.contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Hold the lock of a file, and remove that file afterwards.

    Raises:
        BlockingIOError: another process holds it, or has just removed the file.
        OSError: it cannot be locked.
    """
    with os.fdopen(os.open(path, os.O_CREAT | os.O_WRONLY | os.O_NOFOLLOW, 0o600), "wb") as file:
        if not take_lock(file.fileno()):
            path.unlink(missing_ok=True)
            raise OSError(errno.ENOLCK, os.strerror(errno.ENOLCK))
        if not is_at(file.fileno(), path):
            raise BlockingIOError
        try:
            yield
        finally:
            path.unlink(missing_ok=True)
