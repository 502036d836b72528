"""Standard error, or another output, that never blocks the daemon, even if nobody reads it.

A thread does the writing. O_NONBLOCK would also affect every other process that has the descriptor.
"""

from __future__ import annotations

import logging
import os
import select
import sys
import threading
from collections import deque
from collections.abc import Callable
from typing import Final

STANDARD_ERROR: Final = "standard error"
WAITING_BYTES_MAX: Final = 1 << 20
"""Further lines are dropped and counted."""
FLUSH_S: Final = 1.0
"""How long a process that ends waits for the reader."""


class DroppedLines:
    """Log lines that this process and its workers have dropped."""

    count = 0


class QueuedHandler(logging.Handler):
    """Writes lines in order, and reports a gap once the reader has caught up."""

    def __init__(self, write: Callable[[bytes], bool], name: str = STANDARD_ERROR) -> None:
        """``write`` returns whether it has written a line."""
        super().__init__()
        self._write, self.output = write, name
        self._changed = threading.Condition()
        self._waiting: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._unreported = 0
        threading.Thread(target=self._run, name="raftkv-stderr", daemon=True).start()

    def emit(self, record: logging.LogRecord) -> None:
        try:
            line = self.format(record)
        except Exception as error:  # noqa: BLE001 - logging never fails its caller
            line = f"cannot format the log line {record.msg!r}: {error}"
        with self._changed:
            if self._waiting_bytes < WAITING_BYTES_MAX:
                self.add_line(line)
            else:
                self._unreported += 1
                DroppedLines.count += 1

    def add_line(self, line: str) -> None:
        """Queue a line as it is, even beyond the limit."""
        data = f"{line}\n".encode(errors="backslashreplace")
        with self._changed:
            self._waiting.append(data)
            self._waiting_bytes += len(data)
            self._changed.notify_all()

    def flush(self) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not self._waiting, FLUSH_S)

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._waiting)
            is_written = self._write(self._waiting[0])
            with self._changed:
                DroppedLines.count += not is_written
                self._waiting_bytes -= len(self._waiting.popleft())
                if self._unreported and not self._waiting:
                    text = f"dropped {self._unreported} log lines: {self.output} was not read"
                    self._unreported = 0
                    self.emit(logging.LogRecord("raftkv", logging.WARNING, "", 0, text, (), None))
                self._changed.notify_all()


def write_whole(descriptor: int, data: bytes) -> bool:
    while data:
        try:
            data = data[os.write(descriptor, data) :]
        except BlockingIOError:  # the parent has set O_NONBLOCK
            select.select((), (descriptor,), ())
        except OSError:
            return False
    return True


def print_last_line(line: str) -> None:
    """Say why the process ends, after the log lines that are still waiting."""
    queued = [one for one in logging.root.handlers if isinstance(one, QueuedHandler)]
    for handler in queued:
        if handler.output == STANDARD_ERROR:
            handler.add_line(line)
        else:
            handler.emit(logging.LogRecord("raftkv", logging.CRITICAL, "", 0, line, (), None))
    if not any(handler.output == STANDARD_ERROR for handler in queued):
        print(line, file=sys.stderr)
