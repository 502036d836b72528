"""Frees a large file in steps. Call it from a background thread.

On a disk that is mounted with ``discard``, deleting a file can hold up every sync for 1 ms per MB.
"""

import fcntl
import os
import signal
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

STEP_BYTES: Final = 4 << 20


def delete_gradually(path: Path) -> None:
    """Delete a file, if it exists. Its other names and its readers keep the whole content."""
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except OSError:
        path.unlink(missing_ok=True)
        return
    try:
        path.unlink(missing_ok=True)
        _shrink_if_unused(descriptor)
    finally:
        os.close(descriptor)


def _shrink_if_unused(descriptor: int) -> None:
    """Truncate a deleted file that is open nowhere else. This uses the disk half of the time."""
    with suppress(OSError):
        found = os.fstat(descriptor)
        if found.st_nlink or found.st_size <= STEP_BYTES:
            return
        fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)  # SIGIO would end the process
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_WRLCK)  # fails if it is open elsewhere
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)
        for size_bytes in range(found.st_size - STEP_BYTES, 0, -STEP_BYTES):
            began_s = time.monotonic()
            os.ftruncate(descriptor, size_bytes)
            time.sleep(time.monotonic() - began_s)
