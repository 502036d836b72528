"""Watches do without fragments where they can: etcd's time for one grows with the square of its events."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import aclosing, closing

import pytest

from etcdwire import messages as m
from etcdwire.errors import TOO_MANY_REQUESTS, Code
from kvclient import Client, RequestError, Watch
from kvclient.aio import AsyncClient
from raftkv.replication.full_copy import NewCopyNeeded
from raftkv.replication.settings import FollowSettings
from raftkv.replication.source import Source
from tests.kit.strict_server import Line, StrictServer

TOO_LARGE = "trying to send message larger than max (2202583396 vs. 2147483647)"
EVENTS = [m.Event(kv=m.KeyValue(key, 7, 7, 1)) for key in (b"a", b"b")]


class Etcd(StrictServer):
    """Refuses so many watches, and notes of each whether it asks for fragments."""

    def __init__(self, *refusals: str) -> None:
        super().__init__(self._serve)
        self._refusals = list(refusals)
        self.asked: list[bool] = []

    def _serve(self, line: Line, stream_id: int) -> None:
        wanted = line.watches.get(stream_id, m.WatchRequest()).create_request
        if wanted is None:
            line.fail(stream_id, Code.UNIMPLEMENTED, "unknown service")
            return
        self.asked.append(wanted.fragment)
        if self._refusals:
            line.fail(stream_id, Code.RESOURCE_EXHAUSTED, self._refusals.pop(0))
        elif wanted.fragment:
            first = m.WatchResponse(fragment=True, events=EVENTS[:1])
            line.tell(stream_id, first, m.WatchResponse(events=EVENTS[1:]))
        else:
            line.tell(stream_id, m.WatchResponse(events=EVENTS))


def watch_blocking(url: str, *, prev_kv: bool = False) -> list[m.Event]:
    with (
        Client([url], timeout_s=20) as client,
        closing(Watch(client, "a", "z", 7, prev_kv=prev_kv).answers()) as answers,
    ):
        return next(answers).events


def watch_in_a_loop(url: str, *, prev_kv: bool = False) -> list[m.Event]:
    async def watch() -> list[m.Event]:
        async with (
            AsyncClient([url], timeout_s=20) as client,
            aclosing(client.watch("a", "z", 7, prev_kv=prev_kv)) as answers,
        ):
            return (await anext(answers)).events

    return asyncio.run(watch())


either = pytest.mark.parametrize("watch", [watch_blocking, watch_in_a_loop])
Watching = Callable[..., list[m.Event]]


@either
@pytest.mark.parametrize("prev_kv", [False, True])
def test_only_former_values_call_for_fragments_at_once(watch: Watching, *, prev_kv: bool) -> None:
    with Etcd() as server:
        assert watch(server.url, prev_kv=prev_kv) == EVENTS
    assert server.asked == [prev_kv]


@either
def test_an_answer_that_is_too_large_comes_in_fragments(watch: Watching) -> None:
    with Etcd(TOO_LARGE) as server:
        assert watch(server.url) == EVENTS
    assert server.asked == [False, True]


@either
@pytest.mark.parametrize("refusals", [(TOO_LARGE, TOO_LARGE), (TOO_MANY_REQUESTS.message,)])
def test_what_fragments_do_not_cure_is_raised(watch: Watching, refusals: tuple[str, ...]) -> None:
    with Etcd(*refusals) as server, pytest.raises(RequestError):
        watch(server.url)


def test_a_standby_makes_a_copy_instead() -> None:
    with Etcd(TOO_LARGE) as server:
        source = Source(FollowSettings((server.url,)))
        with closing(source.client), pytest.raises(NewCopyNeeded, match="too large"):
            next(source.changes(7))
    assert server.asked == [False]
