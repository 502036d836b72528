"""The audit log: lines are made on the loop's thread, and written by one that may wait.

Both threads share one interpreter, so lines cost the same on either; but memory that two processors
use costs more.
"""

from __future__ import annotations

import calendar
import contextlib
import errno
import glob
import logging
import math
import os
import re
import stat
import threading
import time
from collections import deque
from pathlib import Path
from typing import Final

from raftkv.api.audit.lines import AuditedRequest, AuditLines, dropped_line
from raftkv.log.segment import sync_directory
from raftkv.server.audit.files import AuditFiles
from raftkv.server.settings.audit_settings import AuditSettings

WAITING_BYTES_MAX: Final = 16 << 20
"""Lines that are not written yet; what exceeds it is dropped."""
GATHER_S: Final = 0.1
"""Lines are written together: at most so late."""
SYNC_S: Final = 1.0
"""Lines are synced so much later: the Raft log may share the disk, and waits for each sync there."""
BYTES_TOGETHER: Final = 256 << 10
STOP_TIMEOUT_S: Final = 2.0
HUNG_S: Final = 1.0
"""Once the disk has kept this thread waiting so long, a search tells of the lines that it lacks."""
_INHERITED: Final = re.compile(r"stderr|/dev/std(out|err)|/(dev|proc/\w+)/fd/\d+")
"""Whoever started the member owns the file behind these."""
_STAMP: Final = "%Y%m%dT%H%M%SZ"
_LOG: Final = logging.getLogger("raftkv.audit")


def next_place(last: str, now_s: float) -> str:
    """What a full file's name ends with: time and number, behind the last one's in any order of names.

    Several may be full within a second, and a clock may have been set back.
    """
    place = f"{time.strftime(_STAMP, time.gmtime(now_s))}-000"
    if place > last:
        return place
    stamp, _, number = last.rpartition("-")
    if int(number) < 999:
        return f"{stamp}-{int(number) + 1:03d}"
    return next_place("", calendar.timegm(time.strptime(stamp, _STAMP)) + 1)


class AuditLog(threading.Thread):
    """Implements ``audit_lines.AuditSink``."""

    def __init__(self, settings: AuditSettings) -> None:
        """Open the file.

        Raises:
            OSError: it cannot be opened.
        """
        super().__init__(name="raftkv-audit", daemon=True)
        self.reads = settings.wanted.reads
        self._path = settings.file
        self._size_max = settings.size_max
        self._former_max = settings.former_max
        self._lines = AuditLines(settings.wanted)
        self._file = self._open()
        self._is_pipe = self._path != "stderr" and stat.S_ISFIFO(os.fstat(self._file).st_mode)
        self.files: AuditFiles | None = None
        """None for a pipe, a device or an inherited descriptor: that is neither searched nor limited."""
        if not _INHERITED.fullmatch(self._path) and stat.S_ISREG(os.fstat(self._file).st_mode):
            self.files = AuditFiles(settings.file, self._count_unwritten)
        self._waiting: deque[bytes] = deque()
        self._noted_bytes = self._refused = 0
        """Counted on the loop's thread."""
        self._taken_bytes = self._reported = 0
        """Counted on this thread."""
        self._unwritten = b"\n" if self._ends_within_line() else b""
        """Lines that the disk did not take yet."""
        self._is_awake = False
        self._has_work = threading.Event()
        self._is_stopping = threading.Event()
        self._is_moved = False
        self._has_failed = False
        self._is_overfull = False
        self._hung_at_s = math.inf
        self._unsynced = 0
        """Lines that a power cut would take."""
        self._sync_at_s = math.inf
        self._is_name_synced = False

    def _open(self) -> int:
        if self._path == "stderr":
            return os.dup(2)
        return os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)

    def _open_pipe(self) -> int:
        """Its reader makes it anew: a file in its place would take the lines, and the name.

        Nor does this wait for a reader: none comes to a pipe that is replaced meanwhile.
        """
        file = os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_NONBLOCK | os.O_CLOEXEC)
        os.set_blocking(file, True)
        return file

    def _ends_within_line(self) -> bool:
        """As after a power cut: the next line is not to be lost with that one."""
        status = os.fstat(self._file)
        if self._path == "stderr" or not (stat.S_ISREG(status.st_mode) and status.st_size):
            return False
        with contextlib.suppress(OSError), Path(self._path).open("rb") as file:
            return os.pread(file.fileno(), 1, status.st_size - 1) != b"\n"
        return False

    def note(self, request: AuditedRequest) -> None:
        """Log a request soon, or count it as dropped."""
        if self._noted_bytes - self._taken_bytes <= WAITING_BYTES_MAX:
            self._submit(self._lines.line(request))
        else:
            self._refused += 1

    def _submit(self, lines: str) -> None:
        data = lines.encode("utf-8", "backslashreplace")
        self._noted_bytes += len(data)
        if len(data) > BYTES_TOGETHER:  # a file may be full after any of them
            self._waiting.extend(data.splitlines(keepends=True))
        else:
            self._waiting.append(data)
        if not self._is_awake:
            self._is_awake = True
            self._has_work.set()

    def _count_unwritten(self) -> int:
        """How many requests no file tells of, because the disk takes nothing; from any thread."""
        if not self._has_failed and time.monotonic() < self._hung_at_s:
            return 0
        waiting = (self._unwritten, *self._waiting.copy())
        return sum(data.count(b"\n") for data in waiting) + self._refused - self._reported

    def reopen(self) -> None:
        """The file was moved away, as logrotate does: go on in a new one."""
        self._is_moved = True
        self._has_work.set()

    def stop(self) -> None:
        """Write what waits, unless the disk keeps it."""
        self._is_stopping.set()
        self._has_work.set()
        self.join(STOP_TIMEOUT_S)

    def run(self) -> None:
        """Write until stopped."""
        while True:
            self._has_work.wait(self._sync_at_s - time.monotonic() if self._unsynced else None)
            is_over = self._is_stopping.wait(GATHER_S)
            self._has_work.clear()
            self._is_awake = False  # what comes from now on sets the event again
            self._hung_at_s = time.monotonic() + HUNG_S
            if self._is_moved:
                self._is_moved = False
                self._reopen()
            if not self._write_all():
                self._has_work.set()  # try again after a while
            if is_over or time.monotonic() >= self._sync_at_s:
                self._sync()
            self._hung_at_s = math.inf
            if is_over:
                return

    def _sync(self) -> None:
        """Make the lines durable. Where that fails they count as dropped: see ``disk_answers``."""
        count, self._unsynced, self._sync_at_s = self._unsynced, 0, math.inf
        if not count:
            return
        try:
            os.fsync(self._file)
        except OSError as error:
            if error.errno != errno.EINVAL:  # else this file system has no syncs
                self._note_failure(error)
                self._reported -= count
        if not self._is_name_synced:
            self._is_name_synced = True
            with contextlib.suppress(OSError):  # it may not be allowed to read the directory
                sync_directory(Path(os.path.realpath(self._path)).parent)

    def _note_failure(self, error: OSError) -> None:
        if not self._has_failed:
            _LOG.error("cannot write the audit log, requests wait for it: %s", error)
        self._has_failed = True

    def _reopen(self) -> None:
        try:
            self._change_file()
        except OSError as error:
            _LOG.error("cannot reopen the audit log, it goes on in the old file: %s", error)

    def _change_file(self) -> None:
        file = self._open_pipe() if self._is_pipe else self._open()
        self._sync()
        with contextlib.suppress(OSError):  # it is closed even so, and its number is free
            os.close(self._file)
        self._file, self._is_name_synced = file, False

    def _move_full(self, size: int) -> None:
        """Go on in a new file once this one is full. What fails is tried again after the next lines."""
        if not 0 < self._size_max <= size:
            return
        try:
            self._set_aside(Path(os.path.realpath(self._path)))  # a link stays
            self._change_file()
        except OSError as error:
            if not self._is_overfull:
                _LOG.error("cannot limit the size of the audit log for now: %s", error)
            self._is_overfull = True
        else:
            self._is_overfull = False

    def _set_aside(self, path: Path) -> None:
        """Rename the file, unless it was moved or deleted before; and delete the oldest."""
        if not (path.exists() and os.path.samestat(path.stat(), os.fstat(self._file))):
            return
        former = sorted(path.parent.glob(f"{glob.escape(path.name)}-????????T??????Z-???"))
        last = former[-1].name.removeprefix(f"{path.name}-") if former else ""
        former.append(path.with_name(f"{path.name}-{next_place(last, time.time())}"))
        path.rename(former[-1])
        for one in former[: -self._former_max]:  # none for 0
            one.unlink(missing_ok=True)

    def _write_all(self) -> bool:
        """Write what waits; False when the disk does not take it now."""
        while self._unwritten or self._waiting or self._refused > self._reported:
            self._unwritten = self._unwritten or self._take_lines()
            if not self._append(self._unwritten):
                return False
            self._unwritten, self._hung_at_s = b"", time.monotonic() + HUNG_S
        return True

    def _take_lines(self) -> bytes:
        """The next lines; the first one says how many requests were dropped before them."""
        taken: list[bytes] = []
        refused = self._refused
        if refused > self._reported:
            taken.append(dropped_line(refused - self._reported, time.time()).encode())
            self._reported = refused
        size = 0
        while self._waiting and size < BYTES_TOGETHER:
            taken.append(self._waiting.popleft())
            size += len(taken[-1])
        self._taken_bytes += size
        return b"".join(taken)

    def _append(self, data: bytes) -> bool:
        """Append whole lines, or nothing. Where a part cannot be taken back, only the rest waits."""
        try:
            status, size, count = os.fstat(self._file), len(data), data.count(b"\n")
        except OSError as error:  # a network file system asks its server
            self._note_failure(error)
            return False
        try:
            may_be_read = self._path == "stderr" or (self._is_pipe and not self._has_failed)
            if not (status.st_nlink or may_be_read):  # deleted
                self._change_file()
                status = os.fstat(self._file)
            while data:
                data = data[os.write(self._file, data) :]
        except OSError as error:
            self._note_failure(error)
            try:
                os.ftruncate(self._file, status.st_size)
            except OSError:  # a pipe, a file that may only grow, or a disk that fails
                self._unwritten = data
            return False
        if self._has_failed:
            _LOG.info("the audit log is written again")
        self._has_failed = False
        if self.files is not None and stat.S_ISREG(status.st_mode):
            self._unsynced += count
            self._sync_at_s = min(self._sync_at_s, time.monotonic() + SYNC_S)
            self._move_full(status.st_size + size)
        return True
