"""Clients with long answers take turns."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count

import pytest

from etcdwire import messages as m
from raftkv.api.limits import SHORT_KEYS
from raftkv.api.turns import TURN_S, Turns
from tests.kit.one_member import OneMember


class Loop:
    def __init__(self) -> None:
        self.soon: list[Callable[[], None]] = []

    def run_once(self) -> None:
        soon, self.soon = self.soon, []
        for callback in soon:
            callback()


def test_one_client_after_another() -> None:
    loop, done = Loop(), []
    turns = Turns(lambda work: loop.soon.append(work), clock=count().__next__)  # noqa: PLW0108
    for client, name in ((1, "a1"), (1, "a2"), (1, "a3"), (2, "b1"), (3, "c1"), (2, "b2")):
        turns.add(client, lambda name=name: done.append(name))
    while loop.soon:
        assert len(loop.soon) == 1
        loop.run_once()
    assert done == ["a1", "b1", "c1", "a2", "b2", "a3"]


def test_nothing_is_read_once_the_store_is_closed() -> None:
    """The loop takes a last turn then, and nobody knows that a caller over JSON has gone."""
    loop, done = Loop(), []
    turns = Turns(loop.soon.append)
    turns.add(1, lambda: done.append("before"))
    turns.stop()
    turns.add(2, lambda: done.append("after"))
    loop.run_once()
    assert (done, loop.soon) == ([], [])


def test_a_turn_of_the_loop_takes_as_much_as_there_is_time_for(
    caplog: pytest.LogCaptureFixture,
) -> None:
    loop, done = Loop(), []
    now_s = 0.0
    turns = Turns(lambda work: loop.soon.append(work), clock=lambda: now_s)  # noqa: PLW0108

    def work() -> None:
        nonlocal now_s
        now_s += TURN_S / 4
        done.append(now_s)
        if len(done) < 10:
            turns.add(1, work)  # its next piece
        if len(done) == 2:
            raise ValueError("a bug")

    turns.add(1, work)
    loop.run_once()
    assert len(done) == 4
    assert "a long answer failed" in caplog.text
    while loop.soon:
        loop.run_once()
    assert len(done) == 10


def test_a_range_of_another_client_waits_for_one_answer_only() -> None:
    member = OneMember()
    for number in range(SHORT_KEYS + 1):
        member.must("Put", m.PutRequest(b"k%03d" % number, b"v"), m.PutResponse)
    member.turns.client = 1
    many = [member.call("Range", m.RangeRequest(b"k", b"l")) for _ in range(50)]
    member.turns.client = 2
    other = member.call("Range", m.RangeRequest(b"k", b"l"))
    short = member.call("Range", m.RangeRequest(b"k", b"k002"))
    assert short.body is not None
    member.run_later()
    member.run_later()
    assert other.body is not None
    assert [answer.body is not None for answer in many] == [True] + 49 * [False]


def test_who_gives_up_costs_no_turn() -> None:
    member = OneMember()
    for number in range(SHORT_KEYS + 1):
        member.must("Put", m.PutRequest(b"k%03d" % number, b"v"), m.PutResponse)
    answer = member.call("Range", m.RangeRequest(b"k", b"l"))
    assert answer.closed is not None
    answer.closed()
    while member.later:
        member.run_later()
    assert answer.body is None
