"""However many streams read history, a turn of the loop ends in time and all of them catch up."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from raftkv.api.catch_ups import TURN_S, CatchUps

STEP_S = TURN_S / 10


class Loop:
    def __init__(self) -> None:
        self.soon: list[Callable[[], None]] = []
        self.now_s = 0.0
        self.catch_ups = CatchUps(self.soon.append, lambda: self.now_s)
        self.behind: dict[int, float] = {}
        """Steps that each stream still needs."""

    def add(self, name: int, steps: int) -> None:
        def step() -> bool:
            self.now_s += STEP_S
            self.behind[name] -= 1
            if self.behind[name] <= 0:
                del self.behind[name]
            return name in self.behind

        self.behind[name] = steps
        self.catch_ups.add(step)

    def turn(self, written: float = 0) -> None:
        began_s = self.now_s
        self.soon.pop()()
        assert len(self.soon) == bool(self.behind)
        assert self.now_s - began_s <= TURN_S + 2 * STEP_S
        for name in self.behind:
            self.behind[name] += written


def test_nothing_is_read_once_the_store_is_closed() -> None:
    loop = Loop()
    loop.add(1, 3)
    loop.catch_ups.stop()
    loop.add(2, 3)
    loop.soon.pop()()
    assert (loop.behind, loop.soon) == ({1: 3, 2: 3}, [])


def test_a_few_streams_have_one_step_in_each_turn() -> None:
    loop = Loop()
    for name in range(8):
        loop.add(name, 3)
    loop.turn()
    assert loop.behind == dict.fromkeys(range(8), 2)


def test_all_end_although_equal_shares_would_be_less_than_is_written() -> None:
    loop = Loop()
    for name in range(100):
        loop.add(name, 5)
    for _ in range(5000):
        if loop.behind:
            loop.turn(written=0.15)
    assert not loop.behind


def test_a_short_job_does_not_wait_for_long_ones() -> None:
    loop = Loop()
    for name in range(50):
        loop.add(name, 1000)
    loop.add(50, 2)
    for _ in range(25):
        loop.turn()
    assert 50 not in loop.behind


def test_a_step_that_fails_ends_alone(caplog: pytest.LogCaptureFixture) -> None:
    loop = Loop()
    loop.catch_ups.add(lambda: 1 / 0 > 0)
    loop.add(0, 2)
    loop.turn()
    loop.turn()
    assert not loop.behind
    assert caplog.text.count("reading history failed") == 1
