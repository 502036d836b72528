"""A member's store as the driver knows it: the files, what is written to them, and who reads them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from raftkv.api.measures.figures import Figures
from raftkv.log.segment import sync_directory
from raftkv.raft.messages import Append
from raftkv.replica.state.machine import Machine
from raftkv.replica.step import Replica
from raftkv.server.disks.backend_hashes import BackendHashes
from raftkv.server.disks.data_dir import Opened, load_machine
from raftkv.server.disks.flushing import Flushing
from raftkv.server.disks.snapshots.exports import Exports
from raftkv.server.disks.snapshots.files import SnapshotFiles
from raftkv.server.disks.snapshots.writers import Writers
from raftkv.server.disks.store_files import StoreFiles
from raftkv.server.disks.swamp import Swamp
from raftkv.server.disks.threads import ROW_OVERHEAD_BYTES
from raftkv.values import Index, Term


class MemberStore:
    """Puts the parts together; each is to be used directly."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        opened: Opened,
        replica: Replica,
        figures: Figures,
        notify_fd: int,
        synced: Callable[[Index], None],
        failed: Callable[[Exception], None],
    ) -> None:
        """``synced`` is called with the index up to which applied entries are durable; ``failed``
        ends the process.
        """
        self.files = StoreFiles(opened.environment, opened.view, notify_fd, figures.backend_commit)
        self.flushing = Flushing(
            loop, self.files, replica, opened.machine, figures, opened.boot.applied, synced, failed
        )
        committed = self.flushing.when_committed
        self.hashes = BackendHashes(self.files, committed, loop.call_later)
        self.writers = Writers()
        self.snapshots = SnapshotFiles(self.files, committed, self.writers)
        self.exports = Exports(self.files.member, self.snapshots)
        self._replica = replica
        self._entries_bytes = 0
        """Of entries that stay in memory because a full disk takes no commit, at the last look."""
        self._swamp = Swamp()

    def watch_space(self) -> None:
        """Count what a full disk keeps in memory beside rows: an entry need not have made any."""
        self._entries_bytes = 0
        if self.files.thread.is_out_of_space:
            count, size_bytes = self._replica.measure_applied(self.flushing.durable_index)
            self._entries_bytes = size_bytes + count * ROW_OVERHEAD_BYTES
        if not self.is_swamped:
            self._swamp = Swamp()

    @property
    def is_swamped(self) -> bool:
        """Whether so much waits for space that no writes should be added; see ``swamp``."""
        return self.files.thread.is_swamped(self._entries_bytes)

    def takes(self, append: Append) -> bool:
        """Whether this follower takes a leader's entries; otherwise it falls behind."""
        if not self.is_swamped:
            return True
        return self._swamp.takes(append, self._replica.last_index, self._replica.last_term)

    def begins_hand_over(self, now_s: float) -> bool:
        """Whether this leader should try now to let another one lead: it applies what others pass on."""
        return self.is_swamped and self._swamp.begins_hand_over(self._entries_bytes, now_s)

    def start(self) -> None:
        """Start thread and timer."""
        self.files.thread.start()
        self.flushing.start()

    def stop(self) -> None:
        """End who reads, write everything that is in memory, and close."""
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
