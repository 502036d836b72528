"""Liveness while faults last, after TigerBeetle's liveness mode.

Both modes begin with the usual faults, and switch at a random moment. Within a bound, there must then
be a period without an election, a failed request or a lost lease.
"""

from __future__ import annotations

from itertools import permutations

from raftkv.raft.settings import RaftSettings
from raftkv.replica.codecs.commands import encode_grant
from raftkv.replica.inputs import AskLeases, Propose
from raftkv.replica.leases import LeaseAsks, LeaseQuestion
from tests.simulation.clusters.cluster import Cluster
from tests.simulation.clusters.lease_clients import LeaseCall
from tests.simulation.clusters.member import SimulatedMember
from tests.simulation.clusters.network import CALM
from tests.simulation.clusters.world import MILLISECOND, SECOND, Violation

FOR_EVER = 10_000 * SECOND
STEADY_WITHIN = 60 * SECOND
STEADY_FOR = 6 * SECOND
"""More than ten election timeouts, and three times the lease's TTL."""
LEASE_TTL_S = 2
ASK_EVERY = SECOND // 2
ANSWER_WITHIN = 4 * SECOND


class _Liveness(Cluster):
    def run(self) -> None:
        """Raise ``Violation`` unless the healthy members serve steadily in time."""
        world = self.world
        self.operations.may_change = False  # a quorum stays one
        self._bootstrap(world.choose([2, 3, 3, 3, 4, 5, 5]))
        self.clients.start(world.between(0, 4), 500 * MILLISECOND)
        self.faults.start(world.choose([500, 2500]) * MILLISECOND)
        world.run_until(world.between(SECOND // 10, 8 * SECOND))
        self.clients.is_open = self.faults.is_active = False
        healthy = self._switch()
        give_up = world.now + STEADY_WITHIN
        while trouble := self._find_trouble(healthy):
            world.tell(f"liveness: {trouble}")
            if world.now >= give_up:
                raise Violation(f"liveness {self}: {trouble}")

    def _switch(self) -> list[SimulatedMember]:
        """Set the faults that last, and return the members that must serve."""
        raise NotImplementedError

    def _find_trouble(self, healthy: list[SimulatedMember]) -> str:
        """Watch one period; return what went wrong first."""
        terms = [one.replica.views.term for one in healthy]
        served = [one for one in healthy if self._is_in_touch(one)]
        if not served:
            self.world.run_until(self.world.now + ASK_EVERY)
            return "no healthy member has a leader"
        grant = LeaseCall(2_000_000 + self.world.now, LEASE_TTL_S, self.world.now, is_grant=True)
        served[0].submit(Propose((encode_grant(grant.lease_id, grant.ttl_s),), (grant,)))
        has_lease = lambda: grant.lease_id in served[0].machine.lessor.leases  # noqa: E731 - read twice
        if not self._wait(has_lease, ANSWER_WITHIN, 50 * MILLISECOND):
            return "nothing is committed"
        requests = []
        for _ in range(STEADY_FOR // ASK_EVERY):
            self._renew(self.world.choose(served), grant.lease_id)
            for member in served:
                requests += [
                    self.clients.request(0, member, is_write=one) for one in (True, False)
                ]
            self.world.run_until(self.world.now + ASK_EVERY)
            if terms != [one.replica.views.term for one in healthy]:
                return "elections go on"
        if not has_lease():
            return "a renewed lease expired"
        self._wait(lambda: all(one.is_done for one in requests), ANSWER_WITHIN, 50 * MILLISECOND)
        failed = next((one for one in requests if not one.has_succeeded), None)
        return f"{failed} failed" if failed else ""

    def _is_in_touch(self, member: SimulatedMember) -> bool:
        """Whether it must serve. A faulty member may go on leading, if it reaches a quorum."""
        for leader in self.members.values():
            pair = leader.member_id, member.member_id
            is_current = leader.leads and leader.replica.views.term >= member.replica.views.term
            if is_current and self.network.cut.isdisjoint((pair, pair[::-1])):
                return True
        return False

    def _renew(self, member: SimulatedMember, lease_id: int) -> None:
        call = LeaseCall(lease_id, LEASE_TTL_S, self.world.now, is_grant=False)
        member.submit(AskLeases((LeaseQuestion(LeaseAsks.KEEP_ALIVE, lease_id, call),)))


class HealthyQuorum(_Liveness):
    """One quorum heals. The other members keep their faults for ever, and get more."""

    def __str__(self) -> str:
        return "of a healthy quorum"

    def _switch(self) -> list[SimulatedMember]:
        world, members = self.world, list(self.members.values())
        members.sort(key=lambda one: world.below(100) + 60 * one.leads)
        size = len(members) // 2 + 1
        quorum = members[:size]
        world.tell(f"liveness: members {[one.member_id for one in quorum]} heal")
        self.network.weather = CALM
        self.network.cut -= set(permutations([one.member_id for one in quorum], 2))
        for member in quorum:
            self.faults.heal_member(member)
        for member in members[size:]:
            self._keep_faulty(member)
        return quorum

    def _keep_faulty(self, member: SimulatedMember) -> None:
        world, own = self.world, member.member_id
        if member.disk.stalled_until > world.now or world.happens(0.4):
            world.tell(f"liveness: the disk of member {own} hangs")
            member.disk.stalled_until = FOR_EVER
        if member.paused_until > world.now or world.happens(0.1):
            world.tell(f"liveness: member {own} is frozen")
            member.paused_until = member.frozen_until = FOR_EVER
        outward = {(own, other) for other in self.members if other != own}
        inward = {pair[::-1] for pair in outward}
        some = {pair for pair in sorted(outward | inward) if world.happens(0.3)}
        self.network.cut |= world.choose([set(), outward, inward, some])
        world.tell(f"liveness: the network cuts {sorted(self.network.cut)}")


class SlowDisks(_Liveness):
    """Everything heals, but each sync of each member takes up to two election timeouts."""

    def __str__(self) -> str:
        return "with slow disks"

    def _draw_settings(self) -> RaftSettings:
        """With shrunken windows, a member could take only one entry for each sync."""
        return RaftSettings()

    def _switch(self) -> list[SimulatedMember]:
        self.faults.heal()
        sync = self.world.between(200, 1000) * MILLISECOND
        self.world.tell(f"liveness: every sync takes {sync} us")
        for member in self.members.values():
            member.disk.slow_sync = sync
            if member.leads and self.world.happens(0.5):
                member.crash()
                member.start()
        return list(self.members.values())
