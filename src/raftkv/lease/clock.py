"""Expiry of leases by the leader's clock, which no entry depends on.

Only a leader keeps it. A new leader restarts every lease with its remaining time, and one election
timeout more, because clients could not renew while there was no leader. Time is what this
member was able to serve: of a gap between two ticks (a stopped process, a hung machine, a clock
that jumped) no more than one election timeout counts, because in a longer gap no client could keep a
lease alive here.

An expired lease is only *proposed* for its end; its deadline is put off for a while, so that a lost
proposal is repeated.
"""

from __future__ import annotations

import heapq
from typing import Final

from raftkv.lease import limits
from raftkv.lease.lessor import Lease, Lessor

RETRY_MS: Final = 3_000


class LeaseClock:
    """Deadlines of all leases while this member leads."""

    __slots__ = (
        "_checkpoints",
        "_deadlines",
        "_fresh",
        "_gap_max_ms",
        "_heap",
        "_known",
        "_last_ms",
        "_next_checkpoint",
        "_proposed",
        "has_noted",
        "noting",
        "now_ms",
    )

    def __init__(self, gap_max_ms: int) -> None:
        self._gap_max_ms = gap_max_ms
        self._last_ms = 0
        self.now_ms = 0
        """Time served; only grows."""
        self._deadlines: dict[int, int] = {}
        self._fresh: dict[int, int] = {}
        """Leases that got so many milliseconds since the last tick. They are counted from the next
        tick on: it is not known how long ago the last one was.
        """
        self._proposed: set[int] = set()
        """Leases whose end has been proposed: nothing keeps them alive any more."""
        self.noting: set[int] = set()
        """Leases with a checkpoint that may not be applied yet."""
        self.has_noted = False
        """Whether one of them has changed. Only the log tells whether by that checkpoint."""
        self._known: dict[int, Lease] = {}
        """The lease that a deadline belongs to: an ID may be revoked and granted again."""
        self._heap: list[tuple[int, int]] = []
        self._checkpoints: list[tuple[int, int]] = []
        self._next_checkpoint: dict[int, int] = {}
        """When it is looked again how much is left of a lease; other times in the heap are of former ones."""

    def advance(self, clock_ms: int) -> None:
        """A tick came at this time of a clock that may jump."""
        passed = clock_ms - self._last_ms
        self._last_ms = clock_ms
        self.now_ms += min(max(passed, 0), self._gap_max_ms)
        if self._fresh:
            fresh, self._fresh = self._fresh, {}
            for lease_id, ttl_ms in fresh.items():
                self._set(lease_id, self.now_ms + ttl_ms)

    def start(self, lessor: Lessor, extra_ms: int) -> None:
        """This member leads: every lease gets its remaining time, and some more."""
        self._deadlines.clear()
        self._fresh.clear()
        self._proposed.clear()
        self.noting.clear()
        self._known = dict(lessor.leases)
        self._heap.clear()
        self._checkpoints.clear()
        self._next_checkpoint.clear()
        lessor.changed.clear()
        for lease in lessor.leases.values():
            if lease.is_ending:
                self._set(lease.lease_id, self.now_ms)  # the rest of its keys
                continue
            self._give(lease.lease_id, lease.remaining_s * 1000 + extra_ms)
            self._plan_checkpoint(lease)

    def follow(self, lessor: Lessor) -> None:
        """Take leases that were granted, checkpointed or ended since the last call."""
        if not lessor.changed:
            return
        changed, lessor.changed = lessor.changed, []
        self.has_noted |= not self.noting.isdisjoint(changed)
        for lease_id in changed:
            lease = lessor.leases.get(lease_id)
            if lease is None:
                self._deadlines.pop(lease_id, None)
                self._fresh.pop(lease_id, None)
                self._proposed.discard(lease_id)
                self.noting.discard(lease_id)
                self._known.pop(lease_id, None)
                self._next_checkpoint.pop(lease_id, None)
            elif lease.is_ending:
                self._set(lease_id, self.now_ms)  # the next slice of its keys
            elif self._known.get(lease_id) is not lease:
                self._known[lease_id] = lease
                self._proposed.discard(lease_id)
                self._give(lease_id, lease.granted_s * 1000)
                self._plan_checkpoint(lease)

    def renew(self, lease_id: int, ttl_s: int) -> bool:
        """Give a lease its whole time; False when it is unknown, or its end has been proposed."""
        deadline = self._deadlines.get(lease_id)
        if deadline is None or deadline <= self.now_ms or lease_id in self._proposed:
            return False
        self._give(lease_id, ttl_s * 1000)
        return True

    def is_noted(self, lease: Lease) -> bool:
        """Whether the next leader may give a lease less than its whole time."""
        return lease.remaining_s < lease.granted_s or lease.lease_id in self.noting

    def remaining_ms(self, lease_id: int) -> int | None:
        """How much is left; None when the lease is unknown."""
        deadline = self._deadlines.get(lease_id)
        if deadline is None or lease_id in self._proposed:
            return None
        return max(deadline - self.now_ms, 0)

    def _give(self, lease_id: int, ttl_ms: int) -> None:
        self._fresh[lease_id] = ttl_ms
        self._deadlines[lease_id] = self.now_ms + ttl_ms

    def _set(self, lease_id: int, deadline: int) -> None:
        self._deadlines[lease_id] = deadline
        heapq.heappush(self._heap, (deadline, lease_id))
        if len(self._heap) > 64 + 4 * len(self._deadlines):  # of old deadlines mostly
            self._heap = [(d, i) for i, d in self._deadlines.items()]
            heapq.heapify(self._heap)

    def _plan_checkpoint(self, lease: Lease) -> None:
        """Whatever is left now: it may be kept alive until then."""
        every_ms = limits.CHECKPOINT_EVERY_MS
        if lease.granted_s * 1000 > every_ms:
            self._next_checkpoint[lease.lease_id] = when = self.now_ms + every_ms
            heapq.heappush(self._checkpoints, (when, lease.lease_id))

    def take_expired(self, lessor: Lessor) -> list[int]:
        """Leases whose time is over, not too many at once."""
        heap, now = self._heap, self.now_ms
        expired: list[int] = []
        keys_count = 0
        while heap and heap[0][0] <= now:
            if len(expired) >= limits.EXPIRE_PER_TICK or keys_count >= limits.EXPIRE_KEYS_PER_TICK:
                break
            deadline, lease_id = heapq.heappop(heap)
            lease = lessor.leases.get(lease_id)
            if self._deadlines.get(lease_id) != deadline or lease is None:
                continue
            expired.append(lease_id)
            keys_count += len(lease.keys)
        for lease_id in expired:
            self._proposed.add(lease_id)
            self._deadlines[lease_id] = now + RETRY_MS  # if the proposal gets lost
            heapq.heappush(heap, (now + RETRY_MS, lease_id))
        return expired

    def take_checkpoints(self, lessor: Lessor) -> list[tuple[int, int]]:
        """(lease, seconds left) of those whose remaining time should be noted now."""
        due: list[tuple[int, int]] = []
        heap = self._checkpoints
        while heap and heap[0][0] <= self.now_ms and len(due) < limits.CHECKPOINTS_PER_TICK:
            when, lease_id = heapq.heappop(heap)
            deadline = self._deadlines.get(lease_id)
            lease = lessor.leases.get(lease_id)
            is_planned = self._next_checkpoint.get(lease_id) == when
            if not is_planned or deadline is None or lease is None or lease.is_ending:
                continue
            left_s = -(-(deadline - self.now_ms) // 1000)
            if left_s < lease.remaining_s - limits.CHECKPOINT_EVERY_MS // 2000:
                due.append((lease_id, left_s))
                self.noting.add(lease_id)
            self._plan_checkpoint(lease)
        return due
