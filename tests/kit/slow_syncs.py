"""Runs a program with delayed syncs: ``slow_syncs.py FILE PROGRAM [ARGUMENT...]``.

While FILE holds ``DELAY PERIOD``, in seconds, the disk stalls for DELAY in each PERIOD. With a period of
0, every sync takes DELAY longer. Without FILE, all syncs go on at once. A seccomp filter does that for
any program, and slows no other system call; see seccomp_unotify(2). Needs Linux 5.5.
"""

import ctypes
import fcntl
import math
import os
import platform
import select
import struct
import sys
import time
from contextlib import suppress
from pathlib import Path

CALLS = {"x86_64": (317, 74, 75), "aarch64": (277, 82, 83)}
"""The numbers of seccomp, fsync and fdatasync."""
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
ALLOW, NOTIFY = 0x7FFF0000, 0x7FC00000
NO_NEW_PRIVILEGES, SET_FILTER, NEW_LISTENER, CONTINUE = 38, 1, 8, 1
RECEIVE, SEND, NOTICE_BYTES = 0xC0502100, 0xC0182101, 80
POLL_S = 0.05


def hold_syncs() -> int:
    """Return a descriptor on which this process's syncs wait for an answer."""
    seccomp, fsync, fdatasync = CALLS[platform.machine()]
    steps = (
        (LOAD, 0, 0, 0),
        (JUMP_IF_EQUAL, 2, 0, fsync),
        (JUMP_IF_EQUAL, 1, 0, fdatasync),
        (RETURN, 0, 0, ALLOW),
        (RETURN, 0, 0, NOTIFY),
    )
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(NO_NEW_PRIVILEGES, 1, 0, 0, 0)
    listener: int = libc.syscall(seccomp, SET_FILTER, NEW_LISTENER, program)
    if listener < 0:
        sys.exit(f"cannot delay syncs: {os.strerror(ctypes.get_errno())}")
    return listener


def read_delay_s(file: Path) -> float | None:
    """Return None while the disk is well."""
    with suppress(FileNotFoundError, ValueError):
        delay_s, period_s = map(float, file.read_text().split())
        return delay_s - (time.monotonic() % period_s if period_s else 0)
    return None


def answer_syncs(listener: int, file: Path, parent: int) -> None:
    """Let each sync go on after its delay, until the program ends."""
    held: dict[bytes, float] = {}
    while os.getppid() == parent:
        wait_s = min([POLL_S, *(due_s - time.monotonic() for due_s in held.values())])
        is_called = select.select([listener], [], [], max(wait_s, 0))[0]
        delay_s = read_delay_s(file)
        if is_called:
            with suppress(FileNotFoundError):  # a signal has interrupted that sync
                notice = fcntl.ioctl(listener, RECEIVE, bytes(NOTICE_BYTES))
                held[notice] = time.monotonic() + (delay_s or 0)
        for notice, due_s in list(held.items()):
            if delay_s is None or due_s <= time.monotonic():
                del held[notice]
                with suppress(FileNotFoundError):
                    fcntl.ioctl(listener, SEND, struct.pack("8sqiI", notice, 0, 0, CONTINUE))


class Disk:
    """The disk of a member that has not started yet."""

    def __init__(self, member) -> None:
        self._file = member.log.with_suffix(".delay")
        member.arguments[:0] = sys.executable, "-IS", __file__, str(self._file)

    def slow_down(self, delay_s: float, period_s: float = 0) -> None:
        staged = self._file.with_suffix(".staged")
        staged.write_text(f"{delay_s} {period_s}")
        staged.replace(self._file)

    def hang(self) -> None:
        self.slow_down(math.inf)

    def heal(self) -> None:
        self._file.unlink(missing_ok=True)


def main() -> None:
    listener, parent = hold_syncs(), os.getpid()
    if os.fork():
        os.execv(sys.argv[2], sys.argv[2:])
    answer_syncs(listener, Path(sys.argv[1]), parent)


if __name__ == "__main__":
    main()
