"""A member's state with its files: the real flushing and its real thread's work, one step at a time."""

from __future__ import annotations

import heapq
import os
import shutil
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import lmdb

from raftkv.api.measures.counters import Histogram, Metrics
from raftkv.api.services import new_method_counters
from raftkv.backend.environment import Environment
from raftkv.backend.errors import NoSpaceError
from raftkv.backend.index_building import prepare_index
from raftkv.backend.twin import Twin
from raftkv.replica.state.machine import Machine
from raftkv.server.disks.directory.data_dir import StoreView, load_machine
from raftkv.server.disks.writing import store_files
from raftkv.server.disks.writing.flushing import Flushing
from raftkv.server.disks.writing.store_files import StoreFiles
from raftkv.server.disks.writing.threads import FlushBatch, FlushThread
from raftkv.values import Index, Term

Entry = tuple[Index, Term, list[bytes]]


@dataclass(order=True)
class Timer:
    due_s: float
    number: int
    callback: Callable[[], None] = field(compare=False)
    is_cancelled: bool = field(default=False, compare=False)

    def cancel(self) -> None:
        self.is_cancelled = True


class SteppedLoop:
    """As much of an event loop as timers need; time passes when it is told to."""

    def __init__(self) -> None:
        self._now_s = 0.0
        self._timers: list[Timer] = []
        self._numbers = count()

    def time(self) -> float:
        return self._now_s

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> Timer:
        return self.call_at(self._now_s + delay_s, callback)

    def call_at(self, due_s: float, callback: Callable[[], None]) -> Timer:
        timer = Timer(due_s, next(self._numbers), callback)
        heapq.heappush(self._timers, timer)
        return timer

    def advance(self, seconds: float) -> None:
        until_s = self._now_s + seconds
        while self._timers and self._timers[0].due_s <= until_s:
            timer = heapq.heappop(self._timers)
            self._now_s = timer.due_s
            if not timer.is_cancelled:
                timer.callback()
        self._now_s = until_s


def _stepped() -> AbstractContextManager[object]:
    """What replaces the files finds no thread and no loop of its own."""
    return patch.multiple(
        store_files, FlushThread=SteppedThread, end_in_background=lambda end: end()
    )


def _refuse(_: Twin) -> None:
    raise NoSpaceError


def _lose_all(environment: Environment) -> None:
    """As a commit on a full disk does: the whole transaction is gone."""
    environment._give_up("commit", lmdb.Error("no space"))
    raise NoSpaceError


class SteppedThread(FlushThread):
    """Works when it is told to, and copies no more slices at once than it may.

    Of an index it makes one slice each time, so that rows are written and kills come meanwhile.
    """

    copies_left = 0
    has_indexed = False
    is_disk_full = False
    is_copy_refused = False
    """Whether there is room for the original, but not for the last rows of its copy."""
    batches_left = 0
    """So many of the latest batches are not begun."""

    def start(self) -> None:
        pass

    def stop(self) -> None:
        self.batches_left = 0
        self.work()

    def work(self) -> None:
        self.has_indexed = False
        begun_count = max(len(self._queue) - self.batches_left, 0)
        later = list(self._queue)[begun_count:]
        for _ in later:
            self._queue.pop()
        super().work()
        self._queue.extend(later)

    def _has_to_index(self) -> bool:
        return super()._has_to_index() and not self.has_indexed

    def _build_index(self) -> None:
        self.has_indexed = True
        super()._build_index()

    def _has_to_copy(self) -> bool:
        return super()._has_to_copy() and self.copies_left > 0

    def _copy(self) -> None:
        self.copies_left -= 1
        super()._copy()

    def _write(self, batch: FlushBatch) -> None:
        """A full disk may take rows, and refuse the commit."""
        if self.is_disk_full and batch.done is None:
            _lose_all(self._environment)
        commit = _lose_all if self.is_disk_full else Environment.commit
        copied = _refuse if self.is_copy_refused else Twin.commit
        with patch.object(Environment, "commit", commit), patch.object(Twin, "commit", copied):
            super()._write(batch)


def fail(error: Exception) -> None:
    raise error


class StoredMember:
    """Applies entries and keeps them, as far as a member does without Raft."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        directory.mkdir(exist_ok=True)
        self.open()

    def open(self) -> None:
        """Start from the files."""
        self._notify_fd = os.eventfd(0, os.EFD_NONBLOCK)
        environment = Environment(self.directory / "store")
        prepare_index(environment)
        view = StoreView(environment.view())
        self.machine, self.applied, self.term, _ = load_machine(view)
        self.machine.level = 3
        self.loop = SteppedLoop()
        with _stepped():
            self.files = StoreFiles(environment, view, self._notify_fd, Histogram())
        replica: Any = SimpleNamespace(applied_index=self.applied, applied_term=self.term)
        replica.encode_state = lambda: b""
        self.replica = replica
        loop: Any = self.loop
        self.flushing = Flushing(
            loop,
            self.files,
            replica,
            self.machine,
            Metrics(methods=new_method_counters()),
            self.applied,
            lambda _: None,
            fail,
        )
        self.flushing.start()

    def close(self) -> None:
        """As after a kill: what was not committed is gone."""
        self.files.thread.close()
        self.files.view.view.close()
        self.files._environment.close()
        for drop in self.files._obsolete:  # former files may have a write of this thread open
            drop()
        os.close(self._notify_fd)

    def restart(self, log: list[Entry]) -> None:
        """Kill it, start it, and apply again what the files lack."""
        self.close()
        self.open()
        for entry in log[self.applied :]:
            self.apply(entry, is_answered=False)

    def apply(self, entry: Entry, *, is_answered: bool = True) -> list[object]:
        results = self.machine.apply(*entry, is_answered)
        self.applied, self.term, _ = entry
        self.replica.applied_index, self.replica.applied_term = self.applied, self.term
        return list(results)

    def run(self, seconds: float, *, batches_left: int = 0, is_report_late: bool = False) -> None:
        """Let timers and the writing thread work; see ``write``."""
        self.loop.advance(seconds)
        self.write(batches_left=batches_left, is_report_late=is_report_late)

    @property
    def thread(self) -> SteppedThread:
        thread = self.files.thread
        assert isinstance(thread, SteppedThread)
        return thread

    def write(
        self, copies: int = 0, *, batches_left: int = 0, is_report_late: bool = False
    ) -> None:
        """Let the writing thread work.

        Args:
            copies: slices of a defragmentation's copy that may be made as well.
            batches_left: so many of the latest batches wait for the next time.
            is_report_late: the last commit has ended, but the loop has not heard of it.
        """
        thread = self.thread
        thread.copies_left, thread.batches_left = copies, batches_left
        thread.work()
        with _stepped():
            while len(thread.finished) > is_report_late:
                thread.finished.popleft()()

    def install(self, directory: Path) -> None:
        """Go on with another member's store, as the driver does."""
        with _stepped():
            self.files.replace(directory)
        installed, self.applied, self.term, _ = load_machine(self.files.view)
        self.flushing.begin_anew(self.applied)
        self.machine.replace(installed)
        self.replica.applied_index, self.replica.applied_term = self.applied, self.term

    def copy_files(self, target: Path) -> Path:
        """What a copy of all that is applied now would hold: the store, with everything in it."""
        self.thread.is_disk_full = False
        self.write()
        while not self.files.takes_rows:  # a copy is taking over
            self.write()
        self.flushing.flush(commit=True)
        self.write()
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(self.directory / "store", target)
        return target


def load_files(store: Path) -> tuple[Machine, Index]:
    """The state that a copied store has; its files stay open."""
    machine, applied, _, _ = load_machine(StoreView(Environment(store).view()))
    machine.level = 3
    return machine, applied
