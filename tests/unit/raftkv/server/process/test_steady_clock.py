"""The time that TTLs of version 2 end by: steady, the leader's, and right in the end."""

from __future__ import annotations

import time
from dataclasses import dataclass, field

import pytest

from raftkv.api.waiters import OnReady
from raftkv.replica.codecs.commands import encode_expire
from raftkv.replica.effects import Rejected, Rejection
from raftkv.server.process.steady_clock import APPROACH, SteadyClock, ToldTime

S_NS = 10**9
DAY_S = 86_400
NOW_S = 1_700_000_000


@dataclass
class Machine:
    """What a clock reads: a time of day that can be set, and one that cannot."""

    wall_s: float = NOW_S
    boot_s: float = 5
    clock: SteadyClock = field(init=False)

    def __post_init__(self) -> None:
        self.clock = SteadyClock(lambda: int(self.wall_s * S_NS), lambda: int(self.boot_s * S_NS))

    def pass_time(self, seconds: float) -> None:
        self.wall_s += seconds
        self.boot_s += seconds

    @property
    def now_s(self) -> float:
        return self.clock.now_ms() / 1000


@pytest.mark.parametrize("jump_s", [DAY_S, -DAY_S])
def test_jumps_of_a_day_change_nothing(jump_s: int) -> None:
    machine = Machine()
    assert machine.now_s == NOW_S
    machine.wall_s += jump_s
    machine.pass_time(1)
    assert machine.now_s == NOW_S + 1


@pytest.mark.parametrize("wrong_s", [3600, -3600])
def test_who_began_with_a_wrong_time_becomes_right_slowly(wrong_s: int) -> None:
    machine = Machine(wall_s=NOW_S + wrong_s)
    machine.wall_s = NOW_S
    before_s = machine.now_s
    for _ in range(abs(wrong_s) * APPROACH // 10 - 1):
        machine.pass_time(10)
        machine.clock.approach_time_of_day()
        assert abs(machine.now_s - before_s - 10) <= 10 / APPROACH + 0.002
        assert machine.now_s != machine.wall_s
        before_s = machine.now_s
    for _ in range(3):
        machine.pass_time(10)
        machine.clock.approach_time_of_day()
    assert machine.now_s == machine.wall_s


def test_who_follows_has_the_leaders_time_and_goes_on_from_there() -> None:
    machine = Machine()
    machine.pass_time(30 * DAY_S)
    machine.clock.approach_time_of_day()
    machine.clock.follow((NOW_S + 7) * 1000)
    machine.pass_time(2)
    assert machine.now_s == NOW_S + 9
    machine.clock.approach_time_of_day()  # it leads now
    assert machine.now_s == NOW_S + 9 + 2 / APPROACH


@pytest.mark.parametrize(("wrong_s", "began_s"), [(-3600, NOW_S), (3600, NOW_S + 3600)])
def test_it_begins_no_earlier_than_what_is_known(wrong_s: int, began_s: int) -> None:
    clock = SteadyClock(lambda: (NOW_S + wrong_s) * S_NS, lambda: 5 * S_NS, known_ms=NOW_S * 1000)
    assert clock.now_ms() == began_s * 1000


def test_it_begins_with_the_time_of_day() -> None:
    assert abs(SteadyClock().now_ms() - time.time_ns() // 10**6) < 60_000


def test_a_clock_before_1970_begins_there() -> None:
    machine = Machine(wall_s=-(10**9))
    assert machine.now_s == 0
    machine.pass_time(2)
    machine.clock.approach_time_of_day()
    assert encode_expire(machine.clock.now_ms())
    assert 1.9 <= machine.now_s <= 2


class Follower(Machine):
    """One that has heard its leader once; both have the right time."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.reads: list[OnReady] = []
        self.told = ToldTime(self.clock, self.reads.append)
        self.hear(behind_s=0)

    def hear(self, *, behind_s: float, term: int = 1) -> None:
        self.told.hear(term, int((self.wall_s - behind_s) * 1000))


@pytest.mark.parametrize("wrong_s", [3600, -3600])
def test_the_first_time_that_is_told_counts_at_once(wrong_s: int) -> None:
    machine = Machine(wall_s=NOW_S + wrong_s)
    ToldTime(machine.clock, lambda _: None).hear(1, NOW_S * 1000)
    assert machine.now_s == NOW_S


@pytest.mark.parametrize("has_just_read", [False, True])
def test_times_that_waited_while_it_hung_do_not_set_it_back(has_just_read: bool) -> None:
    follower = Follower()
    if has_just_read:
        follower.hear(behind_s=0.5)
        follower.reads.pop().ready()
    follower.pass_time(30)
    for behind_s in range(29, 10, -1):
        follower.hear(behind_s=behind_s)
        assert follower.now_s == follower.wall_s
    assert len(follower.reads) == 1


def test_a_slow_link_does_not_set_it_back() -> None:
    follower = Follower()
    for _ in range(10):
        follower.hear(behind_s=1.5)
        follower.pass_time(1.5)
        while follower.reads:
            follower.reads.pop().ready()
        assert follower.now_s == follower.wall_s


def test_it_goes_back_to_a_leader_that_is_behind_once_a_read_is_answered() -> None:
    follower = Follower()
    follower.hear(behind_s=3600)
    follower.reads.pop().rejected(Rejected((), Rejection.NO_LEADER, is_proposal=False))
    follower.hear(behind_s=3600)
    assert follower.now_s == follower.wall_s
    follower.reads.pop().ready()
    for _ in range(3):
        follower.pass_time(1)
        follower.hear(behind_s=3600)
        assert follower.now_s == follower.wall_s - 3600
    assert not follower.reads


@pytest.mark.parametrize(("wrong_s", "began_s"), [(0, NOW_S - 3540), (-3600, NOW_S - 3600)])
def test_one_that_was_behind_begins_as_far_behind(wrong_s: int, began_s: int) -> None:
    """A minute later; but not before it ended, if the time of day is wrong again."""
    machine = Machine(wall_s=NOW_S - 3600)
    machine.wall_s = NOW_S
    lag = machine.clock.find_lag()
    clock = SteadyClock(lambda: (NOW_S + 60 + wrong_s) * S_NS, lambda: S_NS, lag=lag)
    assert clock.now_ms() == began_s * 1000


@pytest.mark.parametrize("has_led", [False, True])
def test_it_goes_back_at_once_as_far_as_a_new_leader_is_behind_the_last(has_led: bool) -> None:
    follower = Follower()
    follower.pass_time(60)
    if has_led:
        follower.told.tell(2, lambda _: True)
    else:
        follower.hear(behind_s=0, term=2)
    follower.pass_time(2)
    follower.hear(behind_s=3600, term=3)
    follower.hear(behind_s=0, term=2)  # it has waited
    assert follower.now_s == follower.wall_s - 3598
