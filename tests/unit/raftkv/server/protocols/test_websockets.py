"""The JSON gateway over a WebSocket, from the first byte on."""

from __future__ import annotations

import json
from base64 import b64encode
from functools import partial
from typing import Any, cast

import pytest

from etcdwire import messages as m
from etcdwire.http import websocket as ws
from raftkv.api.pages.http import HttpReply, HttpRequest
from raftkv.api.pages.origins import Origins
from tests.kit.client_end import Loop
from tests.kit.one_member import OneMember
from tests.unit.etcdwire.test_websocket import masked
from tests.unit.raftkv.server.protocols.test_http1 import Talk

OFFER = (
    b"GET %b HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n%b"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)
KEY = b64encode(b"k").decode()


class Socket(Talk):
    """A client that has asked for a WebSocket."""

    def __init__(self, path: bytes, headers: bytes = b"") -> None:
        self.member = OneMember()
        plane = self.member.api.http.handle
        super().__init__(Origins((), ("*",)).protect(plane, is_tls=False))
        self.first = self.say(OFFER % (path, headers))

    def ask(self, *documents: object) -> list[Any]:
        """Send messages; the answers, and the code of a close."""
        sent = b"".join(masked(128 | ws.TEXT, json.dumps(d).encode()) for d in documents)
        return self.hear(self.say(*(bytes((byte,)) for byte in sent)))

    def hear(self, data: bytes) -> list[Any]:
        out: list[Any] = []
        while data:
            kind, size = data[0] & 15, data[1]
            at = 2 if size < 126 else 4
            size = size if size < 126 else int.from_bytes(data[2:4], "big")
            payload, data = data[at : at + size], data[at + size :]
            closed = kind == ws.CLOSE
            out.append(int.from_bytes(payload[:2], "big") if closed else json.loads(payload))
        return out


def test_a_watch() -> None:
    socket = Socket(b"/v3/watch")
    assert socket.first.startswith(b"HTTP/1.1 101 Switching Protocols\r\n")
    assert b"\r\nSec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n" in socket.first
    (made,) = socket.ask({"create_request": {"key": KEY}})
    assert made["result"]["created"]
    socket.member.must("Put", m.PutRequest(b"k", b"v"), m.PutResponse)
    socket.member.deliver()
    (told,) = socket.hear(socket.say())
    assert told["result"]["events"][0]["kv"]["key"] == KEY
    assert socket.hear(socket.say(masked(128 | ws.CLOSE, b""))) == [ws.NORMAL]
    assert socket.codec.should_close
    assert not socket.member.api.watch.streams


def test_a_client_that_vanishes_takes_its_watch_along() -> None:
    socket = Socket(b"/v3/watch")
    socket.ask({"create_request": {"key": KEY}})
    socket.codec.close()
    assert not socket.member.api.watch.streams


def test_a_call_is_answered_once() -> None:
    put, closed = Socket(b"/v3/kv/put").ask({"key": KEY, "value": KEY})
    assert put["header"]["revision"] == "2"
    assert closed == ws.NORMAL


def test_a_lease_is_kept_alive_as_often_as_one_asks() -> None:
    answers = Socket(b"/v3/lease/keepalive").ask({"ID": 1}, {"ID": 2})
    assert [answer["result"]["ID"] for answer in answers] == ["1", "2"]


@pytest.mark.parametrize(
    "header", [b"Sec-WebSocket-Protocol: Bearer, abc.1", b"Cookie: a=b; token=abc.1; c=d"]
)
def test_a_page_sends_its_token_as_a_protocol_or_a_cookie(header: bytes) -> None:
    socket = Socket(b"/v3/kv/range", header + b"\r\n")
    is_protocol = header.startswith(b"Sec")
    assert (b"\r\nSec-WebSocket-Protocol: Bearer\r\n" in socket.first) == is_protocol
    seen: list[bytes] = []

    def look(request: HttpRequest, _: HttpReply) -> None:
        seen.append(request.headers[b"authorization"])

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            "raftkv.api.gateway.Gateway.handle", lambda _, request, reply: look(request, reply)
        )
        socket.ask({"key": KEY})
    assert seen == [b"abc.1"]


def test_pages_of_others_get_none() -> None:
    assert Socket(b"/v3/watch", b"Origin: http://evil\r\n").first.startswith(b"HTTP/1.1 403 ")
    assert Socket(b"/v3/watch", b"Origin: http://x\r\n").first.startswith(b"HTTP/1.1 101 ")


@pytest.mark.parametrize("path", [b"/v3/nothing", b"/v2/keys", b"/health"])
def test_elsewhere_the_offer_is_not_taken_up(path: bytes) -> None:
    socket = Socket(path)
    assert not socket.first.startswith(b"HTTP/1.1 101 ")
    assert socket.say(b"GET /version HTTP/1.1\r\nhost: x\r\n\r\n").startswith(b"HTTP/1.1 200 ")


def test_pings_are_answered_and_mistakes_named() -> None:
    socket = Socket(b"/v3/watch")
    assert socket.say(masked(128 | ws.PING, b"there?")) == ws.build(ws.PONG, b"there?")
    assert socket.hear(socket.say(b"\x81\x01a")) == [ws.PROTOCOL_ERROR]
    assert socket.codec.should_close


@pytest.mark.parametrize("event", ["drain", "end_input"])
@pytest.mark.parametrize(
    ("path", "code"), [(b"/v3/watch", ws.NORMAL), (b"/v3/kv/range", ws.INTERNAL_ERROR)]
)
def test_only_a_wait_is_ended_as_if_it_were_whole(path: bytes, code: int, event: str) -> None:
    socket = Socket(path)
    getattr(socket.codec, event)()
    assert socket.hear(socket.say()) == [code]


CHUNKED = b"POST %b HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n"


@pytest.mark.parametrize("is_late", [False, True], ids=["in the member", "behind a worker"])
@pytest.mark.parametrize("path", [b"/v3/watch", b"/v3/lease/keepalive", b"/v3/kv/put"])
def test_wherever_a_client_leaves_its_connection_ends(path: bytes, is_late: bool) -> None:
    for whole in (OFFER % (path, b""), CHUNKED % path):
        for size in range(len(whole) + 1):
            loop, serve = Loop(), OneMember().api.http.handle
            talk = Talk(cast(Any, partial(loop.call_soon, serve)) if is_late else serve)
            cast(Any, talk.wire).loop = loop
            talk.say(whole[:size])
            if not talk.codec.end_input():
                continue
            if is_late and whole[size - 1 :] == b"\n" and whole.startswith(b"POST"):
                continue  # a worker keeps the pieces of a body for its member, this test does not
            cast(Any, talk.wire).abort = talk.codec.close
            loop.run(60)
            talk.wire.turn()
            assert talk.codec.should_close, whole[:size]
