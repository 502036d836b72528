"""Whatever a client waits for when it leaves, nothing of its connection is left to the collector.

What lives long is frozen, and a cycle in it would stay for ever (ADR 17).
"""

from __future__ import annotations

import asyncio
import gc
import socket
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.http import grpc
from etcdwire.http.http2_client import ClientSession
from etcdwire.protobuf import Message, encode
from raftkv.api import services
from raftkv.server.protocols.http1 import Http1Codec
from raftkv.server.protocols.http2_calls import Http2Calls
from raftkv.server.protocols.http2_codec import Http2Codec
from raftkv.server.sockets.connection import Codec, Connection, Connections
from raftkv.server.sockets.outbox import Outbox
from raftkv.server.trust.guard import Guard
from raftkv.server.workers import frames as f
from raftkv.server.workers.carried import CarriedCalls, CarriedRequests
from raftkv.server.workers.link import Link
from raftkv.server.workers.relays import Gathering, RelayedCalls, RelayedHttp1
from tests.kit.one_member import OneMember

TURNS = 30
"""More than any request takes through the loop, the link and back."""
DOCUMENTS = {
    b"/v3/watch": b'{"create_request":{"key":"aw=="}}',
    b"/v3/lease/keepalive": b'{"ID":1}',
    b"/v3/election/observe": b'{"name":"bA=="}',
    b"/v3/lock/lock": b'{"name":"bA==","lease":2}',
}
MESSAGES: dict[bytes, Message] = {
    b"/etcdserverpb.Watch/Watch": m.WatchRequest(m.WatchCreateRequest(b"k")),
    b"/etcdserverpb.Lease/LeaseKeepAlive": m.LeaseKeepAliveRequest(1),
    b"/v3electionpb.Election/Observe": ml.LeaderRequest(b"l"),
    b"/v3lockpb.Lock/Lock": ml.LockRequest(b"l", 2),
}


def over_http2(path: bytes, body: bytes, kind: bytes) -> bytes:
    session = ClientSession()
    head = (
        (b":method", b"POST"),
        (b":scheme", b"http"),
        (b":path", path),
        (b"content-type", kind),
    )
    session.request(head, body, end=path.lower().endswith((b"lock", b"observe")))
    return session.take_output()


def list_openings() -> dict[str, bytes]:
    """What a client sends, by path and way."""
    found = {"v2": b"GET /v2/keys/k?wait=true HTTP/1.1\r\nHost: h\r\n\r\n"}
    for path, message in MESSAGES.items():
        body = grpc.frame(encode(message))
        found[path.decode()] = over_http2(path, body, b"application/grpc")
    for path, text in DOCUMENTS.items():
        post = b"POST %b HTTP/1.1\r\nHost: h\r\n" % path
        upgrade = (
            b"GET %b HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
            b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        ) % path
        ways = {
            "whole": post + b"Content-Length: %d\r\n\r\n%b" % (len(text), text),
            "chunked": post
            + b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%b\r\n" % (len(text), text),
            "h2": over_http2(path, text, b"application/json"),
            "silent-socket": upgrade,
            "socket": upgrade + bytes((0x81, 0x80 | len(text), 0, 0, 0, 0)) + text,
        }
        found |= {f"{path.decode()}-{way}": data for way, data in ways.items()}
    return found


OPENINGS = list_openings()


class Direct:
    """A member that carries its connections itself."""

    def __init__(self) -> None:
        self.host: Any = OneMember()
        self.plane = self.host.api.http.handle
        for lease in (1, 2):
            self.host.must("LeaseGrant", m.LeaseGrantRequest(100, lease), m.LeaseGrantResponse)
        self.host.must("Lock", ml.LockRequest(b"l", 1), ml.LockResponse)

    async def start(self) -> None:
        """Nothing to do."""

    def stop(self) -> None:
        """Nothing to do."""

    def make_codec(self, connection: Connection, is_http2: bool) -> Codec:
        if is_http2:
            return Http2Codec(
                connection, Http2Calls(connection, self.host.api.dispatcher, self.plane, grpc=True)
            )
        return Http1Codec(connection, self.host.limits.max_request_bytes, self.plane)


class WithWorker(Direct):
    """Both ends of a link, for one connection."""

    relay: RelayedCalls | RelayedHttp1 | None = None
    carried: CarriedCalls | CarriedRequests | None = None

    async def start(self) -> None:
        loop = asyncio.get_running_loop()
        self.worker = Link(loop, Outbox(loop), self.take_at_worker, lambda: None)
        self.member = Link(loop, Outbox(loop), self.take_at_member, lambda: None)
        for link, end in zip((self.worker, self.member), socket.socketpair(), strict=True):
            await loop.create_unix_connection(lambda link=link: link, sock=end)  # type: ignore[misc]

    def stop(self) -> None:
        self.worker.close()
        self.member.close()

    def take_at_worker(self, kind: int, slot: int, _: int, request: int, body: bytes) -> None:
        if self.relay is not None and kind != f.SHARED:
            self.relay.take(kind, slot, request, body)

    def take_at_member(self, kind: int, slot: int, _: int, request: int, body: bytes) -> None:
        assert self.carried is not None
        if kind == f.CLOSED:
            self.carried.close()
            self.carried = None
        else:
            self.carried.take(kind, slot, request, body)

    def forget(self, number: int) -> None:
        if self.relay is not None:
            self.relay = None
            self.worker.send(f.pack(f.CLOSED, 0, number, 0, 0))

    def make_codec(self, connection: Connection, is_http2: bool) -> Codec:
        settings: Any = SimpleNamespace(
            max_request_bytes=1 << 20, unary_methods=services.UNARY_BY_PATH
        )
        if not is_http2:
            self.carried = CarriedRequests(self.member, 1, self.plane, ("", ""))
            self.relay = RelayedHttp1(connection, self.worker, 1, settings, self.forget)
            return self.relay
        loop, gathering = connection.loop, Gathering(self.worker, settings)
        self.carried = CarriedCalls(self.member, 1, loop, self.host, self.plane, ("", ""))
        self.relay = RelayedCalls(connection, self.worker, 1, settings, gathering, self.forget)
        return Http2Codec(connection, self.relay)


async def come_and_go(server: Direct, opening: bytes) -> list[str]:
    """The kinds of our objects that only the collector frees afterwards."""

    async def turn() -> None:
        for _ in range(TURNS):
            await asyncio.sleep(0)
            server.host.deliver()

    loop = asyncio.get_running_loop()
    await server.start()
    group = Connections(loop, server.make_codec, Guard())
    ours, theirs = socket.socketpair()
    with theirs:
        await loop.create_unix_connection(lambda: Connection(group), sock=ours)
        theirs.sendall(opening)
        await turn()
        assert group.open
    await turn()
    assert not group.open
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    server.stop()
    await turn()
    kinds = {type(one) for one in gc.garbage}
    return sorted(one.__name__ for one in kinds if one.__module__.startswith("raftkv"))


@pytest.mark.parametrize("opening", OPENINGS)
@pytest.mark.parametrize("make", [Direct, WithWorker])
def test_a_connection_takes_itself_apart(make: Callable[[], Direct], opening: str) -> None:
    gc.collect()
    gc.disable()
    try:
        assert asyncio.run(come_and_go(make(), OPENINGS[opening])) == []
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.enable()
