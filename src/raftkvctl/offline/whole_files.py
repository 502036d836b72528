"""Files that get their name only when they are whole."""

from __future__ import annotations

import errno
from pathlib import Path
from typing import Final

from raftkv.log.segment import sync_directory

_NOT_POSSIBLE: Final = (errno.EACCES, errno.EPERM, errno.EINVAL, errno.ENOTSUP)


def put_in_place(partial_file: Path, target: Path) -> None:
    """Rename a file that is synced, and make the name durable where that is possible.

    A directory that others may only put files into cannot be opened, and some network file systems
    sync no directories: the file is of use there all the same.

    Raises:
        OSError: it cannot be renamed, or the disk has failed.
    """
    partial_file.replace(target)
    try:
        sync_directory(target.parent)
    except OSError as error:
        first = error.__cause__ or error  # whatever a sync is refused for, it is called EIO
        if not isinstance(first, OSError) or first.errno not in _NOT_POSSIBLE:
            raise
