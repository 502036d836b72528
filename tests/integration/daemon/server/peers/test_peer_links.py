"""A connection between members, at a peer whose answers may be lost."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from raftkv.api.measures.counters import Metrics
from raftkv.member_ids import parse_peer_urls
from raftkv.server.peers import accepted as peer_port
from raftkv.server.peers.accepted import PeerConnection, PeerConnections
from raftkv.server.peers.introductions import MAGIC
from raftkv.server.peers.links import PeerLink, hello
from raftkv.values import MemberId, Membership

pytestmark = pytest.mark.long


def host_with(accepted: Callable[[], object]) -> Any:
    """A member that has only a link."""
    return SimpleNamespace(
        cluster_id=1,
        member_id=1,
        metrics=Metrics(),
        membership=Membership(),
        peer_member=lambda _: None,
        peer_level=lambda *_: accepted(),
        peer_lost=lambda _: None,
    )


async def connect_after_silence() -> int:
    """Connect to a peer that does not answer the first introduction; how many it got."""
    accepted = asyncio.Event()
    ended: asyncio.Queue[None] = asyncio.Queue()
    introductions = 0

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal introductions
        assert await reader.readline() == MAGIC
        await reader.readline()
        introductions += 1
        if introductions > 1:
            writer.write(b'{"ok": true, "level": 2}\n')
        with contextlib.suppress(ConnectionError):
            await reader.read()
        writer.close()
        with contextlib.suppress(ConnectionError):
            await writer.wait_closed()
        ended.put_nowait(None)

    host = host_with(accepted.set)
    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        loop = asyncio.get_running_loop()
        link = PeerLink(host, MemberId(2), (f"http://127.0.0.1:{port}",), None, loop)
        try:
            await asyncio.wait_for(accepted.wait(), 20)
        finally:
            link.close()
        for _ in range(introductions):
            await ended.get()
    return introductions


def test_a_peer_that_does_not_answer_is_asked_again() -> None:
    assert asyncio.run(connect_after_silence()) == 2


async def find_trouble_after_hang_up() -> str:
    """What is held against a peer that ends a connection in place of an answer."""
    writers: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()
    loop = asyncio.get_running_loop()
    async with await asyncio.start_server(lambda _, one: writers.put(one), "127.0.0.1") as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        link = PeerLink(host_with(lambda: None), MemberId(2), (url,), None, loop)
        (await writers.get()).close()
        second = await writers.get()
        trouble = link.trouble
        link.close()
        second.close()
        with contextlib.suppress(ConnectionError):
            await second.wait_closed()
    return trouble


def test_a_peer_that_hangs_up_is_in_trouble() -> None:
    assert asyncio.run(find_trouble_after_hang_up()).endswith("it gave no answer")


def count_timeouts(error: Exception | None) -> int:
    """After a connection that stood has ended so."""
    host = host_with(lambda: None)
    loop = Mock(create_task=lambda attempt: attempt.close())
    link = PeerLink(host, MemberId(2), ("http://127.0.0.1:1",), None, loop)
    link.connection_made(Mock())
    link.data_received(b'{"ok": true, "level": 2}\n')
    link.connection_lost(error)
    return host.metrics.peer(2).timeouts


def test_a_connection_that_took_no_bytes_is_counted() -> None:
    errors = TimeoutError(), ConnectionResetError(), None
    assert [count_timeouts(one) for one in errors] == [1, 0, 0]


async def list_told_to_refused(request: bytes) -> list[bytes]:
    """What a caller gets whose certificate is refused, and whose request TLS hands on even so."""
    host = Mock(cluster_id=1, member_id=1, membership=Membership(), find_removal=lambda _: "")
    group = PeerConnections(host, Mock(side_effect=AssertionError))
    group.guard = Mock(refusal=lambda _: "revoked")
    transport = Mock(get_extra_info=lambda _: None)
    connection = PeerConnection(group)
    connection.connection_made(transport)
    connection.data_received(request)
    connection.connection_lost(None)
    return [call.args[0] for call in transport.write.call_args_list]


@pytest.mark.parametrize("asked", [MAGIC + b'{"cluster":"1","from":"2","to":"1"}\n', b"GET / "])
def test_a_refused_caller_hears_why_and_nothing_else(asked: bytes) -> None:
    assert asyncio.run(list_told_to_refused(asked)) == [b'{"error": "revoked"}\n']


async def find_after_break() -> list[str]:
    """Which of a peer's two addresses is tried after the connection to the first has broken."""
    tried: list[str] = []
    again = asyncio.Event()

    def at(name: str) -> Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]:
        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readline()
            await reader.readline()
            tried.append(name)
            if len(tried) > 1:
                again.set()
            else:
                writer.write(b'{"ok": true, "level": 2}\n')
                await writer.drain()
            writer.close()

        return answer

    async with (
        await asyncio.start_server(at("first"), "127.0.0.1", 0) as first,
        await asyncio.start_server(at("second"), "127.0.0.1", 0) as second,
    ):
        ports = [server.sockets[0].getsockname()[1] for server in (first, second)]
        urls = tuple(f"http://127.0.0.1:{port}" for port in ports)
        loop = asyncio.get_running_loop()
        link = PeerLink(host_with(lambda: None), MemberId(2), urls, None, loop)
        try:
            await asyncio.wait_for(again.wait(), 20)
        finally:
            link.close()
    return tried[:2]


def test_a_peer_is_looked_for_first_where_it_answered_last() -> None:
    assert asyncio.run(find_after_break()) == ["first", "first"]


class EncodingLoop(asyncio.SelectorEventLoop):
    """Encodes a host as every event loop does before it asks a resolver; loopback needs none."""

    async def getaddrinfo(self, host: Any, *_: Any, **__: Any) -> Any:
        host.encode("idna")
        raise AssertionError(f"{host} would be looked up")


async def connect_beside_typo() -> None:
    """Connect to a peer whose first address has a dot too many."""
    accepted, ended = asyncio.Event(), asyncio.Event()

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b'{"ok": true, "level": 2}\n')
        await reader.read()
        writer.close()
        await writer.wait_closed()
        ended.set()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        urls = parse_peer_urls([f"http://127.0.0..1:{port}", f"http://127.0.0.1:{port}"])
        loop = asyncio.get_running_loop()
        link = PeerLink(host_with(accepted.set), MemberId(2), urls, None, loop)
        try:
            await asyncio.wait_for(accepted.wait(), 10)
        finally:
            link.close()
        await ended.wait()


def test_a_mistyped_address_does_not_end_the_attempts() -> None:
    with contextlib.closing(EncodingLoop()) as loop:
        loop.run_until_complete(connect_beside_typo())


async def is_dropped_after(beginning: bytes) -> bool:
    """Whether a caller that sends no more than this is gone when its time is up."""
    host = Mock(cluster_id=1, member_id=1, membership=Membership(), find_removal=lambda _: "")
    transport = Mock(get_extra_info=lambda _: None)
    connection = PeerConnection(PeerConnections(host, asyncio.Protocol))
    connection.connection_made(transport)
    connection.data_received(beginning)
    is_up = asyncio.Event()
    asyncio.get_running_loop().call_later(2 * peer_port.INTRODUCTION_TIMEOUT_S, is_up.set)
    await is_up.wait()
    return bool(transport.abort.called or transport.close.called)


def test_a_caller_that_does_not_end_its_introduction_is_dropped(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(peer_port, "INTRODUCTION_TIMEOUT_S", 0.001)
    whole = hello("messages", host_with(list), MemberId(1))
    for size in (0, 1, len(MAGIC), len(whole) - 1):
        assert asyncio.run(is_dropped_after(whole[:size]))
    assert not asyncio.run(is_dropped_after(whole))
    assert not asyncio.run(is_dropped_after(b"GET /members"))
