"""A descriptor that becomes readable when a process ends."""

import ctypes
import os

PIDFD_OPEN = 434
"""The system call's number on amd64 and arm64."""


def open_pidfd(pid: int) -> int:
    """Like `os.pidfd_open`, which a Python built for an old kernel, such as conda's, lacks."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    handle: int = ctypes.CDLL(None, use_errno=True).syscall(PIDFD_OPEN, pid, 0)
    if handle < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return handle
