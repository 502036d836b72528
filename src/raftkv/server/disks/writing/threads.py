"""The two threads that wait for disks, so that the loop never does.

``LogThread`` writes and syncs the log: whatever gathered while one sync ran is the next group.
``FlushThread`` owns LMDB's write transaction. Both are fed by a deque and woken by an eventfd;
both report through one eventfd that the loop watches. A failure in either ends the process: what
reached the disk is unknown then, and only a restart can tell.
"""

from __future__ import annotations

import os
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import field
from operator import itemgetter
from pathlib import Path
from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.errors import ApiError, Code, UnavailableError
from raftkv.api.admission import NORMAL, Mode
from raftkv.api.measures.counters import Histogram
from raftkv.backend import schema
from raftkv.backend.environment import Environment, RowWrite
from raftkv.backend.errors import NoSpaceError as BackendNoSpaceError
from raftkv.backend.errors import StorageError as BackendError
from raftkv.backend.key_index import IndexWriter, read_state
from raftkv.backend.schema import Table
from raftkv.backend.twin import Twin
from raftkv.log.errors import NoSpaceError
from raftkv.log.segment import sync_directory
from raftkv.log.wal import Wal
from raftkv.replica.effects import Persist
from raftkv.replica.state.machine import Machine
from raftkv.replica.state.standby_row import encode_standby_row
from raftkv.server.disks import limits
from raftkv.server.disks.writing.latest_syncs import LatestSyncs
from raftkv.server.process.pace import Pace
from raftkv.store.v2.tree import EventV2
from raftkv.values import Index
from raftkv.watch.history_v2 import encode_rows, list_unused

COPY_PAUSE_MIN_S: Final = 0.001
BACKLOG_BYTES: Final = 64 << 20
"""Memory of rows that wait. Above it the loop of a large store pauses; above twice as much, writes wait."""
ROW_OVERHEAD_BYTES: Final = 800
"""What a row that waits takes beside its own bytes."""
BEHIND_MAX_S: Final = 0.05
"""A leader must not be silent for longer."""
_NO_ROOM: Final = UnavailableError(
    Code.RESOURCE_EXHAUSTED, "etcdserver: no room for the copy that defragmentation makes"
)
INTERRUPTED: Final = UnavailableError(
    Code.UNAVAILABLE, "etcdserver: defragmentation was interrupted by a snapshot"
)


class _Worker(threading.Thread):
    """A thread with an inbox."""

    def __init__(self, name: str, notify_fd: int) -> None:
        super().__init__(name=name, daemon=True)
        self._wake_fd = os.eventfd(0)
        self._notify_fd = notify_fd
        self._is_stopping = False
        self.failure: Exception | None = None

    def wake(self) -> None:
        """There is work."""
        if self._wake_fd >= 0:  # once closed, its number may be a file's
            os.eventfd_write(self._wake_fd, 1)

    def stop(self) -> None:
        """Finish what is queued, then end."""
        self._is_stopping = True
        self.wake()
        self.join()

    def run(self) -> None:
        """Work until stopped or until the disk fails."""
        try:
            while True:
                os.read(self._wake_fd, 8)  # unlike os.eventfd_read, it survives a signal
                self.work()
                if self._is_stopping:
                    self.work()
                    return
        except Exception as error:  # noqa: BLE001 - handed to the loop, which ends the process
            self.failure = error
            os.eventfd_write(self._notify_fd, 1)

    def work(self) -> None:
        """Do everything that is queued."""
        raise NotImplementedError


@changeable
class _Trim:
    index: Index
    term: int
    needed_after: Index | None
    keep_bytes: int


INLINE_BYTES_MAX: Final = 8 << 10
"""Larger writes go to the thread: their batch mates gather meanwhile."""


class LogThread(_Worker):
    """Group commit: write all that is queued, sync once, report the last sequence.

    The only voter syncs a small write itself if the thread is idle and the disk is fast: for
    one client at a time the two hand-overs between threads cost more than the sync (ADR 10).
    """

    def __init__(
        self, wal: Wal, notify_fd: int, durations: Histogram, latest_s: deque[float]
    ) -> None:
        super().__init__("raftkv-log", notify_fd)
        self._wal = wal
        self._queue: deque[Persist | _Trim] = deque()
        self.persisted = 0
        """Sequence up to which everything is on disk."""
        self._durations = durations
        self._latest_s = latest_s
        self.is_out_of_space = False
        """Writes wait for space; ``wake`` lets them try again."""
        self.is_stalled = False
        """More than ``BACKLOG_BYTES`` wait for space: a follower should take no further entries."""
        self._is_kept_unwanted = False
        self._busy = threading.Lock()
        self._latest = LatestSyncs()
        self.is_halted = False
        """Once set, the thread touches no file again."""

    def write_inline(self, writes: Sequence[Persist]) -> bool:
        """Write and sync here and now, if that is cheap; whether it was done.

        Raises:
            StorageError: the disk refused; the process must end.
        """
        if self._queue or not self._latest.are_fast:
            return False
        if sum(len(entry.data) for write in writes for entry in write.entries) > INLINE_BYTES_MAX:
            return False
        if not self._busy.acquire(blocking=False):
            return False
        try:
            if self._queue:  # the thread has just put back what found no space
                return False
            self._write(writes)
        except NoSpaceError:
            return False  # the thread waits for space, the loop does not
        finally:
            self._busy.release()
        return True

    def _write(self, writes: Sequence[Persist]) -> None:
        began = time.monotonic()
        self._wal.write(writes)
        started = time.monotonic()
        # A frozen or throttled file system holds up the write, and the sync is fast afterwards.
        self._durations.note_peak(started - began)
        if any(write.must_sync for write in writes):
            self._wal.sync()
            elapsed = time.monotonic() - started
            self._durations.observe(elapsed)
            self._latest_s.append(elapsed)
            self._latest.note(elapsed)
        self.persisted = writes[-1].sequence

    def submit(self, writes: Sequence[Persist]) -> None:
        """Queue writes for ``work``. After their sync, ``MemberStore._on_disk`` tells the driver."""
        self._queue.extend(writes)
        self.wake()

    def trim(self, index: Index, term: int, needed_after: Index | None, keep_bytes: int) -> None:
        """Drop the log up to an index; see ``Wal.trim_to``."""
        self._queue.append(_Trim(index, term, needed_after, keep_bytes))
        self.wake()

    def drop_kept(self) -> None:
        """Give up what is kept for followers: the disk is full, or this member ends."""
        self._is_kept_unwanted = True
        self.wake()

    def work(self) -> None:
        """See ``_Worker.work``."""
        queue = self._queue
        with self._busy:
            if self._is_kept_unwanted and not self.is_halted:
                self._is_kept_unwanted = False
                self._wal.drop_kept()
            while queue and not self.is_halted:
                writes: list[Persist] = []
                trim: _Trim | None = None
                while queue:
                    item = queue.popleft()
                    if isinstance(item, _Trim):
                        trim = item
                        break
                    writes.append(item)
                try:
                    if writes:
                        self._write(writes)
                        os.eventfd_write(self._notify_fd, 1)
                        writes = []
                    if trim is not None:
                        self._wal.trim_to(
                            trim.index, trim.term, trim.needed_after, trim.keep_bytes
                        )
                except NoSpaceError:
                    queue.extendleft(reversed([*writes, *((trim,) if trim else ())]))
                    self.is_out_of_space = True
                    self.is_stalled = self._count_waiting_bytes() > BACKLOG_BYTES
                    return
            self.is_out_of_space = self.is_stalled = False

    def _count_waiting_bytes(self) -> int:
        waiting = tuple(self._queue)  # the loop adds to it meanwhile
        writes = (item for item in waiting if not isinstance(item, _Trim))
        return sum(len(one.data) + ROW_OVERHEAD_BYTES for write in writes for one in write.entries)


@changeable
class FlushBatch:
    """Rows for the backend; with ``done`` it ends a transaction."""

    rows: list[tuple[bytes, bytes]] = field(default_factory=list)
    """New revisions, ascending."""
    is_anew: bool = False
    """Whether all revisions of before go first."""
    others: list[RowWrite] = field(default_factory=list)
    deleted: Sequence[int] = ()
    """Row ids that go, after the rows above, among which they may be. Numbers, because a batch
    lives until the commit: thousands of tuples would wake Python's collector of cycles.
    """
    events: Sequence[EventV2] = ()
    """Of v2; their rows are made by the thread, because it takes milliseconds."""
    indexed: tuple[int, int, int] = (0, 0, 0)
    """At the end of a transaction: what ``IndexWriter.state_row`` notes."""
    is_indexed: bool = False
    """Whether all rows of the transaction, and of before, stand in the backend's index."""
    submitted_bytes: int = 0
    """Of all batches that the thread has got, up to this one."""
    done: Callable[[], None] | None = None
    """Called on the loop once the transaction is durable."""

    def count_bytes(self) -> int:
        """About how much memory it keeps in use."""
        sizes = list(map(len, map(itemgetter(1), self.rows)))
        sizes += [len(row or b"") for _, _, row in self.others]
        sizes += [len(event.node.value or "") for event in self.events]
        return sum(sizes) + len(sizes) * ROW_OVERHEAD_BYTES


class FlushThread(_Worker):
    """The one writer of the backend, and of its copy while it is defragmented."""

    def __init__(
        self,
        environment: Environment,
        notify_fd: int,
        durations: Histogram,
        renamed: Callable[[], None] | None = None,
    ) -> None:
        """Not started. With ``renamed`` the store has just got its name: the thread makes that
        durable before anything else, then has this called on the loop.
        """
        super().__init__("raftkv-flush", notify_fd)
        self._renamed = renamed
        self._environment = environment
        self._queue: deque[FlushBatch] = deque()
        self._durations = durations
        self._uncommitted: list[FlushBatch] = []
        """Written, to be written again if the transaction does not end well."""
        self.is_out_of_space = False
        """Rows wait for space; ``wake`` lets them try again."""
        self.finished: deque[Callable[[], None]] = deque()
        self._copy_to: tuple[Path, Pace, Callable[[bool], None]] | None = None
        self._twin: Twin | None = None
        self._is_twin_unwanted = False
        self.twin_error: ApiError = _NO_ROOM
        """Why the last copy was lost."""
        self._submitted_bytes = self._begun_bytes = self._committed_bytes = 0
        """The loop writes the first, this thread the others."""
        self._has_caught_up = threading.Event()
        self._index = self._find_index()
        self._is_index_wanted = False
        self._is_index_given_up = False
        """Whether there was no room for it; what there is of it goes with the next commit."""

    def _find_index(self) -> IndexWriter | None:
        """The writer of the committed index; None without one."""
        view = self._environment.view()
        state = read_state(view)
        view.close()
        return IndexWriter(self._environment, state) if state is not None else None

    @property
    def has_index(self) -> bool:
        """Whether there is an index, complete or not."""
        return self._index is not None or self._is_index_wanted or self._is_index_given_up

    @property
    def is_indexing(self) -> bool:
        """Whether an index is being made, which commits have to keep."""
        return self._index is not None and not self._index.is_complete

    def build_index(self) -> None:
        """Begin an index of all rows; ``FlushBatch.is_indexed`` tells when it is complete."""
        self._is_index_wanted = True
        self.wake()

    def copy_to(self, directory: Path, pace: Pace, done: Callable[[bool], None]) -> None:
        """Begin a copy without free pages; ``done`` is called on the loop with whether it is
        complete.
        """
        self._copy_to = (directory, pace, done)
        self.wake()

    def abandon_twin(self) -> None:
        """Give up a copy that is under way."""
        self._is_twin_unwanted = True
        self.wake()

    def close(self) -> None:
        """Close the complete copy, and what wakes this thread; only after ``stop``."""
        if self._twin is not None:
            self._twin.close()
        os.close(self._wake_fd)
        self._wake_fd = -1

    @property
    def backlog(self) -> int:
        """Batches that are not begun."""
        return len(self._queue)

    def submit(self, batch: FlushBatch) -> None:
        """Queue rows for ``work``, which writes them on the thread."""
        self._submitted_bytes += batch.count_bytes()
        batch.submitted_bytes = self._submitted_bytes
        self._queue.append(batch)
        self.wake()

    @property
    def _excess(self) -> float:
        """By how much the rows that wait exceed ``BACKLOG_BYTES``, as a share of it."""
        return (self._submitted_bytes - self._begun_bytes) / BACKLOG_BYTES - 1

    def find_stall(self, entries_bytes: int) -> Mode:
        """Whether too much waits for this thread; for space, the entries of the rows count too."""
        if not self.is_out_of_space:
            return Mode.BACKLOG if self._excess > 1 else NORMAL
        rows_bytes = self._submitted_bytes - self._committed_bytes
        return Mode.STALLED if max(rows_bytes, entries_bytes) > BACKLOG_BYTES else NORMAL

    def let_catch_up(self) -> None:
        """Leave the interpreter to this thread for a moment, if too many rows of a large store wait.

        LMDB gives it up at every row, and a busy loop hands it back only after a whole turn.
        """
        excess = self._excess
        if self._index is not None and excess > 0 and not self.is_out_of_space:
            self._has_caught_up.clear()
            self._has_caught_up.wait(BEHIND_MAX_S * min(excess, 1))

    def work(self) -> None:
        """See ``_Worker.work``."""
        if self._renamed is not None:
            sync_directory(self._environment.directory.parent)
            self._report(self._renamed)
            self._renamed = None
        while self._queue or self._has_to_index() or self._has_to_copy():
            try:
                if self._queue:
                    batch = self._queue.popleft()
                    self._uncommitted.append(batch)
                    self._begun_bytes = batch.submitted_bytes
                    if self._excess <= 0:
                        self._has_caught_up.set()
                    self._write(batch)
                elif self._has_to_index():
                    self._build_index()
                else:
                    self._copy()
            except BackendNoSpaceError:
                self._lose_twin()  # what it followed will be written again
                self._index = self._find_index()
                if self.is_indexing:  # rows come first
                    self._index, self._is_index_given_up = None, True
                self._queue.extendleft(reversed(self._uncommitted))
                self._uncommitted.clear()
                self.is_out_of_space = True
                return
        self.is_out_of_space = False

    def _has_to_index(self) -> bool:
        return not self._is_stopping and (self._is_index_wanted or self.is_indexing)

    def _build_index(self) -> None:
        """One slice, then the processor is somebody else's for a moment."""
        if self._index is None:
            self._clear_index()
            self._index, self._is_index_wanted = IndexWriter(self._environment), False
        entries = self._index.build(limits.INDEX_SLICE_ROWS)
        if self._twin is not None:
            self._follow(self._twin, [], entries, commit=False)
        time.sleep(COPY_PAUSE_MIN_S)

    def _clear_index(self) -> None:
        """Delete what a full disk left of an index; a copy that is under way may have it, too."""
        if self._environment.count_written(Table.INDEX):
            self._lose_twin()
            self._environment.clear(Table.INDEX)

    def _write(self, batch: FlushBatch) -> None:
        if batch.is_anew:
            self._lose_twin(INTERRUPTED)
            self._environment.clear(Table.ROWS)
            self._environment.clear(Table.INDEX)
            self._index = None
        if self._is_index_given_up:
            self._clear_index()
        rows = batch.rows
        slices = [
            rows[start : start + limits.FLUSH_SLICE_ROWS]
            for start in range(0, len(rows), limits.FLUSH_SLICE_ROWS)
        ]
        for slice_rows in slices:
            self._environment.append_rows(Table.ROWS, slice_rows)
        others = [*batch.others, *_event_rows(batch.events)]
        indexed: list[RowWrite] = []
        if self._index is not None:
            indexed = self._index.add(rows)
            if not self._is_stopping:
                indexed += self._index.build(len(rows) * limits.INDEXED_PER_WRITTEN)
            others += self._index.remove(batch.deleted)
        others += [(Table.ROWS, row_id.to_bytes(8, "big"), None) for row_id in batch.deleted]
        if others:
            self._environment.write_rows(others)
        batch.is_indexed = self._index is not None and self._index.is_complete
        if self._index is not None and batch.done is not None:
            state = self._index.state_row(*batch.indexed)
            self._environment.write_rows([state])
            others.append(state)
        if batch.done is not None:
            if self._environment.anchor.is_overwritten():  # a commit would damage that copy
                raise BackendError(f"{self._environment.directory} was overwritten")
            started = time.monotonic()
            self._environment.commit()
            self._durations.observe(time.monotonic() - started)
            self._uncommitted.clear()
            self._committed_bytes = batch.submitted_bytes
        if self._twin is not None:
            self._follow(self._twin, slices, [*indexed, *others], commit=batch.done is not None)
        if batch.done is not None:
            self._report(batch.done)

    def _follow(
        self,
        twin: Twin,
        slices: list[list[tuple[bytes, bytes]]],
        others: list[RowWrite],
        *,
        commit: bool,
    ) -> None:
        """The copy takes what the original has taken; a disk without room for both loses the copy only."""
        try:
            for slice_rows in slices:
                twin.follow_rows(slice_rows)
            if others:
                twin.follow(others)
            twin.keep_up()
            if commit and twin.is_complete:
                twin.commit()
        except BackendNoSpaceError:
            self._lose_twin()

    def _report(self, done: Callable[[], None]) -> None:
        self.finished.append(done)
        os.eventfd_write(self._notify_fd, 1)

    def _has_to_copy(self) -> bool:
        if self._is_twin_unwanted:
            self._lose_twin()
        return self._copy_to is not None and not self.has_complete_twin

    @property
    def has_complete_twin(self) -> bool:
        """Whether there is a copy that has every row."""
        return self._twin is not None and self._twin.is_complete

    def _lose_twin(self, error: ApiError = _NO_ROOM) -> None:
        """Give up the copy; who asked for it hears of it."""
        copy_to, self._copy_to = self._copy_to, None
        twin, self._twin = self._twin, None
        if twin is not None:
            twin.abandon()
        if copy_to is not None:
            self.twin_error = error
            self._report(lambda: copy_to[2](False))

    def _copy(self) -> None:
        """One slice, then the processor and the disk are somebody else's for a moment."""
        assert self._copy_to is not None
        directory, pace, done = self._copy_to
        began = time.monotonic()
        try:
            if self._twin is None:
                self._twin = Twin(self._environment, directory)
            size = self._twin.copy_slice()
        except BackendNoSpaceError:
            self._lose_twin()
            return
        except BackendError as error:
            if self._twin is not None:
                raise
            # No address space or no permission for a second store: the first is unharmed.
            self._lose_twin(ApiError(Code.UNAVAILABLE, f"raftkv: cannot defragment: {error}"))
            return
        if self._twin.is_complete:
            self._report(lambda: done(True))
        until = began + size / pace.read_bytes_per_s(began)
        least_s = COPY_PAUSE_MIN_S if pace.is_busy(began) else 0
        time.sleep(max(least_s, until - time.monotonic()))


def meta_rows(applied: int, term: int, state: bytes, machine: Machine) -> list[RowWrite]:
    """The ``meta`` rows that belong to one applied index."""
    number = schema.encode_number
    kv = machine.state.kv
    standby = encode_standby_row(machine.state.standby)
    return [
        *([(Table.META, schema.META_STANDBY, standby)] if standby else ()),
        (Table.META, schema.META_APPLIED_INDEX, number(applied)),
        (Table.META, schema.META_APPLIED_TERM, number(term)),
        (Table.META, schema.META_REPLICA_STATE, state),
        (Table.META, schema.META_REVISION, number(kv.revision)),
        (Table.META, schema.META_COMPACT_REVISION, number(kv.compact_revision)),
        (Table.META, schema.META_V2_INDEX, number(machine.state.tree.index)),
        (Table.META, schema.META_CHAIN, number(machine.chain) + number(machine.chain_origin)),
    ]


def _event_rows(events: Sequence[EventV2]) -> list[RowWrite]:
    """The latest v2 events, so that clients may ask for them after a restart."""
    rows: dict[int, bytes | None] = dict(encode_rows(events))
    rows.update(dict.fromkeys(list_unused(rows)))
    return [
        (Table.META, schema.META_V2_EVENTS + place.to_bytes(4, "big"), row)
        for place, row in rows.items()
    ]
