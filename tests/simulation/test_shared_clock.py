"""The time that TTLs of version 2 end by, among members with wrong clocks that hang, restart and lead.

Members are the real clocks, and a link that keeps the order. A TTL may end early by a twentieth of its
length, and by ``Story.slack_ms`` for its write and for each change of leader. It counts from the request.
A member that has just caught up may be behind by as long as that took. One that leads before it has caught
up may take off a tenth of the time for which it had not heard its leader.

Machines of followers are also paused with all their clocks. Such a member leads only once it has caught up.
A member may start again with a clock that was put back, and lead; the next one leads once all have heard it.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import pytest

from raftkv.api.waiters import OnReady
from raftkv.server.process.steady_clock import (
    AHEAD_MS,
    APPROACH,
    NO_LAG,
    TELL_TIME_MS,
    Lag,
    SteadyClock,
    ToldTime,
)
from tests.kit.sweeps import list_seeds

pytestmark = pytest.mark.long

STEP_MS = 100
STORY_MS = 300_000
BEGIN_MS = 1_700_000_000_000
WRONG_MS = (0, 0, 3000, -3000, 3_600_000, -3_600_000, 86_400_000, -86_400_000)
SEEDS = list_seeds(100)


@dataclass
class Key:
    written_ms: int
    ttl_ms: int
    expires_ms: int
    may_lose_ms: int


class Member:
    """A process on a machine."""

    def __init__(self, story: Story, wrong_ms: int) -> None:
        self.story, self.wrong_ms = story, wrong_ms
        self.paused_ms = 0
        self.was_paused = self.is_ahead = False
        self.start(NO_LAG)

    def start(self, lag: Lag) -> None:
        story = self.story
        boot_ms = story.chance.randrange(10**7) - story.now_ms
        self.clock = SteadyClock(
            lambda: (BEGIN_MS + story.now_ms - self.paused_ms + self.wrong_ms) * 10**6,
            lambda: (boot_ms + story.now_ms - self.paused_ms) * 10**6,
            lag=lag,
        )
        self.told = ToldTime(self.clock, self._read)
        self.inbox: deque[tuple[int, Callable[[], None]]] = deque()
        self.late_until_ms = 0
        self.wakes_ms = self.tick_ms = self.troubled_ms = self.in_step_ms = story.now_ms

    def _read(self, waiter: OnReady) -> None:
        asked_ms = self.story.now_ms

        def answered() -> None:
            self.late_until_ms = 2 * self.story.now_ms - asked_ms
            waiter.ready()

        self.story.questions.append((self, answered))

    def send(self, arrive: Callable[[], None]) -> None:
        story = self.story
        self.inbox.append((story.now_ms + story.chance.randint(0, story.delay_ms), arrive))

    def step(self) -> None:
        """What has piled up comes in one by one, while clients write."""
        story = self.story
        if story.now_ms >= self.tick_ms:
            self.tick_ms = story.now_ms + TELL_TIME_MS
            story.tell_time(self)
        for _ in range(3):
            if self.inbox and self.inbox[0][0] <= story.now_ms:
                self.inbox.popleft()[1]()
        is_late = self.inbox and self.inbox[0][0] < story.now_ms - story.delay_ms
        if is_late or story.leader.wakes_ms > story.now_ms:
            self.troubled_ms = story.now_ms
        if story.now_ms - max(self.wakes_ms, self.troubled_ms) > 3 * story.slack_ms:
            self.in_step_ms, self.was_paused = story.now_ms, False


class Story:
    """One seed."""

    def __init__(self, seed: int) -> None:
        self.chance = chance = random.Random(seed)
        self.now_ms = 0
        self.delay_ms = chance.choice((0, 0, 300, 2000))
        self.slack_ms = TELL_TIME_MS + AHEAD_MS + 2 * (self.delay_ms + STEP_MS)
        self.is_skewed = chance.random() < 0.5
        self.questions: list[tuple[Member, Callable[[], None]]] = []
        self.keys: list[Key] = []
        self.heir: Member | None = None
        """Who leads as soon as it can."""
        self.ended_count = self.term = 0
        self.members = [
            Member(self, chance.choice(WRONG_MS)) for _ in range(chance.choice((1, 3, 5)))
        ]
        self._begin()
        if not self.is_skewed:
            for member in self.members:
                member.wrong_ms = 0  # a time server answers

    def _begin(self) -> None:
        """The first time is told at once, ahead of any entry."""
        self.leader = self.chance.choice(self.members)
        self.term += 1
        self.leader.told.tell(self.term, lambda _: True)
        for member in self.members:
            member.told.hear(self.term, self.leader.clock.now_ms())

    def tell_time(self, member: Member) -> None:
        member.clock.approach_time_of_day()
        if member is self.leader:
            member.told.tell(self.term, self._send_time)

    def _send_time(self, now_ms: int) -> bool:
        for other in self.members:
            if other is not self.leader:
                other.send(partial(self._hear, other, self.term, now_ms))
        return True

    def _hear(self, member: Member, term: int, told_ms: int) -> None:
        if term == self.term:
            member.told.hear(term, told_ms)
            member.is_ahead = False

    def _find_loss_ms(self, member: Member) -> int:
        return self.slack_ms + (self.now_ms - member.in_step_ms) * 2 // APPROACH

    def _disturb(self, member: Member) -> None:
        chance = self.chance
        kind = chance.choice(("hang", "hang", "pause", "lead", "set", "back", "restart"))
        if kind == "hang":
            member.wakes_ms = self.now_ms + chance.choice((500, 5000, 40_000))
        elif kind == "pause" and member is not self.leader and self.is_skewed:
            member.wakes_ms = self.now_ms + chance.choice((5000, 40_000))
            member.paused_ms += member.wakes_ms - self.now_ms
            member.was_paused = True
        elif kind == "lead":
            self._lead(member)
        elif kind == "set" and self.is_skewed:
            member.wrong_ms = chance.choice(WRONG_MS)
        elif kind == "back" and all(m.in_step_ms >= self.now_ms - STEP_MS for m in self.members):
            self._lead_from_behind(member)
        elif kind == "restart" and not any(m.was_paused or m.is_ahead for m in self.members):
            for key in self.keys:
                key.may_lose_ms += max(map(self._find_loss_ms, self.members))
            self.questions.clear()
            for one in self.members:
                if one.wakes_ms > self.now_ms:
                    one.clock.approach_time_of_day()
                one.start(one.clock.find_lag())
            self._begin()

    def _lead_from_behind(self, member: Member) -> None:
        if not self.is_skewed or any(m.was_paused or m.is_ahead for m in self.members):
            return
        member.wrong_ms = member.clock.now_ms() - BEGIN_MS - self.now_ms - 3_600_000
        member.start(NO_LAG)
        self._lead(member)
        for one in self.members:
            one.is_ahead = one is not member
        self._write(member)
        self.heir = self.chance.choice(self.members)

    def _lead(self, member: Member) -> None:
        if member.was_paused or any(one.is_ahead for one in self.members):
            return
        for key in self.keys:
            key.may_lose_ms += self._find_loss_ms(member)
        self.leader, self.heir = member, None
        self.term += 1
        self.tell_time(member)

    def _write(self, member: Member) -> None:
        go_on = partial(self._begin_ttl, member, self.term, self.now_ms)
        self.questions.append((member, go_on))

    def _begin_ttl(self, member: Member, term: int, asked_ms: int) -> None:
        leader = self.leader
        if term != self.term or leader.wakes_ms > self.now_ms:
            return  # not acknowledged
        ttl_ms = self.chance.choice((5000, 10_000, 60_000))
        may_lose_ms = ttl_ms // APPROACH + self._find_loss_ms(leader)
        may_lose_ms += max(member.late_until_ms - self.now_ms, 0)
        self.keys.append(Key(asked_ms, ttl_ms, member.clock.now_ms() + ttl_ms, may_lose_ms))

    def _serve(self) -> None:
        """As leader."""
        questions, self.questions = self.questions, []
        for member, answered in questions:
            member.send(answered)
        now_ms = self.leader.clock.now_ms()
        for key in [key for key in self.keys if key.expires_ms <= now_ms]:
            self.keys.remove(key)
            self.ended_count += 1
            assert self.now_ms - key.written_ms >= key.ttl_ms - key.may_lose_ms, key

    def run(self) -> None:
        chance = self.chance
        while self.now_ms < STORY_MS:
            self.now_ms += STEP_MS
            for member in self.members:
                if member.wakes_ms > self.now_ms:
                    continue
                has_woken = member.wakes_ms > self.now_ms - 2 * STEP_MS
                member.step()
                if member is self.heir or (has_woken and chance.random() < 0.1):
                    self._lead(member)
                if member is self.leader:
                    self._serve()
                if has_woken or chance.random() < 0.02:
                    self._write(member)
                if chance.random() < 0.003:
                    self._disturb(member)


def test_no_ttl_ends_early() -> None:
    ended_count = 0
    for seed in SEEDS:
        story = Story(seed)
        try:
            story.run()
        except AssertionError as error:
            pytest.fail(f"seed {seed} at {story.now_ms} ms: {error}")
        ended_count += story.ended_count
    assert ended_count > 50 * len(SEEDS)
