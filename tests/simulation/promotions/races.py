"""Promotions whose threads, requests and entries hang at any step, and go on at any other.

Meanwhile leaders change, return and die, clients write, and operators promote again, rehearse, use
force, and end an etcd's alarm when the manual lets them. Everything of a member's part runs as it is,
but for the thread that takes changes.
"""

from __future__ import annotations

import queue
import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from typing import Any, TypeVar, cast

import pytest

from etcdwire import messages as m
from etcdwire.errors import ApiError, Code
from etcdwire.own_services.standby import SERVICE
from etcdwire.protobuf import Message
from kvclient import KvClientError, RequestError
from raftkv.api.waiters import OwnWaiter
from raftkv.replica.state.standby import Phase, StandbyCommand, StandbyOp, encode_standby
from raftkv.replication import poller, promotion, proposals, raftkvd_stop, replicator, tasks
from raftkv.replication import standby as supervisor
from raftkv.replication.disk_space import DiskSpace
from raftkv.replication.standby import HAND_OVER_S
from tests.kit.one_member import make_standby
from tests.simulation.promotions.cluster import Cluster, SocketlessSource
from tests.simulation.promotions.link import Link, Reader
from tests.simulation.promotions.replicated import Standby
from tests.simulation.promotions.scheduler import (
    HOLDS_S,
    Event,
    Mailbox,
    Scheduler,
    Semaphore,
    Task,
)

TROUBLE_S = 20.0
R = TypeVar("R", bound=Message)


class Race:
    """The story of one seed."""

    def __init__(self, seed: int) -> None:
        self.chance = chance = random.Random(seed)
        self.scheduler = Scheduler(chance)
        self.is_etcd = seed % 3 > 0
        self.primary = Cluster(1, chance)
        self.primary.is_old_etcd = seed % 3 == 2
        self.standbys: list[Standby] = []
        self.decisive_share = chance.choice([0, 0.05, 0.2])
        """Of the calls that stop the primary or let it go on, and of their answers: so many hang."""
        self.open_count = 0
        """Of the promotions that were asked for, and are not known to have failed."""
        self.successes: list[Standby] = []
        """Those that have answered "Promoted"."""
        self.is_quiet = False
        self._part = make_standby(cast(Any, self.primary), self.scheduler.monotonic)
        self._writes_count = 0
        self._prospects: dict[Task, Callable[[], bool]] = {}
        """Whether a switch may succeed."""
        self._raisers: dict[int, Task] = {}
        """By the mark of an alarm."""
        self.was_decisive = False
        """Whether a decisive call has just been answered."""
        self._trouble_share = chance.choice([0.02, 0.05, 0.15])
        """Of the steps of threads."""
        troubles = [self._elect, self._regain, self._lose_quorum, self._restart, self._force]
        self._troubles = chance.sample(troubles, chance.randint(1, 3))

    def install(self, patch: pytest.MonkeyPatch) -> None:
        """Let the product's threads and clocks be those of the scheduler."""
        scheduler = self.scheduler
        lock = partial(Semaphore, scheduler)
        threads = SimpleNamespace(Semaphore=lock, Lock=lock, Event=partial(Event, scheduler))
        queues = SimpleNamespace(SimpleQueue=partial(Mailbox, scheduler), Empty=queue.Empty)

        def spawn(name: str, run: Any) -> Any:
            host = run.__self__._target
            task = host.start_thread(name, run)
            self._prospects[task] = partial(host.cluster.may_succeed, task, host.term)
            return SimpleNamespace(is_alive=lambda: not task.is_done)

        def raise_again(_: str) -> None:
            raise  # noqa: PLE0704 - called where an exception is handled

        for module in (raftkvd_stop, poller, promotion):
            patch.setattr(module, "time", scheduler)
        for module in (proposals, tasks):
            patch.setattr(module, "threading", threads)
        patch.setattr(supervisor, "spawn", spawn)
        patch.setattr(poller._LOG, "exception", raise_again)
        patch.setattr(proposals, "queue", queues)
        patch.setattr(replicator, "Replicator", lambda *given: Reader(self, given[0], given[2]))
        patch.setattr(poller, "Source", lambda _: SocketlessSource(Link(self)))
        patch.setattr(poller, "request_users", lambda _: None)
        patch.setattr(poller, "has_changed", lambda *_, **__: False)
        patch.setattr(supervisor, "ask_disks", lambda *_, **__: DiskSpace())

    def run(self) -> None:
        scheduler = self.scheduler
        ids = self.chance.choice([[2], [2], [2], [2, 3], [2, 2]])
        try:
            self.standbys = [Standby(scheduler, one, self.check) for one in ids]
            scheduler.hold_share = self.chance.choice([0, 0.001, 0.004])
            scheduler.after_turn = self._interfere
            scheduler.later(self.chance.uniform(0, 4), self._pass_time)
            scheduler.run(TROUBLE_S, lambda: any(one.has_taken_over for one in self.standbys))
            self._settle()
        finally:
            scheduler.close()

    def ask_primary(self, path: bytes, request: Message, response: type[R]) -> R:
        if self.is_etcd and path.startswith(SERVICE):
            raise RequestError(Code.UNIMPLEMENTED, "unknown service")
        return self.primary.ask(path, request, response)

    def note_alarm(self, request: m.AlarmRequest) -> None:
        """It is sent. That an end does no harm in this order is not enough: it may arrive at any time."""
        task = cast(Task, self.scheduler.task)
        if request.action == m.AlarmAction.ACTIVATE:
            self._raisers[request.memberID] = task
        elif request.action == m.AlarmAction.DEACTIVATE and not task.is_killed:
            raiser = self._raisers[request.memberID]
            assert raiser is task or not self._prospects[raiser](), "both may take writes"

    @property
    def is_stopped(self) -> bool:
        machine = self.primary.machine
        return machine.state.standby.phase != Phase.PRIMARY or machine.state.alarms.is_corrupt

    def check(self) -> None:
        """A standby that took over as planned, or says so, has all that the primary will ever have."""
        heirs = [one for one in self.standbys if one.promotion or one in self.successes]
        assert len(heirs) <= 1, "two have taken over"
        for heir in heirs:
            ours, theirs = heir.truth.machine.state, self.primary.machine.state
            assert self.open_count, "each promotion was said to have failed"
            assert heir.has_taken_over
            assert self.is_stopped, "both take writes"
            assert ours.standby.promoted_at == theirs.kv.revision, "changes are missing"
            assert ours.lessor.leases.keys() == theirs.lessor.leases.keys()

    def write(self) -> None:
        self.check()
        self._writes_count += 1
        with suppress(KvClientError):
            if self._writes_count % 8:
                self.primary.ask(b"/etcdserverpb.KV/Put", m.PutRequest(b"k"), m.PutResponse)
            elif self.primary.machine.state.lessor.leases:
                request = m.LeaseRevokeRequest(*self.primary.machine.state.lessor.leases)
                self.primary.ask(
                    b"/etcdserverpb.Lease/LeaseRevoke", request, m.LeaseRevokeResponse
                )
            else:
                grant = m.LeaseGrantRequest(600, self._writes_count)
                self.primary.ask(b"/etcdserverpb.Lease/LeaseGrant", grant, m.LeaseGrantResponse)

    def _pass_time(self) -> None:
        self._part.tick()
        if not self.is_quiet:
            self.write()
            self._choose([self._promote] * 3 + [self._rehearse])
        self.scheduler.later(self.chance.uniform(0.2, 1.5), self._pass_time)

    def _interfere(self, task: Task) -> None:
        """Most of what can go wrong does so while the primary is stopped."""
        scheduler, chance = self.scheduler, self.chance
        task.hold_share = 0
        if self.is_quiet or task.name == "replicator":
            return
        is_look, disturb = task.name == "poller", partial(self._choose, [self._disturb])
        share = self._trouble_share * (8 if self.was_decisive else 1)
        self.was_decisive = False
        if not self.is_stopped:
            if is_look and chance.random() < self._trouble_share / 2:
                task.hold_share = 1
                scheduler.later(0, disturb)
        elif chance.random() < share:
            task.hold_share = chance.random() < 0.3
            scheduler.later(0, chance.choice([scheduler.release, scheduler.hurry, disturb]))
        elif is_look:
            task.hold_share = self._trouble_share

    def _disturb(self, standby: Standby) -> None:
        """An operator may promote at once: before or after the members' next tick."""
        self.chance.choice(self._troubles)(standby)
        if self.chance.random() < 0.7:
            for member in standby.members:
                member.part.tick()
        if self.chance.random() < 0.6:
            self._promote(standby)

    def _choose(self, deeds: Sequence[Callable[[Standby], None]]) -> None:
        self.chance.choice(deeds)(self.chance.choice(self.standbys))

    def _elect(self, standby: Standby) -> None:
        standby.elect(self.chance.choice(standby.members))

    def _regain(self, standby: Standby) -> None:
        standby.elect(standby.leader or standby.members[0])

    def _lose_quorum(self, standby: Standby) -> None:
        standby.lose_quorum()

    def _restart(self, standby: Standby) -> None:
        standby.restart(standby.leader or self.chance.choice(standby.members))

    def _force(self, standby: Standby) -> None:
        if standby.leader is not None and (self.is_stopped or self.chance.random() < 0.1):
            command = StandbyCommand(StandbyOp.PROMOTE, is_forced=True)
            standby.leader.propose(encode_standby(command), OwnWaiter())

    def _rehearse(self, standby: Standby) -> None:
        if standby.leader is not None:
            standby.leader.part.switch_over(lambda _: None, is_rehearsal=True)

    def _promote(self, standby: Standby) -> None:
        if leaders := [member for member in standby.members if member.believes_to_lead]:
            self.open_count += 1
            hear = partial(self._hear, standby)
            self.chance.choice(leaders).part.switch_over(hear, is_rehearsal=False)

    def _hear(self, standby: Standby, result: ApiError | float) -> None:
        if isinstance(result, float):
            self.successes.append(standby)
            assert standby.promotion or not self.is_etcd, "the end of the alarm may be on its way"
        elif "took over already" in result.message:
            assert standby.has_taken_over, result.message
        elif result.code != Code.UNAVAILABLE:
            self.open_count -= 1
            if "alarm disarm" in result.message and not self.open_count:
                self._disarm()
        elif "the primary has stopped" in result.message:
            assert self.primary.machine.state.standby.phase == Phase.RETIRED, result.message
        self.check()
        while self.chance.random() < 0.5:
            self.scheduler.release()

    def _disarm(self) -> None:
        for member_id, kind in list(self.primary.machine.state.alarms.active):
            self.primary.set_alarm(m.AlarmAction.DEACTIVATE, member_id, m.AlarmType(kind))

    def _settle(self) -> None:
        """Nothing hangs any more: one cluster takes writes, and a promotion works."""
        scheduler = self.scheduler
        self.is_quiet, self.decisive_share, scheduler.hold_share = True, 0, 0
        for _ in range(5):
            while scheduler.release():
                scheduler.run(self.chance.choice([0, 0.01]))
            scheduler.run(1)
        if not self._count_primaries():
            scheduler.run(max(HOLDS_S) + HAND_OVER_S, lambda: self._count_primaries() > 0)
        assert self._count_primaries(), "no cluster takes writes"
        self.check()
        for _ in range(5):
            if not any(one.has_taken_over for one in self.standbys):
                self._promote(self.standbys[0])
                scheduler.run(max(HOLDS_S), lambda: bool(self.successes))
        assert any(one.has_taken_over for one in self.standbys), "no promotion works"

    def _count_primaries(self) -> int:
        return (not self.is_stopped) + sum(one.has_taken_over for one in self.standbys)


def run_race(seed: int) -> Race:
    race = Race(seed)
    with pytest.MonkeyPatch.context() as patch:
        race.install(patch)
        race.run()
    return race
