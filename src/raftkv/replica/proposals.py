"""Pending proposals of this member.

=========================================== ==================== ==========================
what this member sees                       outcome              why
=========================================== ==================== ==========================
its batch applied                           the results          -
a later batch of its own applied            LEADER_CHANGED       overtaken: the session table
                                                                 will skip it if it comes
an entry of a later term applied, and the   LEADER_CHANGED       it was not in the log before
batch is not sent again (``forwarding``)                         that; it may still come late
the leader refused its only copy            the leader's reason  -
the leader refused a further copy           LEADER_CHANGED       the first may still be applied
nothing for ``proposal_ticks``              LEADER_CHANGED       lost on the way, or no leader
another batch with its number applied       LEADER_CHANGED       this machine was set back, and
                                                                 has used the number before
an installed snapshot covers it             LEADER_CHANGED       its results are not in there
=========================================== ==================== ==========================

Only LEADER_CHANGED is ambiguous: the batch may have been applied, or may yet be. A batch that is lost
before it was ever sent gets NO_LEADER instead.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from raftkv.values import EntryKind


class PendingBatch:
    """One batch: who waits for it, since when, and in which term it was made."""

    __slots__ = ("commands", "copies_count", "data", "kind", "made_ms", "term", "tick", "waiters")

    def __init__(
        self,
        kind: EntryKind,
        commands: Sequence[bytes],
        data: bytes,
        waiters: Sequence[object],
        term: int,
        tick: int,
        made_ms: int = 0,
    ) -> None:
        self.kind = kind
        self.commands = commands
        self.data = data
        self.waiters = waiters
        self.term = term
        self.tick = tick
        self.made_ms = made_ms
        self.copies_count = 0
        """How often it was sent or appended."""


class Proposals:
    """Pending batches by sequence number. Sequences, terms and ticks only grow, so the oldest
    is always first.
    """

    __slots__ = ("_may_repeat", "_on_lost", "_pending", "sequence")

    def __init__(
        self, on_lost: Callable[[PendingBatch], None], may_repeat: Callable[[PendingBatch], bool]
    ) -> None:
        self._may_repeat = may_repeat
        self._pending: dict[int, PendingBatch] = {}
        self._on_lost = on_lost
        self.sequence = 0

    def __len__(self) -> int:
        return len(self._pending)

    def begin(self) -> int:
        """Return the number for the next batch; it is never used again."""
        self.sequence += 1
        return self.sequence

    def add(self, sequence: int, batch: PendingBatch) -> None:
        """Remember a batch that is under way."""
        self._pending[sequence] = batch

    def take(self, sequence: int, data: bytes) -> PendingBatch | None:
        """An entry with this member's number is being applied: forget its batch, and lose all before it."""
        pending = self._pending
        batch = pending.get(sequence)
        if batch is None or batch.data != data:
            self.settle_through(sequence)
            return None
        del pending[sequence]
        if pending and next(iter(pending)) < sequence:
            self._lose_while(lambda first, _: first < sequence)
        return batch

    def find(self, sequence: int) -> PendingBatch | None:
        """Return the batch that is pending under this number."""
        return self._pending.get(sequence)

    def list_from(self, first: int) -> list[tuple[int, PendingBatch]]:
        """Return the pending batches from a number on, in order."""
        return [one for one in self._pending.items() if one[0] >= first]

    def remove(self, sequence: int) -> None:
        """The batch was refused: forget it alone."""
        del self._pending[sequence]

    def settle_term(self, term: int) -> None:
        """An entry of this term was applied: what left in older terms is lost, unless it is repeated."""
        for sequence, batch in self.list_from(1):
            if batch.term < term and not self._may_repeat(batch):
                self._on_lost(self._pending.pop(sequence))

    def settle_through(self, sequence: int) -> None:
        """Numbers up to here are used up; what waits under them gets no result."""
        self.sequence = max(self.sequence, sequence)
        self._lose_while(lambda first, _: first <= sequence)

    def expire(self, oldest_tick: int) -> None:
        """Lose what left before this tick."""
        if self._pending:
            self._lose_while(lambda _, batch: batch.tick < oldest_tick)

    def drain(self) -> list[object]:
        """Return all waiters and forget everything: this member was removed."""
        waiters = [waiter for batch in self._pending.values() for waiter in batch.waiters]
        self._pending.clear()
        return waiters

    def _lose_while(self, is_lost: Callable[[int, PendingBatch], bool]) -> None:
        pending = self._pending
        while pending:
            first = next(iter(pending))
            batch = pending[first]
            if not is_lost(first, batch):
                return
            del pending[first]
            self._on_lost(batch)
