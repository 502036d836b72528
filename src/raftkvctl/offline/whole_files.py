"""Files that get their name only when they are whole."""

from __future__ import annotations

import contextlib
import errno
import os
from pathlib import Path


def put_in_place(partial_file: Path, target: Path) -> None:
    """Rename a file that is synced, and make the name durable where that is possible.

    A directory that others may only put files into cannot be opened, and some network file systems
    sync no directories: the file is of use there all the same.

    Raises:
        OSError: it cannot be renamed, or the disk has failed.
    """
    partial_file.replace(target)
    with contextlib.suppress(PermissionError):
        descriptor = os.open(target.parent, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)
        except OSError as error:
            if error.errno not in (errno.EINVAL, errno.ENOTSUP):
                raise
        finally:
            os.close(descriptor)
