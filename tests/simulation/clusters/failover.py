"""One leader after the other is lost, on an otherwise healthy network: no survivor's client may notice."""

from __future__ import annotations

from dataclasses import replace

from raftkv.raft.messages import Message
from raftkv.raft.settings import RaftSettings
from raftkv.replica.effects import Effects, Rejection
from raftkv.replica.inputs import Gone, PeerLevel, TransferLeadership
from raftkv.values import MemberId
from tests.simulation.clusters.clients import Operation
from tests.simulation.clusters.cluster import Cluster
from tests.simulation.clusters.lease_clients import LeaseCall
from tests.simulation.clusters.member import SimulatedMember
from tests.simulation.clusters.network import Network
from tests.simulation.clusters.world import MILLISECOND, SECOND, Violation, World

FAILOVERS = 4
CALM = 3 * SECOND
"""Between two faults: longer than a proposal's deadline."""
_CERTAIN = Rejection.NO_LEADER, Rejection.OVERLOADED


class Connections(Network):
    """Like TCP: what arrives at all arrives once, and in order."""

    def __init__(self, world: World, deliver) -> None:
        super().__init__(world, deliver)
        self._last: dict[tuple[int, int], int] = {}

    def send(self, sender: int, to: int, message: Message) -> None:
        now = self._world.now
        at = self._last[sender, to] = max(now + self._delay(), self._last.get((sender, to), 0))
        self._world.after(at - now, self._arrive, sender, to, self._pass_codec(message))


class Failovers(Cluster):
    """With ``is_strained``, leaders are overloaded and quorums are lost: errors have to be true."""

    def __init__(self, world: World, *, is_strained: bool) -> None:
        self._is_strained = is_strained
        super().__init__(world)
        self.network = Connections(world, self._deliver)
        self._lost: SimulatedMember | None = None

    def _draw_settings(self) -> RaftSettings:
        settings = RaftSettings()
        return replace(settings, max_uncommitted_bytes=200) if self._is_strained else settings

    def run_failovers(self) -> int:
        """Return how many requests were served."""
        world = self.world
        self._bootstrap(world.choose([3, 3, 5]))
        world.run_until(CALM)
        self.clients.start(6, 100 * MILLISECOND)
        self.lease_clients.start(3)
        faults = [self._kill, self._silence, self._transfer, self._fail_to_transfer]
        for _ in range(FAILOVERS):
            world.run_until(world.now + world.between(SECOND // 4, SECOND // 2))
            (leader,) = (member for member in self.members.values() if member.leads)
            world.choose(faults + [self._lose_quorum] * self._is_strained)(leader)
            world.run_until(world.now + CALM)
            self._heal()
        self.clients.is_open = self.lease_clients.is_open = False
        self._wait(self._is_settled, 20 * SECOND, SECOND // 2)
        self.watching.durability.check_end(self._ends())
        return self.clients.completed_count

    def _others(self, member: SimulatedMember) -> list[SimulatedMember]:
        return [other for other in self.members.values() if other is not member]

    def _kill(self, leader: SimulatedMember) -> None:
        self._lost = leader
        leader.crash()
        for other in self._others(leader):
            self.world.after(10 * MILLISECOND, other.submit, Gone(MemberId(leader.member_id)))

    def _silence(self, member: SimulatedMember) -> None:
        self._lost = member
        for other in self._others(member):
            pair = member.member_id, other.member_id
            self.network.cut |= {pair, pair[::-1]}

    def _transfer(self, leader: SimulatedMember) -> SimulatedMember:
        successor = self.world.choose(self._others(leader))
        leader.submit(TransferLeadership(MemberId(successor.member_id), None))
        return successor

    def _fail_to_transfer(self, leader: SimulatedMember) -> None:
        self._silence(self._transfer(leader))

    def _lose_quorum(self, _: SimulatedMember) -> None:
        for member in self.members.values():
            self._silence(member)
        self.world.run_until(self.world.now + CALM)

    def _heal(self) -> None:
        cut, self.network.cut = self.network.cut, set()
        for sender, to in sorted(cut):
            self.members[sender].submit(PeerLevel(MemberId(to), self.members[to].level))
        if self._lost is not None and not self._lost.is_running:
            self._lost.start()
        self.world.run_until(self.world.now + CALM)
        self._lost = None

    def on_effects(self, member: SimulatedMember, effects: Effects) -> None:
        for rejected in effects.rejected:
            for waiter in rejected.waiters:
                is_write = isinstance(waiter, Operation) and waiter.is_write
                if is_write and rejected.reason in _CERTAIN:
                    self.watching.applied.deny(waiter.number)
                if not self._is_strained and member is not self._lost:
                    self._judge(member, waiter, rejected.reason, is_proposal=rejected.is_proposal)
        self.clients.on_effects(member, effects)
        self.lease_clients.on_effects(member, effects)

    def _judge(
        self, member: SimulatedMember, waiter: object, reason: Rejection, *, is_proposal: bool
    ) -> None:
        """Questions wait for two election timeouts, which the election after a silence may exceed."""
        is_silent = bool(self.network.cut)
        if isinstance(waiter, Operation | LeaseCall) and (is_proposal or not is_silent):
            raise Violation(f"failover: member {member.member_id} fails {waiter}: {reason.value}")
