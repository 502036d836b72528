"""A bug in one answer costs one client its answer, and nobody else anything."""

from __future__ import annotations

import logging
from types import SimpleNamespace
from typing import Any

import pytest

from etcdwire.errors import ApiError, Code
from raftkv.replica.effects import Rejected, Rejection
from raftkv.server.consensus.notifications import (
    notify_applied,
    notify_ready,
    notify_rejected,
    notify_replaced,
    notify_waiters_v2,
    notify_watchers,
)
from raftkv.watch.history_v2 import EventWaiter


class Waiter:
    def __init__(self, *, fails: bool = False) -> None:
        self.fails = fails
        self.seen: list[object] = []

    def applied(self, result: object) -> None:
        if self.fails:
            raise TypeError("a bug")
        self.seen.append(result)

    def ready(self) -> None:
        self.applied("ready")

    def deliver(self, *_: object) -> None:
        self.applied("told")

    rejected = catch_up_later = deliver

    def leave(self, error: ApiError) -> None:
        self.seen.append(error.code)


def test_failing_waiter_does_not_block_other_results(caplog: pytest.LogCaptureFixture) -> None:
    waiters = [Waiter(), Waiter(fails=True), Waiter(fails=True), Waiter()]
    with caplog.at_level(logging.ERROR):
        notify_applied(waiters, [1, 2, 3, 4])
        notify_ready(waiters)
    assert [waiter.seen for waiter in waiters] == [[1, "ready"], [], [], [4, "ready"]]
    assert len(caplog.records) == 4


def test_missing_result_raises() -> None:
    with pytest.raises(ValueError, match="shorter"):
        notify_applied([Waiter(), Waiter()], [1])


def test_failing_waiter_does_not_block_other_rejections() -> None:
    waiters = [Waiter(fails=True), Waiter()]
    notify_rejected(Rejected(waiters, Rejection.NO_LEADER))
    assert [waiter.seen for waiter in waiters] == [[], ["told"]]


def test_a_stream_that_fails_is_ended_and_the_others_go_on() -> None:
    streams = [Waiter(fails=True), Waiter()]
    delivery: Any = SimpleNamespace(receivers=[(stream, [0]) for stream in streams])
    watchers: Any = [SimpleNamespace(stream=stream) for stream in streams]
    notify_watchers([delivery])
    notify_replaced(watchers)
    notify_waiters_v2([(EventWaiter(stream, "/", True, True, 0), delivery) for stream in streams])
    assert [stream.seen for stream in streams] == [[Code.INTERNAL] * 3, ["told"] * 3]


def test_a_wait_that_has_missed_events_is_ended() -> None:
    call = Waiter()
    notify_waiters_v2([(EventWaiter(call, "/", True, True, 0), None)])
    assert call.seen == [Code.OUT_OF_RANGE]
