"""The log's outputs, and notifications for systemd (sd_notify(3))."""

from __future__ import annotations

import logging
import os
import socket
import stat
import sys
import time
import traceback
from functools import partial
from typing import Final

from raftkv.server.process.log_files import LogFile
from raftkv.server.process.log_formats import make_formatter
from raftkv.server.process.standard_error import QueuedHandler, print_last_line, write_whole
from raftkv.server.settings.log_settings import STDERR, STDOUT, LogSettings

_LEVELS: Final = {"debug": 10, "info": 20, "warn": 30, "error": 40, "panic": 50, "fatal": 50}
_USUAL: Final = LogSettings()
_LOG: Final = logging.getLogger("raftkv")


def start_logging(level: str, settings: LogSettings = _USUAL) -> None:
    """Log from this level on."""
    if logging.root.handlers or sys.stderr is None:
        return
    standard_error = _open_standard_error()
    standard_error.setFormatter(make_formatter(settings.format or "text"))
    handlers = [standard_error]
    if STDERR not in settings.outputs:  # it gets only what the others cannot take
        standard_error.setLevel(logging.CRITICAL + 1)
    for output in settings.outputs:
        if output != STDERR:
            handlers.append(_open_output(output, settings, standard_error))
            handlers[-1].setFormatter(make_formatter(settings.format or "json"))
    logging.basicConfig(level=_LEVELS[level], handlers=handlers)


def _open_standard_error() -> logging.Handler:
    if stat.S_ISREG(os.fstat(2).st_mode):  # a file waits for no reader
        return logging.StreamHandler(sys.stderr)
    sys.excepthook = lambda _, error, __: print_last_line(
        "".join(traceback.format_exception(error)).rstrip()
    )
    return QueuedHandler(partial(write_whole, 2))


def _open_output(output: str, settings: LogSettings, fallback: logging.Handler) -> logging.Handler:
    if output == STDOUT:
        return QueuedHandler(partial(write_whole, 1), "standard output")

    def warn(text: str) -> None:
        fallback.handle(logging.LogRecord("raftkv", logging.WARNING, "", 0, text, (), None))

    file = LogFile(output, settings.rotation, warn)

    def write(line: bytes) -> bool:
        return file.write(line) or STDERR in settings.outputs or write_whole(2, line)

    return QueuedHandler(write, output)


def notify_systemd(text: str) -> None:
    """Tell systemd how we are."""
    address = os.environ.get("NOTIFY_SOCKET")
    if not address:
        return
    if address.startswith("@"):
        address = "\0" + address[1:]
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as notify:
            notify.sendto(text.encode(errors="replace"), address)
    except OSError as error:
        _LOG.warning("cannot notify systemd: %s", error)


class StartProgress:
    """Tells systemd (``systemctl status``, ``StatusText``) how far a start is, once a second."""

    def __init__(self, quiet_s: float = 1.0) -> None:
        self._next_s = time.monotonic() + quiet_s  # an ordinary start says nothing

    def tell(self, work: str, done: int, total: int) -> None:
        """Of ``total`` rows or entries so many are done."""
        now_s = time.monotonic()
        if now_s >= self._next_s and total > 0:
            self._next_s = now_s + 1.0
            notify_systemd(f"STATUS={work}: {min(100, done * 100 // total)} %, {done} of {total}")


class Watchdog:
    """Tells systemd that the loop turns, at half the interval that the unit's file asks for.

    Fed by nothing but the loop's own progress: a member without a leader, without space or in a
    long start is no member to be killed. (systemd counts only from READY on.)
    """

    def __init__(self) -> None:
        text, pid = os.environ.get("WATCHDOG_USEC", ""), os.environ.get("WATCHDOG_PID", "")
        is_meant = text.isdecimal() and pid in ("", str(os.getpid()))
        self._every_s = int(text) / 2e6 if is_meant else 0.0
        self._next_s = 0.0

    def feed(self, now_s: float) -> None:
        """Call once per tick, with a monotonic time."""
        if self._every_s and now_s >= self._next_s:
            self._next_s = now_s + self._every_s
            notify_systemd("WATCHDOG=1")
