"""What leaves the core, and the rule when it may leave.

Messages are of two kinds. Most leave at once. Votes, vote requests and append acknowledgements
are promises about this member's disk: they wait until everything that was unwritten when they
were made is on stable storage. A promise to oneself (a candidate's own vote) waits the same way.

Writes are numbered. The driver reports the highest number that is on disk; numbers may be
skipped, never reordered.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from etcdwire.data_classes import frozen
from raftkv.raft.messages import AppendReply, Message
from raftkv.values import Entry, HardState, Index, MemberId, Term


@frozen
class LogWrite:
    """One write to the log; ``replica.effects`` hands it out as ``Persist``.

    ``reset_to`` first empties the log, which then starts after that (index, term): a snapshot
    was installed. ``truncate_from``: entries at and after this index are replaced. ``entries``
    follow on. ``hard_state`` is None when unchanged. ``must_sync`` False allows to batch with a
    later one (only the commit index moved); nothing waits for its ``Persisted``.
    """

    sequence: int
    hard_state: HardState | None
    entries: Sequence[Entry]
    truncate_from: Index | None
    must_sync: bool
    reset_to: tuple[Index, Term] | None = None


class PendingWrite:
    """A write that is not known to be on disk, and the promises that wait for it."""

    __slots__ = ("began_tick", "last_index", "messages", "sequence")

    def __init__(
        self, sequence: int, last_index: int, messages: list[tuple[MemberId, Message]], tick: int
    ) -> None:
        self.sequence = sequence
        self.last_index = last_index
        self.messages = messages
        self.began_tick = tick


class Outputs:
    """Collects messages and writes during steps."""

    __slots__ = (
        "_promises",
        "forgotten_at",
        "install",
        "kept_reads",
        "messages",
        "pending",
        "reads",
        "sequence",
        "snapshots",
        "tick",
    )

    def __init__(self) -> None:
        self.messages: list[tuple[MemberId, Message]] = []
        self._promises: list[tuple[MemberId, Message]] = []
        self.snapshots: list[tuple[MemberId, Index]] = []
        """(follower, least index) that need the state instead of entries."""
        self.kept_reads: list[tuple[MemberId, Index]] = []
        """(follower, index): it is to be sent trimmed entries that come after this one."""
        self.reads: list[tuple[int, Index]] = []
        """(context, index) of this member's own reads that a quorum confirmed."""
        self.install: tuple[Index, Term] | None = None
        """A received snapshot that the driver should install now."""
        self.forgotten_at = 0
        """The leader has shown that this member lacks what it had acknowledged, at this index."""
        self.pending: deque[PendingWrite] = deque()
        self.sequence = 0
        self.tick = 0

    @property
    def sync_wait_ticks(self) -> int:
        """How long the oldest pending write has waited."""
        return self.tick - self.pending[0].began_tick if self.pending else 0

    def send(self, to: MemberId, message: Message) -> None:
        """Send at once."""
        self.messages.append((to, message))

    def promise(self, to: MemberId, message: Message) -> None:
        """Send when all that is unwritten or unsynced now is on disk."""
        self._promises.append((to, message))

    @property
    def has_promises(self) -> bool:
        """Promises were made since the last write."""
        return bool(self._promises)

    def begin_write(self, last_index: int) -> int:
        """Number a write that ends at ``last_index``; promises made so far wait for it."""
        self.sequence += 1
        self.pending.append(PendingWrite(self.sequence, last_index, self._promises, self.tick))
        self._promises = []
        return self.sequence

    def release_unbound(self) -> list[tuple[MemberId, Message]]:
        """Bind promises to the newest pending write; without one they may leave: return them."""
        promises = self._promises
        self._promises = []
        if self.pending:
            for promise in promises:
                _add_promise(self.pending[-1].messages, promise)
            return []
        return promises

    def limit_pending(self, last_index: int) -> None:
        """Entries after ``last_index`` were replaced: no older write makes them stable."""
        for write in self.pending:
            write.last_index = min(write.last_index, last_index)

    def finish_writes(self, sequence: int) -> tuple[int, list[tuple[MemberId, Message]]]:
        """Return (highest index now stable, promises that may leave)."""
        stable = 0
        promises: list[tuple[MemberId, Message]] = []
        pending = self.pending
        while pending and pending[0].sequence <= sequence:
            write = pending.popleft()
            stable = write.last_index
            for promise in write.messages:
                _add_promise(promises, promise)
        return stable, promises


def _add_promise(promises: list[tuple[MemberId, Message]], new: tuple[MemberId, Message]) -> None:
    """Keep only the highest of successive acknowledgements to one leader: they are cumulative."""
    if promises and promises[-1][0] == new[0]:
        old, message = promises[-1][1], new[1]
        if type(old) is AppendReply and type(message) is AppendReply and old.term == message.term:
            if message.match > old.match:
                promises[-1] = new
            return
    promises.append(new)
