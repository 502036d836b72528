"""Standard error, whose failure ends no command.

It may be a terminal that was closed long ago, or a file on a full disk. ``archive``, ``make-mirror`` and
whoever holds a lock or a lease must outlive a notice that cannot be written.
"""

from __future__ import annotations

import contextlib
import io
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer


class LossyStream(io.FileIO):
    """A file descriptor that drops what it cannot write."""

    def write(self, data: ReadableBuffer) -> int:
        """Write, or pretend to."""
        size = memoryview(data).nbytes
        with contextlib.suppress(OSError):
            return super().write(data) or size
        return size


def make_lossy(stream: io.TextIOWrapper) -> io.TextIOWrapper:
    """Return a stream to the same descriptor that raises no ``OSError``."""
    raw = LossyStream(stream.fileno(), "w", closefd=False)
    return io.TextIOWrapper(
        io.BufferedWriter(raw), stream.encoding, stream.errors, line_buffering=True
    )
