"""A member's disks: the log, the store's files, their threads, and the space that they need."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from etcdwire.errors import ApiError
from raftkv.api.admission import NORMAL, Mode, Verdict, Write, judge
from raftkv.api.measures.counters import Metrics
from raftkv.backend.errors import CorruptionError
from raftkv.log.segment import sync_directory
from raftkv.raft.messages import Append
from raftkv.replica.inputs import Input, Synced
from raftkv.replica.state.machine import Machine
from raftkv.replica.views import ReplicaViews
from raftkv.server.disks.checks.backend_hashes import BackendHashes
from raftkv.server.disks.checks.background_check import BackgroundCheck
from raftkv.server.disks.directory.data_dir import Opened, load_machine, paths
from raftkv.server.disks.directory.needs_repair import DAMAGE_REMEDY, Reason, record_reason
from raftkv.server.disks.pressure.space import Space
from raftkv.server.disks.pressure.write_stall import WriteStall
from raftkv.server.disks.snapshots.exports import Deliver, Exports
from raftkv.server.disks.snapshots.files import SnapshotFiles
from raftkv.server.disks.snapshots.writers import Writers
from raftkv.server.disks.writing.flushing import Flushing
from raftkv.server.disks.writing.store_files import StoreFiles
from raftkv.server.disks.writing.threads import ROW_OVERHEAD_BYTES, LogThread
from raftkv.server.settings.config import Config
from raftkv.values import Index, Term


class StoreOwner(Protocol):
    """What the disks need of ``consensus.driver.Driver``."""

    config: Config
    loop: asyncio.AbstractEventLoop
    metrics: Metrics
    stop_process: Callable[[str, int], None]

    def feed(self, happened: Input) -> None:
        """Take one input in the next turn."""

    def fail(self, error: Exception) -> None:
        """End the process: a step is half done."""


class MemberStore:
    """Owns the log and the store, and implements ``api.interfaces.Backend``."""

    def __init__(
        self,
        owner: StoreOwner,
        opened: Opened,
        replica: ReplicaViews,
        persisted: Callable[[int], None],
    ) -> None:
        """``persisted`` gets the number of synced log writes whenever a disk thread reports."""
        loop, metrics = owner.loop, owner.metrics
        self._owner, self._persisted = owner, persisted
        self._notify_fd = notify_fd = os.eventfd(0, os.EFD_NONBLOCK)
        self.log = LogThread(opened.wal, notify_fd, metrics.log_sync, metrics.log_syncs)
        wal = opened.wal
        self.files = StoreFiles(
            opened.environment,
            opened.view,
            notify_fd,
            metrics.backend_commit,
            lambda: (wal.anchor,),
        )
        self.watch = self.files.watch
        self._on_moved: Callable[[], None] = lambda: None
        self.space = Space(paths(owner.config))
        self.flushing = Flushing(
            loop, self.files, replica, opened.machine, metrics, opened.boot.applied,
            lambda index: owner.feed(Synced(index)), owner.fail,
        )  # fmt: skip
        committed = self.flushing.when_committed
        self.hashes = BackendHashes(self.files, committed, loop.call_later)
        self.writers = Writers()
        self.snapshots = SnapshotFiles(self.files, committed, self.writers, self._damaged)
        every_s = owner.config.scrub_ms / 1000
        self._check = BackgroundCheck(self.files, self.snapshots, committed, every_s)
        self._is_checked = opened.is_checked
        self.exports = Exports(self.files.member, self.snapshots, self.watch)
        self._replica = replica
        self._entries_bytes = 0
        """Of entries that stay in memory because a full disk takes no commit, at the last look."""
        self._stall = WriteStall()

    @property
    def is_unsound(self) -> bool:
        """Nobody could stand in for a sole voter, and a full disk has an alarm of its own."""
        is_exempt = self._replica.is_only_voter or self.log.is_out_of_space
        return self._replica.has_overdue_sync and not is_exempt

    def size_bytes(self) -> int:
        return self.files.size_bytes()

    def used_bytes(self) -> int:
        return self.files.used_bytes

    def probe_full_disk(self) -> bool:
        return not self.watch.change and self.space.probe_full_disk()

    def export_snapshot(self, deliver: Deliver) -> Callable[[], object]:
        return self.exports.start(deliver)

    def when_compacted(self, done: Callable[[], None]) -> None:
        self.flushing.when_forgotten(done)

    def hash_backend(self, done: Callable[[int], None]) -> None:
        self.hashes.ask(done)

    def defragment(self, done: Callable[[ApiError | None], None]) -> None:
        self.flushing.defragment(done)

    def watch_space(self) -> bool:
        """Give up the reserve if a disk is full, and retry what waits; whether it has just filled."""
        threads = [one for one in (self.log, self.files.thread) if one.is_out_of_space]
        if (threads or self.space.is_full) and not self.watch.is_in_place():
            self.files.thread.wake()  # a snapshot needs its commit
            return False
        try:
            has_changed = self.space.watch(is_out_of_space=bool(threads))
        except OSError as error:
            self.disk_failed(error)
            return False
        if threads:
            self.log.drop_kept()
        for thread in threads:
            thread.wake()
        self._entries_bytes = 0
        if self.files.thread.is_out_of_space:  # entries stay in memory, even those without rows
            count, size_bytes = self._replica.measure_applied(self.flushing.durable_index)
            self._entries_bytes = size_bytes + count * ROW_OVERHEAD_BYTES
        if Mode.STALLED not in self.stall:
            self._stall = WriteStall()
        return has_changed and self.space.is_full

    @property
    def stall(self) -> Mode:
        """The modes that follow from too much waiting in memory for the disks."""
        mode = self.files.thread.find_stall(self._entries_bytes)
        return mode | Mode.LOG_STALLED if self.log.is_stalled else mode

    def takes(self, append: Append) -> bool:
        """Whether this follower takes a leader's entries; otherwise it falls behind."""
        stall = self.stall
        if stall is NORMAL:
            return True
        verdict = judge(stall, Write.REPLICATED)
        if verdict is Verdict.HOLD:
            return self._stall.takes(append, self._replica.last_index, self._replica.last_term)
        return verdict is Verdict.ACCEPT

    def begins_hand_over(self, now_s: float) -> bool:
        """Whether this leader should try now to let another one lead: it applies what others pass on."""
        is_stalled = Mode.STALLED in self.stall
        return is_stalled and self._stall.begins_hand_over(self._entries_bytes, now_s)

    def disk_failed(self, error: Exception) -> None:
        """End the process: only a restart can tell what reached the disk.

        A member whose files have moved goes on, because it may hold the only copy.
        """
        if not self.watch.is_in_place():
            return
        if isinstance(error, CorruptionError):
            self._damaged(error)
        else:
            self._owner.stop_process(f"disk failure, files are kept as they are: {error}", 1)

    def _damaged(self, error: Exception) -> None:
        detail = f"{self.files.directory} is damaged: {error}; {DAMAGE_REMEDY}"
        record_reason(self.files.member, Reason.DAMAGED, detail)
        self._owner.stop_process(detail, 1)

    def _on_disk(self) -> None:
        os.eventfd_read(self._notify_fd)
        if self.watch.change and not self.log.is_halted:
            self._leave_directory()
            self._on_moved()
        for thread in (self.log, self.files.thread):
            if thread.failure is not None and not self.log.is_halted:
                self.disk_failed(thread.failure)
                return
        finished = self.files.thread.finished
        try:
            while finished:
                finished.popleft()()
        except Exception as error:  # noqa: BLE001 - what followed from this write is not done
            self._owner.fail(error)
        self._persisted(self.log.persisted)

    def _leave_directory(self) -> None:
        """Stop all work that uses paths. The open store still takes commits, for snapshots."""
        self.log.is_halted = True
        self._check.stop()
        self.files.thread.abandon_twin()
        if self.files.is_overwritten():
            self.flushing.halt()

    def start(self, on_moved: Callable[[], None]) -> None:
        """Start threads and timer. ``on_moved`` runs once on the loop if the files move."""
        self._on_moved = on_moved
        self.watch.start(lambda: os.eventfd_write(self._notify_fd, 1))
        self.log.start()
        self._owner.loop.add_reader(self._notify_fd, self._on_disk)
        self.files.thread.start()
        self.flushing.start()
        self._check.start(is_due=not self._is_checked)

    def stop(self) -> None:
        """End who reads, write everything that is in memory, and close."""
        self._owner.loop.remove_reader(self._notify_fd)
        self.watch.stop()
        if not self.watch.is_in_place():
            self._leave_directory()
        self.log.drop_kept()
        self.log.stop()
        self._check.stop()
        self.writers.stop()
        self.exports.close()
        self.flushing.stop()
        self.files.close()

    def install(self, directory: Path) -> tuple[Machine, Index, Term, bytes]:
        """Go on with a verified snapshot, which is in place durably when this returns: what
        follows may empty the log. Returns what ``load_machine`` finds in it.
        """
        self.files.replace(directory)
        sync_directory(directory.parent)
        loaded = load_machine(self.files.view)
        self.flushing.begin_anew(loaded[1])
        return loaded
