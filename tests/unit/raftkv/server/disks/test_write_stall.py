"""A member with a full store takes what reads need, and no values."""

from __future__ import annotations

import random

import pytest

from raftkv.raft.core import RaftCore
from raftkv.raft.log_view import LogView
from raftkv.raft.messages import Append
from raftkv.raft.random_numbers import RandomNumbers
from raftkv.raft.roles.leader import Leader
from raftkv.raft.settings import RaftSettings
from raftkv.replica.codecs.batch import encode_batch
from raftkv.replica.codecs.commands import CommandKind, encode_login
from raftkv.server.disks.pressure.write_stall import HAND_OVER_BYTES, HAND_OVER_EVERY_S, WriteStall
from raftkv.values import Entry, EntryKind, HardState, Index, MemberId, Term

PUT = bytes((CommandKind.PUT,))
LOGIN = encode_login("reader", 1, "token")
END = (10, 2)
"""Index and term of the follower's last entry."""


def append(term: int, commit: int, *commands: bytes) -> Append:
    data = encode_batch(1, 1, 1, commands) if commands else b""
    entry = Entry(Term(term), Index(11), EntryKind.COMMANDS, data)
    return Append(Term(term), Index(10), Term(2), Index(commit), (entry,))


def test_logins_are_taken_until_a_write_is_left_out() -> None:
    stall = WriteStall()
    assert stall.takes(append(2, 10, LOGIN), *END)
    assert not stall.takes(append(2, 10, LOGIN, PUT), *END)
    assert not stall.takes(append(2, 10, LOGIN), *END), "it would be rejected, and sent again"
    assert stall.takes(append(3, 11), *END), "the next leader may lack that write"


def test_a_new_leader_is_helped_to_its_first_commit_by_who_has_all_that_is_committed() -> None:
    assert WriteStall().takes(append(3, 10, PUT), *END)
    assert not WriteStall().takes(append(3, 11, PUT), *END)


def test_members_that_are_all_full_do_not_hand_over_in_a_circle() -> None:
    stall = WriteStall()
    assert stall.begins_hand_over(0, 5)
    assert not stall.begins_hand_over(HAND_OVER_BYTES - 1, 6)
    assert stall.begins_hand_over(HAND_OVER_BYTES, 7)
    assert stall.begins_hand_over(HAND_OVER_BYTES, 7 + HAND_OVER_EVERY_S)


class Members:
    """Raft cores on a network that loses nothing; some have a full store."""

    def __init__(self, size: int, seed: int) -> None:
        ids = [MemberId(number + 1) for number in range(size)]
        settings = RaftSettings(max_append_bytes=100)
        self.cores: dict[MemberId, RaftCore] = {}
        for one in ids:
            log = LogView(Index(0), Term(0), ())
            self.cores[one] = RaftCore(one, settings, RandomNumbers(seed + one), log, HardState())
            self.cores[one].set_configuration(ids, ())
        self.stalls: dict[MemberId, WriteStall] = {}

    def find_leader(self) -> Leader | None:
        newest = max(self.cores.values(), key=lambda core: core.state.term).state.term
        roles = [core.role for core in self.cores.values() if core.state.term == newest]
        return next((role for role in roles if isinstance(role, Leader)), None)

    def run(self, ticks: int, silent: int = 0) -> None:
        """One member may be cut off meanwhile."""
        for turn in range(4 * ticks):
            for sender, core in self.cores.items():
                if not turn % 4:
                    core.tick()
                if isinstance(core.role, Leader):
                    core.role.broadcast()
                if write := core.take_write(is_tick=False):
                    core.finish_writes(write.sequence)
                messages, core.state.outputs.messages = core.state.outputs.messages, []
                for to, message in messages:
                    if silent not in (sender, to) and self._takes(to, message):
                        self.cores[to].receive(sender, message)

    def _takes(self, member: MemberId, message: object) -> bool:
        stall, log = self.stalls.get(member), self.cores[member].state.log
        if stall is None or not isinstance(message, Append):
            return True
        return stall.takes(message, log.last, log.last_term)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(40))
def test_a_leader_can_answer_reads_whoever_is_full(seed: int) -> None:
    chance = random.Random(seed)
    members = Members(chance.choice((3, 5)), seed)
    members.run(60)
    for _ in range(8):
        members.stalls.setdefault(chance.choice([*members.cores]), WriteStall())
        leader = members.find_leader()
        assert leader is not None
        assert leader.has_committed_in_term
        for command in chance.choices((PUT, LOGIN), k=chance.randrange(8)):
            leader.append(EntryKind.COMMANDS, encode_batch(1, 1, 1, [command]), None)
            members.run(chance.randrange(2))
        members.run(chance.choice((0, 40)), silent=chance.choice([*members.cores]))
        members.run(60)
