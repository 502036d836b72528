"""A standby of three members, each with its own state and the real ``Standby``. Raft is a model.

Entries are committed and applied late. A leader that was replaced hears of it late, and its successor
has any beginning of what it had not committed.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace
from typing import Any, cast

from etcdwire.protobuf import decode
from raftkv.api.waiters import OwnWaiter, ReadyWaiter, ResultWaiter
from raftkv.replica.effects import Rejected, Rejection
from raftkv.replica.state.standby import Phase, StandbyCommand, StandbyOp, encode_standby
from raftkv.server.settings.config import check
from raftkv.server.settings.flags import read
from raftkv.values import NO_MEMBER, MemberId, Term
from tests.kit.one_member import make_standby
from tests.simulation.promotions.cluster import Cluster
from tests.simulation.promotions.scheduler import Scheduler, Task

CONFIG = check(read(("--follow", "http://primary:2379"), {}))
TICK_S = 0.5
PROPOSAL_S = 2.5
"""Then its waiter gives up, although it may still be committed."""


@dataclass(eq=False)
class Entry:
    command: bytes
    waiter: ReadyWaiter
    sender: Task | None = None

    @property
    def is_promotion(self) -> bool:
        """A planned one."""
        command = decode(StandbyCommand, self.command[1:])
        return command.op == StandbyOp.PROMOTE and not command.is_forced


class Member(Cluster):
    """One process."""

    def __init__(self, standby: Standby, member_id: int) -> None:
        super().__init__(standby.truth.cluster_id, standby.scheduler.chance)
        self.member_id, self.leader_id, self.term = MemberId(member_id), NO_MEMBER, Term(0)
        self.config = CONFIG
        self.loop = SimpleNamespace(call_soon_threadsafe=self._run_on_loop)
        self.part = make_standby(cast(Any, self), standby.scheduler.monotonic)
        self.tasks: list[Task] = []
        self.cluster, self._scheduler = standby, standby.scheduler
        self._waiting: list[Entry] = []
        self._is_applying = self._is_killed = False
        for entry in standby.committed:
            self.apply(entry.command)
        self._tick()

    def _run_on_loop(self, run: Callable[..., object], *given: object) -> None:
        self._scheduler.wait(lambda: True)
        run(*given)

    def _tick(self) -> None:
        if not self._is_killed:
            self.part.tick()
            self._scheduler.later(TICK_S, self._tick)

    @property
    def believes_to_lead(self) -> bool:
        return self.leader_id == self.member_id

    def start_thread(self, name: str, run: Callable[[], object]) -> Task:
        self.tasks.append(self._scheduler.spawn(name, run))
        return self.tasks[-1]

    def kill(self) -> None:
        self._is_killed = True
        for task in self.tasks:
            self._scheduler.kill(task)

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        assert self.believes_to_lead, "it would come behind what the next leader does"
        self._waiting.append(Entry(command, waiter, self._scheduler.task))
        self._scheduler.later(PROPOSAL_S, partial(self._reject, self._waiting[-1:]))
        if self.cluster.leader is self:
            self.cluster.append(self._waiting[-1])

    def hear_news(self) -> None:
        """Of who leads. What it has proposed before may still be applied, and it may hear of that."""
        standby = self.cluster
        leader_id = standby.leader.member_id if standby.leader else NO_MEMBER
        if (self.term, self.leader_id) != (standby.term, leader_id):
            self.term, self.leader_id = standby.term, leader_id
            self._scheduler.soon(partial(self._reject, list(self._waiting)), 0.01, 0.3)

    def _reject(self, entries: list[Entry]) -> None:
        for entry in entries:
            if entry in self._waiting:
                self._waiting.remove(entry)
                entry.waiter.rejected(Rejected((), Rejection.LEADER_CHANGED))

    def catch_up(self) -> None:
        if not self._is_applying and len(self.log) < len(self.cluster.committed):
            self._is_applying = True
            self._scheduler.soon(self._apply_next)

    def _apply_next(self) -> None:
        self.hear_news()
        entry = self.cluster.committed[len(self.log)]
        result = self.apply(entry.command)
        if entry in self._waiting:
            self._waiting.remove(entry)
            entry.waiter.applied(result)
            if entry.sender is not None:
                entry.sender.hold_share *= 4
        self._is_applying = False
        self.catch_up()


class Standby:
    """Its log, and who leads."""

    def __init__(
        self, scheduler: Scheduler, cluster_id: int, committed: Callable[[], None]
    ) -> None:
        """It has a copy of cluster 1, which is empty."""
        self.scheduler = scheduler
        self.truth = Cluster(cluster_id, scheduler.chance)
        """Has applied all that is committed."""
        self.committed: list[Entry] = []
        self.promotion: Entry | None = None
        """By which it has taken over, unless by force."""
        self.term = Term(1)
        self.leader: Member | None = None
        self.members: list[Member] = []
        self._pending: list[Entry] = []
        self._is_committing = False
        self._committed = committed
        self._take(Entry(encode_standby(StandbyCommand(StandbyOp.BEGIN)), OwnWaiter()))
        number = self.truth.machine.state.standby.number
        complete = StandbyCommand(StandbyOp.COMPLETE, number, source_id=1, revision=1)
        self._take(Entry(encode_standby(complete), OwnWaiter()))
        self.members = [Member(self, member_id) for member_id in (1, 2, 3)]
        self.elect(self.members[0])

    @property
    def has_taken_over(self) -> bool:
        return self.truth.machine.state.standby.phase == Phase.PRIMARY

    def may_succeed(self, switch: Task, term: int) -> bool:
        """Whether it has promoted this standby, or still could."""
        entries = [self.promotion] if self.has_taken_over else self._pending
        if any(entry and entry.is_promotion and entry.sender is switch for entry in entries):
            return True
        leads = self.leader is not None and term == self.term
        return leads and not (switch.is_done or self.has_taken_over)

    def append(self, entry: Entry) -> None:
        self._pending.append(entry)
        self._commit_soon()

    def _commit_soon(self) -> None:
        if self._pending and self.leader and not self._is_committing:
            self._is_committing = True
            hold_share = 0.5 * self._pending[0].is_promotion
            self.scheduler.soon(partial(self._commit, self.term), hold_share=hold_share)

    def _commit(self, term: Term) -> None:
        if term == self.term and self.leader:
            self._is_committing = False
            self._take(self._pending.pop(0))
            self._committed()
            self._commit_soon()

    def _take(self, entry: Entry) -> None:
        self.committed.append(entry)
        if isinstance(self.truth.apply(entry.command), tuple) and entry.is_promotion:
            self.promotion = entry
        for member in self.members:
            member.catch_up()

    def elect(self, leader: Member) -> None:
        """If that one leads already, another one has come between without its notice."""
        del self._pending[self.scheduler.chance.randint(0, len(self._pending)) :]
        self.term, self.leader, self._is_committing = Term(self.term + 1), leader, False
        leader.hear_news()
        for member in self.members:
            self.scheduler.soon(member.hear_news, hold_share=0.3)
        self._commit_soon()

    def lose_quorum(self) -> None:
        """The leader steps down, and a while later any member is elected."""
        former, self.leader = self.leader, None
        if former is not None:
            former.hear_news()
            self.scheduler.soon(self._elect_any, 0.5, 0.3)

    def _elect_any(self) -> None:
        if self.leader is None:
            self.elect(self.scheduler.chance.choice(self.members))

    def restart(self, member: Member) -> None:
        member.kill()
        self.members[self.members.index(member)] = Member(self, member.member_id)
        if self.leader is member:
            self.lose_quorum()
