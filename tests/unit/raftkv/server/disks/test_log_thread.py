"""The loop and the log's thread write in one order, wherever the interpreter changes between them."""

from __future__ import annotations

import errno
import os
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from raftkv.api.measures.counters import Metrics
from raftkv.api.services import new_method_counters
from raftkv.log.wal import Metadata, Wal, read_log
from raftkv.replica.effects import Persist
from raftkv.server.disks.writing.threads import LogThread
from raftkv.values import Entry, EntryKind, HardState, Index, MemberId, Term

SEGMENT_BYTES = 4096
WAIT_S = 60
LINES = 16
"""More than the loop runs before it writes or declines."""


def entry(index: int, size_bytes: int) -> Entry:
    return Entry(Term(1), Index(index), EntryKind.COMMANDS, bytes(size_bytes))


LARGE = Persist(1, None, [entry(1, 2 * SEGMENT_BYTES)], None, must_sync=True)
SMALL = {
    "entry": Persist(2, None, [entry(2, 10)], None, must_sync=True),
    "commit": Persist(2, HardState(Term(1), MemberId(0), Index(1)), [], None, must_sync=False),
}


@contextmanager
def interrupted(line_number: int, interrupt: Callable[[], None]) -> Iterator[None]:
    """Call ``interrupt`` before the line with this number, counted as this thread runs them."""
    left = line_number

    def trace(_: FrameType, event: str, __: object) -> Any:
        nonlocal left
        if event == "line":
            if not left:
                interrupt()
            left -= 1
        return trace

    former = sys.gettrace()
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(former)


@pytest.mark.parametrize("line_number", range(LINES))
@pytest.mark.parametrize("kind", SMALL)
def test_no_small_write_overtakes_one_that_waits_for_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, line_number: int
) -> None:
    """It would leave a gap in the log, or report the other one as durable."""
    has_asked, may_answer = threading.Event(), threading.Event()

    def refuse(*_: int) -> None:
        has_asked.set()
        may_answer.wait(WAIT_S)
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def let_it_fail() -> None:
        may_answer.set()
        writer.join()

    metrics, notify_fd = Metrics(new_method_counters()), os.eventfd(0)
    with closing(Wal.create(tmp_path / "wal", Metadata(7, 3), segment_bytes=SEGMENT_BYTES)) as wal:
        log = LogThread(wal, notify_fd, metrics.log_sync, deque())
        writer = threading.Thread(target=log.work)
        with monkeypatch.context() as patches:
            patches.setattr(os, "posix_fallocate", refuse)
            log.submit([LARGE])
            writer.start()
            assert has_asked.wait(WAIT_S)
            with interrupted(line_number, let_it_fail):
                is_written = log.write_inline([SMALL[kind]])
            let_it_fail()
        assert (is_written, log.persisted) == (False, 0)
        log.submit([SMALL[kind]])
        log.work()
    os.close(notify_fd)
    assert log.persisted == 2
    assert len(read_log(tmp_path / "wal")[0].entries) == 1 + len(SMALL[kind].entries)


def test_a_write_that_hangs_counts_for_the_samples(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A file system that is frozen for a backup holds up the write, and not the sync."""
    write, now_s = os.write, 0.0

    def write_late(descriptor: int, data: bytes) -> int:
        nonlocal now_s
        now_s = 8.0
        return write(descriptor, data)

    metrics = Metrics(new_method_counters())
    with closing(Wal.create(tmp_path / "wal", Metadata(7, 3))) as wal, monkeypatch.context() as on:
        log = LogThread(wal, -1, metrics.log_sync, deque())
        on.setattr(os, "write", write_late)
        on.setattr(time, "monotonic", lambda: now_s)
        assert log.write_inline([Persist(1, None, [entry(1, 10)], None, must_sync=True)])
    assert (metrics.log_sync.peak, metrics.log_sync.total) == (8, 0)
