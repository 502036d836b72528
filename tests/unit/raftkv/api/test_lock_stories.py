"""Random stories of impatient callers of Lock and Campaign: no two ever hold the lock.

Each call may be at another member. So commands reach the log late, in any order or never, and a member
hears late that its caller has left.
"""

from __future__ import annotations

import random
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import pytest

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.protobuf import decode, encode
from raftkv.api.access import Caller
from raftkv.api.waiters import ReadyWaiter, ResultWaiter
from raftkv.replica.codecs.commands import CommandKind, encode_compact, encode_grant
from raftkv.replica.effects import Rejected, Rejection
from tests.kit.one_member import METHODS, Answer, OneMember
from tests.kit.sweeps import SWEEP

STORIES = 25 * SWEEP
STEPS = 300


class Delaying(OneMember):
    """Commands and reads wait until the story lets them happen."""

    def __init__(self, chance: random.Random) -> None:
        super().__init__()
        self.chance = chance
        self.delayed: list[Callable[[], None]] = []
        self.deleted_at: defaultdict[bytes, set[int]] = defaultdict(set)
        """By key, the revisions that its unlocks have left the store at."""

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        self.delayed.append(partial(self._carry_out, command, waiter))

    def _carry_out(self, command: bytes, waiter: ResultWaiter) -> None:
        """A member may apply further entries before it answers."""
        answer = partial(waiter.applied, self.apply(command))
        if command[0] == CommandKind.DELETE_RANGE:
            key = decode(m.DeleteRangeRequest, command[1:]).key
            self.deleted_at[key].add(self.machine.state.kv.revision)
        if self.chance.random() < 0.3:
            self.delayed.append(answer)
        else:
            answer()

    def read(self, waiter: ReadyWaiter) -> None:
        fail = partial(waiter.rejected, Rejected([], Rejection.LEADER_CHANGED))
        self.delayed.append(fail if self.chance.random() < 0.2 else waiter.ready)

    def do_one(self) -> None:
        """More often a new one, so that some wait very long."""
        if self.delayed:
            count = len(self.delayed)
            self.delayed.pop(max(self.chance.randrange(count) for _ in range(2)))()


@dataclass
class Leaving(Answer):
    """A call whose caller may leave."""

    has_left: bool = False

    def on_close(self, callback: Callable[[], None] | None) -> None:
        if callback is not None and self.has_left:
            callback()
        else:
            self.closed = callback

    def leave(self) -> None:
        self.has_left = True
        if self.closed is not None:
            self.closed()


@dataclass
class Candidate:
    """One lease, and the only call of it whose answer counts."""

    lease: int
    asking: Leaving | None = None
    unlocking: Answer | None = None

    @property
    def key(self) -> bytes:
        return b"l/%x" % self.lease

    @property
    def is_holding(self) -> bool:
        return self.asking is not None and self.asking.body is not None

    def act(self, member: Delaying, method: str) -> None:
        """Ask, give up or unlock. It waits for an unlock, which could else end its next turn."""
        if self.unlocking is not None and self.unlocking.body is None:
            return
        if self.asking is None:
            value = member.chance.choice((b"a", b"b"))
            request = (
                ml.LockRequest(b"l", self.lease)
                if method == "Lock"
                else ml.CampaignRequest(b"l", self.lease, value)
            )
            self.asking = Leaving()
            member.call_bytes(METHODS[method], encode(request), Caller(), self.asking)
            return
        if self.is_holding:
            self.unlocking = member.call("Unlock", ml.UnlockRequest(self.key))
        else:
            member.delayed.append(self.asking.leave)
        self.asking = None


def revision_of(answer: Answer) -> int:
    """That of its header, which comes first in all kinds."""
    header = decode(ml.UnlockResponse, answer.body or b"").header
    return header.revision if header is not None else 0


def tell(seed: int, method: str) -> int:
    """One story; in how many of its steps the lock was held."""
    chance = random.Random(seed)
    member = Delaying(chance)
    kv = member.machine.state.kv
    candidates = [Candidate(lease) for lease in range(1, chance.choice((3, 4)))]
    for one in candidates:
        member.apply(encode_grant(one.lease, 100))
    impatience = chance.choice((0.2, 0.35, 0.5))
    held_count = 0
    first_since: dict[bytes, int] = {}
    for _ in range(STEPS):
        if chance.random() < impatience:
            chance.choice(candidates).act(member, method)
        elif chance.random() < 0.02:
            member.apply(encode_compact(kv.revision))
        else:
            member.do_one()
        member.deliver()
        holders = [one.key for one in candidates if one.is_holding]
        queue = sorted((kv.index.revisions(one.key)[1], one.key) for one in candidates)
        first = [key for created, key in queue if created][:1]
        assert holders in ([], first), f"seed {seed}"
        first_since = {key: first_since.get(key, kv.revision) for key in first}
        held_count += len(holders)
        for one in candidates:
            if one.asking is not None and one.is_holding:
                assert revision_of(one.asking) >= first_since[one.key], f"seed {seed}"
            if one.unlocking is not None and one.unlocking.body is not None:
                assert revision_of(one.unlocking) in member.deleted_at[one.key], f"seed {seed}"
    return held_count


@pytest.mark.parametrize("method", ["Lock", "Campaign"])
def test_lock_holder_has_the_oldest_key(method: str) -> None:
    assert sum(tell(seed, method) for seed in range(STORIES)) > STORIES
