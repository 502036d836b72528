"""What a server did not look at is done elsewhere or later; what it may have done is told."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Callable

import pytest

from etcdwire.errors import Code
from etcdwire.http import frames as f
from kvclient import Client, Unavailable
from kvclient.aio import AsyncClient
from kvclient.connections import connection, failover
from tests.kit.strict_server import Line, StrictServer


def put_blocking(url: str, timeout_s: float = 5) -> int:
    with Client([url], timeout_s=timeout_s) as client:
        return client.put(b"k", b"v")


def put_in_a_loop(url: str, timeout_s: float = 5) -> int:
    async def put() -> int:
        async with AsyncClient([url], timeout_s=timeout_s) as client:
            return await client.put(b"k", b"v")

    return asyncio.run(put())


either = pytest.mark.parametrize("put", [put_blocking, put_in_a_loop])
Put = Callable[..., int]


@either
def test_a_refused_write_is_sent_again(put: Put) -> None:
    def behave(line: Line, stream_id: int) -> None:
        if stream_id == 1:
            line.reset(stream_id, f.REFUSED_STREAM)
        else:
            line.answer(stream_id)

    with StrictServer(behave) as server:
        assert put(server.url) == 7
    assert server.calls == [(0, 1), (0, 3)]


@either
def test_a_write_behind_the_last_one_taken_goes_over_another_connection(put: Put) -> None:
    def behave(line: Line, stream_id: int) -> None:
        if line.number == 0:
            line.go_away(0)
        else:
            line.answer(stream_id)

    with StrictServer(behave) as server:
        assert put(server.url) == 7
    assert server.calls == [(0, 1), (1, 1)]


@either
def test_a_write_that_was_taken_is_answered_by_a_server_that_leaves(put: Put) -> None:
    def behave(line: Line, stream_id: int) -> None:
        line.go_away(stream_id)
        line.answer(stream_id)

    with StrictServer(behave) as server:
        assert put(server.url) == 7


@either
def test_a_write_that_etcd_dropped_is_sent_again(put: Put) -> None:
    def behave(line: Line, stream_id: int) -> None:
        if stream_id == 1:
            line.fail(stream_id, Code.UNKNOWN, "raft proposal dropped")
        else:
            line.answer(stream_id)

    with StrictServer(behave) as server:
        assert put(server.url) == 7
    assert server.calls == [(0, 1), (0, 3)]


@either
@pytest.mark.parametrize("way", ["gone", "reset", "gateway timeout", "broken off", "removed"])
def test_a_write_that_may_have_been_done_is_not_sent_again(put: Put, way: str) -> None:
    def behave(line: Line, stream_id: int) -> None:
        if way == "gone":
            line.go_away(stream_id)
            line.hang_up()
        elif way == "reset":
            line.reset(stream_id, f.INTERNAL_ERROR)
        elif way == "broken off":
            line.break_off(stream_id)
        elif way == "removed":  # as etcd says it of its member
            line.fail(stream_id, Code.UNKNOWN, "raft: stopped")
        else:
            line.fail_as_proxy(stream_id)

    with StrictServer(behave) as server, pytest.raises(Unavailable) as caught:
        put(server.url)
    assert caught.value.is_ambiguous
    assert len(server.calls) == 1


@either
@pytest.mark.parametrize(
    "headers",
    [
        ((b":status", b"200"),),  # as etcd 3.4 ends calls over TLS when it stops
        ((b":status", b"200"), (b"content-type", b"text/plain")),
        ((b":status", b"408"),),
    ],
)
def test_an_answer_that_is_no_refusal_lets_no_write_be_sent_again(
    put: Put, headers: tuple[tuple[bytes, bytes], ...]
) -> None:
    with (
        StrictServer(lambda line, stream_id: line.end_with(stream_id, *headers)) as server,
        pytest.raises(Unavailable) as caught,
    ):
        put(server.url)
    assert caught.value.is_ambiguous
    assert len(server.calls) == 1


@either
def test_who_always_refuses_is_asked_at_a_measured_pace_until_the_time_is_over(
    put: Put, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The time must end in a pause: a write that is in flight at the deadline is ambiguous.
    monkeypatch.setattr(failover, "ROUND_PAUSE_S", 20 * failover.ROUND_PAUSE_S)

    def behave(line: Line, stream_id: int) -> None:
        line.reset(stream_id, f.REFUSED_STREAM)

    with (
        StrictServer(behave) as server,
        pytest.raises(Unavailable, match="no more calls") as caught,
    ):
        put(server.url, 2.0)
    assert not caught.value.is_ambiguous
    assert len(server.calls) == 4, "two rounds, each with one immediate retry"


def test_a_server_that_left_while_nobody_asked_costs_no_write(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(connection, "IDLE_S", 0)
    with StrictServer(Line.answer) as server, Client([server.url]) as client:
        client.put(b"k", b"1")
        server.lines[0].hang_up()
        assert client.put(b"k", b"2") == 7
    assert server.calls == [(0, 1), (1, 1)]


@either
def test_a_server_of_another_protocol_is_told_at_once(put: Put) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def answer() -> None:
            taken, _ = listening.accept()
            with taken:
                taken.recv(1 << 16)
                taken.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

        thread = threading.Thread(target=answer)
        thread.start()
        with pytest.raises(Unavailable, match="does not speak HTTP/2") as caught:
            put(f"http://127.0.0.1:{listening.getsockname()[1]}", 60)
        thread.join()
    assert caught.value.is_permanent
    assert not caught.value.is_ambiguous


def test_calls_beyond_what_the_server_takes_wait_in_line() -> None:
    async def story(url: str) -> None:
        async with AsyncClient([url], timeout_s=20) as client:
            await client.put(b"first", b"")
            server.calls.clear()
            answers = await asyncio.gather(*(client.put(b"k", b"v") for _ in range(300)))
            assert answers == [7] * 300

    with StrictServer(Line.answer, streams_max=3) as server:
        asyncio.run(story(server.url))
    assert len(server.calls) == 300, "none was refused"
    assert {number for number, _ in server.calls} == {0}


def test_a_call_that_waited_in_line_in_vain_was_not_sent() -> None:
    def answer_first(line: Line, stream_id: int) -> None:
        if stream_id == 1:
            line.answer(stream_id)

    async def story(url: str) -> None:
        async with AsyncClient([url], timeout_s=2.0) as client:
            await client.put(b"first", b"")  # it is connected: the next call is sent at once
            found = await asyncio.gather(
                *(client.put(b"k", b"v") for _ in range(3)), return_exceptions=True
            )
        fates = [error.is_ambiguous for error in found if isinstance(error, Unavailable)]
        assert sorted(fates) == [False, False, True]

    with StrictServer(answer_first, streams_max=1) as server:
        asyncio.run(story(server.url))
