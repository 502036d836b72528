"""Clients with leases: they grant, keep alive for a while through any member, and then stop.

What they were promised goes to the checker: a lease whose keep-alive was answered lives at least
its whole time from the moment of asking on. Others grant one ID again and again: no expiry may end
a later lease than it means.
"""

from __future__ import annotations

from dataclasses import dataclass

from raftkv.lease import limits
from raftkv.replica.codecs.commands import (
    CommandKind,
    decode_checkpoint,
    encode_grant,
    encode_revoke,
)
from raftkv.replica.effects import Effects
from raftkv.replica.inputs import AskLeases, Propose
from raftkv.replica.leases import LeaseAnswer, LeaseAsks, LeaseQuestion
from tests.simulation.clusters.checkers.lease_safety import Grant
from tests.simulation.clusters.member import SimulatedMember
from tests.simulation.clusters.watching import Watching
from tests.simulation.clusters.world import MILLISECOND, SECOND, World

REUSED_IDS_EVERY = 9
"""In every so many-th seed IDs are granted again: the others stay what they were."""
_REUSED_IDS = range(1_000_000, 1_000_003)


@dataclass
class LeaseCall:
    """A grant or a keep-alive; serves as its own token."""

    lease_id: int
    ttl_s: int
    asked: int
    is_grant: bool


class LeaseClients:
    """All lease clients of a run; each has one lease at a time."""

    def __init__(
        self, world: World, watching: Watching, members: dict[int, SimulatedMember]
    ) -> None:
        self._world = world
        self._watching = watching
        self._members = members
        self._has_notes = False
        self._next_id = 0
        self._last_asked: set[int] = set()
        """Leases that are kept alive no more: what was promised last has to hold."""
        self.answers_count = 0
        self.is_open = True

    def start(self, count: int) -> None:
        """Begin; more of them where it is noted how much is left of longer leases."""
        self._has_notes = limits.CHECKPOINT_EVERY_MS < 10_000
        for _ in range(count + 6 * self._has_notes):
            self._world.after(self._world.below(SECOND), self._begin)
        if self._world.seed % REUSED_IDS_EVERY == 0:
            for lease_id in _REUSED_IDS:
                self._grant_again(lease_id)

    def _grant_again(self, lease_id: int) -> None:
        """Ask for an ID whether it is free or not; sometimes with a revocation before."""
        world = self._world
        if not self.is_open:
            return
        member = self._choose()
        if member is not None:
            if world.happens(0.1):
                member.submit(Propose((encode_revoke(lease_id),), (None,)))
            call = LeaseCall(lease_id, 1, world.now, is_grant=True)
            member.submit(Propose((encode_grant(lease_id, call.ttl_s),), (call,)))
        world.after(world.below(SECOND // 2), self._grant_again, lease_id)

    def _choose(self) -> SimulatedMember | None:
        running = [m for m in self._members.values() if m.is_running]
        if not running:
            return None
        chosen: SimulatedMember = self._world.choose(running)
        return chosen

    def _begin(self) -> None:
        if not self.is_open:
            return
        world = self._world
        self._next_id += 1
        ttl_s = world.choose([2, 10, 10]) if self._has_notes else world.between(1, 3)
        member = self._choose()
        if member is not None:
            call = LeaseCall(self._next_id, ttl_s, world.now, is_grant=True)
            member.submit(Propose((encode_grant(call.lease_id, ttl_s),), (call,)))
        world.after(world.below(SECOND // 4), self._keep_alive, self._next_id, ttl_s)

    def _keep_alive(self, lease_id: int, ttl_s: int) -> None:
        world = self._world
        if not self.is_open:
            return
        if lease_id in self._last_asked or world.happens(0.1):  # enough of this one
            world.after(world.below(SECOND), self._begin)
            return
        self._ask(lease_id, ttl_s)
        # Sometimes late: perhaps it is over, perhaps a new leader has given it more time.
        gap = ttl_s * SECOND
        gap = (
            world.between(gap, 2 * gap)
            if world.happens(0.2)
            else world.between(gap // 8, gap * 9 // 10 if ttl_s > 3 else gap // 2)
        )
        world.after(gap, self._keep_alive, lease_id, ttl_s)

    def _ask(self, lease_id: int, ttl_s: int) -> None:
        member = self._choose()
        if member is not None:
            call = LeaseCall(lease_id, ttl_s, self._world.now, is_grant=False)
            member.submit(AskLeases((LeaseQuestion(LeaseAsks.KEEP_ALIVE, lease_id, call),)))

    def _ambush(self, member: SimulatedMember, command: bytes) -> None:
        """Keep leases alive for the last time just while it is being noted how much is left."""
        assert member.machine is not None
        for lease_id, _ in decode_checkpoint(command)[1]:
            lease = member.machine.lessor.leases.get(lease_id)
            is_new = lease_id not in self._last_asked and self.is_open
            if lease is not None and is_new and self._world.happens(0.8):
                self._last_asked.add(lease_id)
                delay = self._world.below(3 * MILLISECOND)
                self._world.after(delay, self._ask, lease_id, lease.granted_s)

    def on_effects(self, member: SimulatedMember, effects: Effects) -> None:
        """Take the answers of one step."""
        for command in effects.propose:
            if command[0] == CommandKind.LEASE_CHECKPOINT:
                self._ambush(member, command)
        for tokens, results in effects.replies:
            for token, result in zip(tokens, results, strict=True):
                if isinstance(token, LeaseCall) and isinstance(result, tuple):
                    self._promise(token, result[1])
        for token, answer in effects.lease_answers:
            assert isinstance(token, LeaseCall)
            assert isinstance(answer, LeaseAnswer)
            if answer.left_s:
                self._promise(token, 1)  # an ID that is kept alive is granted once

    def _promise(self, call: LeaseCall, number: int) -> None:
        self.answers_count += 1
        until = call.asked + call.ttl_s * SECOND
        self._watching.leases.on_promised(Grant(call.lease_id, number), until)
