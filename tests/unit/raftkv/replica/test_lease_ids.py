"""A lease ID that is granted again: what the leader decided of the former lease leaves it alone."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Sequence

import pytest

from raftkv.lease import limits
from raftkv.lease.clock import RETRY_MS
from raftkv.lease.lessor import Expired
from raftkv.raft.settings import RaftSettings
from raftkv.replica.codecs.commands import CommandKind, encode_as_user, encode_grant, encode_revoke
from raftkv.replica.inputs import AskLeases, Boot, Input, Persisted, Propose, Tick
from raftkv.replica.leases import LeaseAnswer, LeaseAsks, LeaseQuestion
from raftkv.replica.members.membership import bootstrap_entries
from raftkv.replica.state.machine import Machine
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.step import Replica
from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.v2.tree import TreeV2
from raftkv.values import Index, Member, MemberId, Term

TICK_MS = 500
WAYS = ("grant", "grant", "revoke", "keep", "tick", "tick", "stall", "own", "sync", "sync")


class Promises(Machine):
    """Sees that no entry takes from a lease what it was granted."""

    def __init__(self) -> None:
        super().__init__(ReplicatedState(KeyValueStore(NoRows()), TreeV2()))
        self.now_ms = 0
        self._until_ms: dict[int, int] = {}

    def promise(self, lease_id: int, until_ms: int) -> None:
        self._until_ms[lease_id] = max(self._until_ms[lease_id], until_ms)

    def apply(
        self, index: Index, term: Term, commands: Sequence[bytes], local: bool, /
    ) -> Sequence[object]:
        results: list[object] = []
        leases = self.lessor.leases
        for command in commands:
            before = set(leases)
            results += super().apply(index, term, [command], local)
            if isinstance(results[-1], Expired):  # the audit log names these
                assert sorted(results[-1].lease_ids) == sorted(before - leases.keys())
            for one in leases.keys() - before:
                self._until_ms[one] = self.now_ms + leases[one].granted_s * 1000
            for one in before:
                left_ms = leases[one].remaining_s * 1000 if one in leases else 0
                if command[0] in (CommandKind.LEASE_EXPIRE, CommandKind.LEASE_CHECKPOINT):
                    assert self.now_ms + left_ms >= self._until_ms[one], f"{one} ends early"
        return results


class SlowDisk:
    """A cluster of one, whose writes end when the test says so."""

    def __init__(self) -> None:
        self.machine = Promises()
        entries = bootstrap_entries([Member(MemberId(1))])
        boot = Boot(MemberId(1), 1, (1, 0, 1), entries=entries)
        self._replica = Replica(RaftSettings(), boot, self.machine, seed=1)
        self._writes: deque[int] = deque()
        self.own: list[bytes] = []
        """What the leader wants to have proposed in the next turn."""
        for _ in range(30):
            self.tick()
            self.sync()

    def _step(self, happened: Input) -> None:
        effects = self._replica.step(happened)
        self._writes += [write.sequence for write in effects.persist]
        self.own += effects.propose
        for asked, answer in effects.lease_answers:
            assert isinstance(asked, tuple)
            assert isinstance(answer, LeaseAnswer)
            if answer.left_s:
                self.machine.promise(asked[0], asked[1] + answer.left_s * 1000)

    def keep_alive(self, lease_id: int) -> None:
        asked = (lease_id, self.machine.now_ms)
        self._step(AskLeases([LeaseQuestion(LeaseAsks.KEEP_ALIVE, lease_id, asked)]))

    def propose(self, *commands: bytes) -> None:
        self._step(Propose(commands, commands))

    def turn(self, *commands: bytes) -> None:
        """Propose the leader's own commands, behind these."""
        own, self.own = self.own, []
        if commands or own:
            self.propose(*commands, *own)

    def tick(self, count: int = 1) -> None:
        for _ in range(count):
            self.turn()
            self.stall()

    def stall(self, count: int = 1) -> None:
        """Time passes, as in a long turn, before the leader's own commands are proposed."""
        for _ in range(count):
            self.machine.now_ms += TICK_MS
            self._step(Tick(self.machine.now_ms))

    def sync(self, count: int = 1000) -> None:
        while self._writes and (count := count - 1) >= 0:
            self._step(Persisted(self._writes.popleft()))

    def list_granted(self) -> dict[int, int]:
        return {one.lease_id: one.granted_s for one in self.machine.lessor.leases.values()}


def with_expired() -> SlowDisk:
    """The expiry of two leases is decided, and not proposed yet."""
    member = SlowDisk()
    member.propose(encode_grant(7, 2), encode_grant(8, 2))
    member.sync()
    while not member.own:
        member.tick()
    return member


def test_an_expiry_that_is_proposed_again_ends_no_later_lease() -> None:
    member = with_expired()
    member.turn()
    member.propose(encode_grant(7, 600))
    member.tick(RETRY_MS // TICK_MS + 1)
    member.sync()
    assert member.list_granted() == {7: 600}


def test_an_expiry_that_is_decided_twice_before_it_is_proposed_ends_no_later_lease() -> None:
    member = with_expired()
    member.stall(RETRY_MS // TICK_MS)
    first, second = member.own
    member.propose(first, encode_grant(7, 600))
    member.propose(second)
    member.sync()
    assert member.list_granted() == {7: 600}


@pytest.mark.parametrize("where", ["applied", "in the log", "in its batch"])
def test_an_expiry_ends_no_lease_that_was_granted_since_it_was_decided(where: str) -> None:
    member = with_expired()
    anew = encode_as_user("u", 1, encode_revoke(7)), encode_as_user("u", 1, encode_grant(7, 600))
    if where == "in its batch":
        member.turn(*anew)
    else:
        member.propose(*anew)
        member.sync(where == "applied")
        member.turn()
    member.sync()
    assert member.list_granted() == {7: 600}


def test_grants_that_are_refused_do_not_keep_a_lease_alive() -> None:
    member = with_expired()
    member.turn(encode_grant(7, 600))
    member.sync()
    assert not member.list_granted()


def test_a_keep_alive_waits_for_a_checkpoint_behind_an_earlier_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "CHECKPOINT_EVERY_MS", 2000)
    member = SlowDisk()
    member.propose(encode_grant(7, 60))
    member.sync()
    while not member.own:
        member.tick()
    member.turn()
    member.sync()
    member.keep_alive(7)  # the checkpoint is undone, but the disk takes its time
    member.tick(60)
    for _ in range(100):
        member.sync(1)
        member.keep_alive(7)


@pytest.mark.parametrize("seed", range(20))
def test_every_lease_has_its_time_however_late_entries_are_applied(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CHECKPOINT_EVERY_MS", 2000)
    chance, member = random.Random(seed), SlowDisk()
    for _ in range(500):
        lease_id = chance.choice((7, 8))
        way = chance.choice(WAYS)
        if way == "grant":
            member.propose(encode_grant(lease_id, chance.choice((2, 2, 10))))
        elif way == "revoke" and chance.random() < 0.3:
            member.propose(encode_revoke(lease_id))
        elif way == "keep":
            member.keep_alive(lease_id)
        elif way == "tick":
            member.tick(chance.randrange(1, 5))
        elif way == "stall":
            member.stall(chance.randrange(1, 15))
        elif way == "own" and member.own:
            member.propose(member.own.pop(0))
        elif way == "sync":
            member.sync(chance.randrange(1, 12))
    member.sync()
    for _ in range(40):
        member.tick()
        member.sync()
    assert not member.list_granted()
