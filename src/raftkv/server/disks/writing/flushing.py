"""From the state in memory to the store's files: flushes, commits, and who waits for them.

Rows go to the flush thread in slices; every ``COMMIT_EVERY_S`` a transaction ends, together with
the applied index that it belongs to. What must be read from the files as one state (a snapshot, a
checksum) waits for a commit.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.errors import ApiError
from raftkv.api.measures.counters import Metrics
from raftkv.backend import limits as backend_limits
from raftkv.backend.environment import RowWrite
from raftkv.backend.schema import NUMBER, Table
from raftkv.replica.state.machine import Machine
from raftkv.replica.views import ReplicaViews
from raftkv.server.disks import limits
from raftkv.server.disks.writing.store_files import StoreFiles
from raftkv.server.disks.writing.threads import FlushBatch, meta_rows
from raftkv.server.process.pace import Forgetting, Pace
from raftkv.store import limits as store_limits
from raftkv.store.memory_index import MemoryIndex
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.upkeep.garbage_rows import GarbageRows
from raftkv.values import Index

FLUSH_EVERY_S: Final = 0.01
"""How often it is looked whether there is enough to do."""
IDLE_EVERY_S: Final = 0.1
"""The same while writes are too few to fill a slice in this time: each wake-up costs as much as a read."""
COMMIT_EVERY_S: Final = 0.3
"""The transaction ends this often; what is not in it is replayed from the log after a crash."""
COMMIT_V2_EVERY_S: Final = 1.0
"""The same while only v2 is written: each commit saves its latest thousand events."""
BUSY_BATCHES_PER_S: Final = 10
"""A defragmentation or a compaction has time as soon as anybody writes at all."""
COPY_BUSY_BYTES_PER_S: Final = 16 << 20
"""Its copy is written by a leader that serves clients; at twice the rate their p99 doubles."""
RELEASED_PER_WRITTEN: Final = 4
"""Committed rows leave memory so much faster than new ones come: forgetting waits for them."""


@changeable
class _Commit:
    """A transaction that the thread has not ended yet."""

    kv: KeyValueStore
    """Whose rows it has: a standby's store may have begun anew meanwhile."""
    row_ids: list[int]
    applied: Index
    waiting: list[Callable[[], None]]
    batch: FlushBatch
    has_deletions: bool


class Flushing:
    """What goes to the store's files, and when."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        files: StoreFiles,
        replica: ReplicaViews,
        machine: Machine,
        metrics: Metrics,
        committed: Index,
        synced: Callable[[Index], None],
        failed: Callable[[Exception], None],
    ) -> None:
        """Begin with what the files hold.

        Args:
            loop: runs the timer.
            files: what is written to.
            replica: says what is applied.
            machine: the state in memory.
            metrics: what was written is counted there.
            committed: the applied index that the files have.
            synced: called whenever they have a later one.
            failed: ends the process. Rows that a flush took and did not hand over are missing in
                every later one: only the log still has them.
        """
        self._loop = loop
        self._files = files
        self._replica = replica
        self._machine = machine
        self._metrics = metrics
        self._synced = synced
        self._failed = failed
        self._is_stopping = False
        self._commits: deque[_Commit] = deque()
        self._uncommitted_rows: list[int] = []
        self._is_open = False
        """Whether the thread has something that no commit has followed yet, such as deletions."""
        self._has_deletions = False
        """Whether compacted rows are among that."""
        self._garbage = GarbageRows()
        self._forgotten = 0
        """Up to this revision, what may be forgotten is deleted."""
        self._former: MemoryIndex | None = None
        """The replaced index, while it is being freed."""
        self._written_count = 0
        """Rows, when the timer last looked."""
        self._flushed_bytes = 0
        """Of rows, since then."""
        self._forgetting = Forgetting()
        self._forget_pace = self._new_pace()
        self._committed_index = committed
        self.durable_index = committed
        """Of the last commit that has ended."""
        self._last_commit_s = 0.0
        self._next_look: asyncio.TimerHandle | None = None
        self._is_idle = False
        """Whether there was little to do at the last look."""
        self._when_forgotten: deque[tuple[int, Callable[[], None]]] = deque()
        """With the compacted revision of when they asked."""
        self._when_committed: list[Callable[[], None]] = []

    def start(self) -> None:
        """Start the timer."""
        self._timer()

    def stop(self) -> None:
        """Hand over everything that is in memory, for the last time."""
        if not self._is_stopping:
            self.halt()
            self.flush(commit=True)

    def halt(self) -> None:
        """Hand over nothing more."""
        self._is_stopping = True

    def _timer(self) -> None:
        if self._is_stopping:
            return
        try:
            self._look()
        except Exception as error:  # noqa: BLE001 - whatever it is, nothing may be committed now
            self._is_stopping = True
            self._failed(error)
            return
        wait_s = IDLE_EVERY_S if self._is_idle else FLUSH_EVERY_S
        self._next_look = self._loop.call_later(wait_s, self._timer)

    def _look(self) -> None:
        """Flush if there is enough to do."""
        machine = self._machine
        if self._former is not None and self._former.free(limits.KEYS_FREED):
            self._former = None
        is_clean = not (self._garbage or machine.state.kv.compactor.has_garbage)
        written = self._note_written(has_garbage=not is_clean)
        holds_more = machine.state.kv.evict_flushed(RELEASED_PER_WRITTEN * written)
        now = self._loop.time()
        wait_s = COMMIT_V2_EVERY_S if self._has_only_v2 else COMMIT_EVERY_S
        commit = now >= self._last_commit_s + wait_s or bool(self._when_committed)
        is_busy = self._forget_pace.is_busy(now)  # always asked: it judges since it was last asked
        may_forget = self._files.takes_rows and not holds_more
        deleted = self._forget(is_busy=is_busy) if may_forget else []
        gone = 0 if self._garbage else machine.state.kv.compactor.pruned_revision
        while self._when_forgotten and (is_clean or self._when_forgotten[0][0] <= gone):
            self._when_committed.append(self._when_forgotten.popleft()[1])
            commit = True
        if (
            len(machine.unflushed.rows) >= limits.FLUSH_ROWS
            or (commit and (machine.state.tree.writes or machine.unflushed.has_more_than_v2_nodes))
            or deleted
            or (commit and self._replica.applied_index > self._committed_index)
            or (commit and (self._is_open or self._files.thread.is_indexing))
            or self._when_committed
        ):
            self.flush(commit=commit, deleted=deleted)
            self._files.thread.let_catch_up()
        may_free = holds_more or self._former is not None
        waited_s = IDLE_EVERY_S if self._is_idle else FLUSH_EVERY_S
        is_slow = written / waited_s < limits.FLUSH_ROWS / IDLE_EVERY_S
        self._is_idle = is_clean and is_slow and not may_free

    @property
    def _has_only_v2(self) -> bool:
        has_more = self._is_open or self._machine.unflushed.has_more_than_v2_nodes
        return bool(self._machine.state.tree.writes) and not has_more

    @property
    def has_forgotten_all(self) -> bool:
        """Whether the last commit has no rows left that are compacted."""
        kv = self._machine.state.kv
        is_deleting = self._has_deletions or any(one.has_deletions for one in self._commits)
        return kv.compactor.pruned_revision >= kv.compact_revision and not (
            self._garbage or is_deleting
        )

    def _look_soon(self) -> None:
        """Somebody waits."""
        if self._is_idle and self._next_look is not None:
            self._is_idle = False
            self._next_look.cancel()
            self._next_look = self._loop.call_later(FLUSH_EVERY_S, self._timer)

    def _note_written(self, *, has_garbage: bool) -> int:
        """Tell forgetting what was written since the last look; how many rows that were."""
        before, metrics = self._written_count, self._metrics
        unflushed = len(self._machine.unflushed.rows) + len(self._machine.state.tree.writes)
        self._written_count = metrics.puts + metrics.deletes + unflushed
        written = max(self._written_count - before, 0)  # rows of v2 are counted until they go
        steps, self._flushed_bytes = divmod(self._flushed_bytes, store_limits.FORGET_STEP_BYTES)
        self._forgetting.note(written + steps, has_garbage=has_garbage)
        return written

    def _forget(self, *, is_busy: bool) -> list[int]:
        """One slice of what compactions left to do: in the index, or else the row ids to be
        deleted now.
        """
        kv = self._machine.state.kv
        if self._machine.unflushed.is_anew:
            return []  # what could be deleted is deleted with the rest
        steps, due = self._forgetting.take(self._files.thread.backlog, is_busy=is_busy)
        is_enough = not kv.compactor.is_pruning or len(self._garbage) >= limits.GARBAGE_ROWS_MAX
        if self._garbage and is_enough:
            return self._garbage.take((steps + due) * limits.DELETED_PER_STEP)
        self._garbage.add(kv.compactor.prune(steps, due))
        return []

    def flush(self, *, commit: bool, deleted: Sequence[int] = ()) -> None:
        """Hand rows to the flush thread; with ``commit`` they become durable as one state."""
        if not self._files.takes_rows:
            return
        machine, metrics = self._machine, self._metrics
        unflushed = machine.unflushed.take(with_v2=commit)
        if unflushed.is_anew:
            self._uncommitted_rows, self._garbage, deleted = [], GarbageRows(), ()
            self._forgotten = 0
        rows: list[tuple[bytes, bytes]] = []
        for changes in machine.local.store_host.split(unflushed.rows):
            row_ids = [change.row_id for change in changes]
            values = [change.row for change in changes]
            rows += zip(map(NUMBER.pack, row_ids), values, strict=True)
            self._uncommitted_rows += row_ids
            self._flushed_bytes += sum(map(len, values))
            tombstones = sum([row_id & 1 for row_id in row_ids])
            metrics.deletes += tombstones
            metrics.puts += len(row_ids) - tombstones
        metrics.compacted += len(deleted)
        others: list[RowWrite] = [
            (Table.V2, number.to_bytes(8, "big"), row) for number, row in unflushed.v2.items()
        ]
        others += unflushed.others
        batch = FlushBatch(rows, unflushed.is_anew, others, deleted)
        self._is_open = not commit
        self._has_deletions |= bool(deleted)
        if commit:
            self._last_commit_s = self._loop.time()
            applied = self._replica.applied_index
            state = self._replica.encode_state()
            others += meta_rows(applied, self._replica.applied_term, state, machine)
            batch.events = machine.local.history_v2.take_unsaved()
            if not self._garbage:
                self._forgotten = machine.state.kv.compactor.pruned_revision
            batch.indexed = (applied, machine.state.kv.index.live_count, self._forgotten)
            self._committed_index = applied
            self._commits.append(
                _Commit(
                    machine.state.kv,
                    self._uncommitted_rows,
                    applied,
                    self._when_committed,
                    batch,
                    self._has_deletions,
                )
            )
            self._has_deletions = False
            self._uncommitted_rows, self._when_committed = [], []
            batch.done = self._on_committed
        self._files.submit(batch)

    def _on_committed(self) -> None:
        ended = self._commits.popleft()
        self._files.committed()
        ended.kv.rows.view = self._files.view
        ended.kv.mark_flushed(ended.row_ids)
        self._judge_size(ended)
        self.durable_index = ended.applied
        self._synced(ended.applied)
        for done in ended.waiting:
            done()

    def _judge_size(self, ended: _Commit) -> None:
        """Once there are too many rows for an index in memory, have one in the files and use that."""
        kv, view, thread = self._machine.state.kv, self._files.view, self._files.thread
        if not isinstance(kv.index, MemoryIndex) or ended.kv is not kv:
            return
        if ended.batch.is_indexed:
            self._former = kv.index
            kv.use_lmdb_index(kv.index.live_count, kv.compactor.pruned_revision)
        elif not thread.has_index and view.view.count(Table.ROWS) > backend_limits.ROWS_IN_MEMORY:
            thread.build_index()

    # --- who waits --------------------------------------------------------------------------

    def when_committed(self, done: Callable[[], None]) -> None:
        """Call this once all that is applied now is durable in the files."""
        self._when_committed.append(done)
        self._look_soon()

    def when_forgotten(self, done: Callable[[], None]) -> None:
        """Call this once everything that may be forgotten now is gone, durably."""
        self._when_forgotten.append((self._machine.state.kv.compact_revision, done))
        self._look_soon()

    # --- other files ------------------------------------------------------------------------

    def begin_anew(self, applied: Index) -> None:
        """Another member's snapshot is the state now; who waits, waits for its first commit."""
        self._committed_index = applied
        self._uncommitted_rows = []
        self._garbage = GarbageRows()  # the installed state is forgotten from its beginning
        self._forgotten = 0
        cut_short, self._commits = self._commits, deque()
        for commit in reversed(cut_short):
            self._when_committed[:0] = commit.waiting

    def defragment(self, done: Callable[[ApiError | None], None]) -> None:
        """Give free pages back to the disk while clients are served."""

        def ended(error: ApiError | None) -> None:
            if error is None and not self._machine.unflushed.is_anew:
                self._machine.state.kv.rows.view = self._files.view
            done(error)

        is_busy = self._forget_pace.is_busy(self._loop.time())
        self._files.defragment(self._new_pace(is_busy=is_busy), self._commit_now, ended)

    def _commit_now(self, then: Callable[[], None]) -> None:
        self._when_committed.append(then)
        self.flush(commit=True)

    def _new_pace(self, *, is_busy: bool = True) -> Pace:
        return Pace(
            0,
            lambda: self._replica.applied_index,
            BUSY_BATCHES_PER_S,
            COPY_BUSY_BYTES_PER_S,
            is_busy=is_busy,
        )
