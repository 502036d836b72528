"""Locks on files in an operator's folder, whose file system may have none."""

from __future__ import annotations

import fcntl


def take_lock(descriptor: int) -> bool:
    """Lock a file until it is closed; whether its file system has locks.

    Raises:
        BlockingIOError: another process holds it.
    """
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise
    except OSError:
        return False
    return True
