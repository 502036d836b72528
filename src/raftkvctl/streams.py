"""The program's standard streams: one that is missing ends no command, nor does a failed message.

Standard error may be a terminal that was closed long ago, or a file on a full disk. ``archive``,
``make-mirror`` and whoever holds a lock or a lease must outlive a notice that cannot be written.
"""

from __future__ import annotations

import contextlib
import io
import os
import select
import sys
from typing import TYPE_CHECKING, Final, TextIO

from raftkvctl.grammar import EXIT_ERROR

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

EXIT_BROKEN_PIPE: Final = 141
"""What a shell says of a program that SIGPIPE has ended."""


class _LossyFile(io.FileIO):
    """A file descriptor that drops what it cannot write."""

    def write(self, data: ReadableBuffer) -> int:
        """Write; what is dropped counts as written."""
        size = memoryview(data).nbytes
        with contextlib.suppress(OSError):
            return super().write(data) or size
        return size


def guard_streams() -> None:
    """Put the null device in the place of a closed stream, and let standard error never fail."""
    sys.stdout = sys.stdout or _open_null()
    if isinstance(sys.stdout.buffer, io.FileIO):
        # With PYTHONUNBUFFERED the rest of a short write is dropped: after Ctrl-Z, or on a full disk.
        output = io.BufferedWriter(io.FileIO(sys.stdout.fileno(), "w", closefd=False))
        sys.stdout = io.TextIOWrapper(output, "utf-8", line_buffering=True)
    errors = sys.stderr
    sys.stderr = _open_lossy(errors.fileno(), errors.encoding) if errors else _open_null()


def would_block(stream: TextIO) -> bool:
    """Whether a line would have to wait: nobody reads the pipe, or the terminal is stopped."""
    try:
        return not select.select([], [stream], [], 0)[1]
    except (OSError, ValueError):  # it is no file
        return False


def give_up_output(error: OSError) -> int:
    """Drop what standard output has refused; the exit code."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    if isinstance(error, BrokenPipeError):  # the reader has closed the pipe, as ``head`` does
        return EXIT_BROKEN_PIPE
    print(f"Error: {error}", file=sys.stderr)
    return EXIT_ERROR


def _open_null() -> io.TextIOWrapper:
    return _open_lossy(os.open(os.devnull, os.O_WRONLY), "utf-8")


def _open_lossy(descriptor: int, encoding: str) -> io.TextIOWrapper:
    file = io.BufferedWriter(_LossyFile(descriptor, "w", closefd=False))
    return io.TextIOWrapper(file, encoding, "backslashreplace", line_buffering=True)
