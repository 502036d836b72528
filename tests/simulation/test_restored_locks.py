"""No candidate takes another's key for its own, although restores give revisions out again.

The client's recipes and the server's Election service run against one member's API. A restore goes back
to an earlier command; the candidates remember all that they were told.
"""

from __future__ import annotations

import random
from contextlib import suppress
from dataclasses import dataclass
from typing import TypeVar

import pytest

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.protobuf import decode
from kvclient import LockLostError, put
from kvclient.coordination.recipes import enter_queue, find_predecessor, write_guarded
from kvclient.methods.calls import Question
from tests.kit.one_member import OneMember
from tests.kit.sweeps import list_seeds

pytestmark = pytest.mark.long

T = TypeVar("T")
SEEDS = list_seeds(100)
STEPS = 80
PREFIX = b"room/"


class Restorable(OneMember):
    """Remembers its commands."""

    def __init__(self, commands: list[bytes]) -> None:
        super().__init__()
        self.commands: list[bytes] = []
        for command in commands:
            self.apply(command)

    def apply(self, command: bytes) -> object:
        self.commands.append(command)
        return super().apply(command)

    def ask(self, question: Question[T]) -> T:
        method = question.path.decode().rpartition("/")[2]
        return question.read(self.must(method, question.request, question.response))

    def list_queue(self) -> list[m.KeyValue]:
        rows = self.must("Range", m.RangeRequest(PREFIX, b"room0"), m.RangeResponse).kvs
        return sorted(rows, key=lambda row: row.create_revision)


@dataclass
class Candidate:
    lease_id: int
    key: bytes
    revision: int

    @property
    def leader_key(self) -> ml.LeaderKey:
        return ml.LeaderKey(b"room", self.key, self.revision, self.lease_id)


def enter(member: Restorable, lease_id: int) -> Candidate:
    member.must("LeaseGrant", m.LeaseGrantRequest(600, lease_id), m.LeaseGrantResponse)
    key = PREFIX + b"%x" % lease_id
    steps = enter_queue(key, None, lease_id)
    with suppress(StopIteration):
        steps.send(member.ask(next(steps)))
    row = member.machine.state.kv.latest(key)
    assert row is not None
    return Candidate(lease_id, key, decode(m.KeyValue, row).create_revision)


def act(member: Restorable, one: Candidate, way: str) -> None:
    """It succeeds just if its key is there, and changes no other."""
    before = member.list_queue()
    keys = [row.key for row in before]
    is_there = one.key in keys
    try:
        if way == "look":
            found = member.ask(find_predecessor(PREFIX, one.key, one.revision))
            assert is_there
            assert (found and found.key) == [None, *keys][keys.index(one.key)]
        elif way == "write":
            member.ask(write_guarded(one.key, one.revision, [put("guarded", "")], ()))
            assert is_there
        elif way == "proclaim":
            answer = member.call("Proclaim", ml.ProclaimRequest(one.leader_key, b"news"))
            assert (answer.error is None) == is_there
        elif way == "resign":
            member.must("Resign", ml.ResignRequest(one.leader_key), ml.ResignResponse)
        else:
            member.call("LeaseRevoke", m.LeaseRevokeRequest(one.lease_id))
    except LockLostError:
        assert not is_there
    after = member.list_queue()
    others = [row for row in before if row.key != one.key]
    assert [row for row in after if row.key != one.key] == others
    assert len(after) - len(others) == (is_there and way not in ("resign", "release"))


def check(chance: random.Random) -> None:
    member = Restorable([])
    candidates = [enter(member, 1)]
    for _ in range(STEPS):
        way = chance.choice(("look", "look", "write", "proclaim", "resign", "release"))
        draw = chance.random()
        if draw < 0.1:
            member = Restorable(member.commands[: chance.randint(0, len(member.commands))])
        elif draw < 0.4:
            candidates.append(enter(member, len(candidates) + 1))
        else:
            act(member, chance.choice(candidates), way)


def test_a_candidate_acts_only_on_its_own_key() -> None:
    failed = {}
    for seed in SEEDS:
        try:
            check(random.Random(seed))
        except AssertionError as error:
            failed[seed] = str(error).partition("\n")[0]
    assert not failed
