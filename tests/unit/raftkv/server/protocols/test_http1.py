"""Requests over HTTP/1.1 that a parser could treat specially, and answers that go wrong."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, cast

import pytest

from raftkv.api.pages.http import HttpReply, HttpRequest
from raftkv.server.protocols.date_header import DateHeader
from raftkv.server.protocols.http1 import Http1Codec

Plane = Callable[[HttpRequest, HttpReply], None]


class Wire:
    """A connection whose loop turns when it is told to."""

    common_name = remote = ""
    is_abandoned = False

    def __init__(self) -> None:
        self.postponed: list[Callable[[], None]] = []
        self.is_held = False

    is_touched = False

    def touch(self) -> None:
        self.is_touched = True

    def pending_bytes(self) -> int:
        return 0

    def postpone(self, work: Callable[[], None]) -> None:
        self.postponed.append(work)

    def hold(self) -> None:
        self.is_held = True

    def resume(self, work: Callable[[], None]) -> None:
        self.is_held = False
        self.postponed.append(work)

    def turn(self) -> None:
        while self.postponed:
            self.postponed.pop(0)()


class Talk:
    """A codec, and the requests that it served."""

    def __init__(self, plane: Plane | None = None) -> None:
        self.wire = Wire()
        self.served: list[HttpRequest] = []
        self.waiting: list[HttpReply] = []
        self.plane = plane or (lambda _, reply: reply.respond(200, (), b"ok"))
        self.codec = Http1Codec(cast(Any, self.wire), 1 << 20, self._serve)

    def _serve(self, request: HttpRequest, reply: HttpReply) -> None:
        self.served.append(request)
        self.plane(request, reply)

    def say(self, *pieces: bytes) -> bytes:
        """What is answered, without the time."""
        for piece in pieces:
            self.codec.receive(piece)
        return re.sub(rb"Date: .{29}\r\n", b"", b"".join(self.codec.take_output()))


def keep(talk: Talk) -> Plane:
    """A plane that answers later."""
    return lambda _, reply: talk.waiting.append(reply)


OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
PUT = b"PUT /a HTTP/1.1\r\nhost: x\r\n%bcontent-length: 7\r\n\r\nvalue=1"
GET = b"GET /b HTTP/1.1\r\nhost: x\r\n\r\n"


@pytest.mark.parametrize(
    "offer",
    [
        b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABk\r\n",
        b"Connection: upgrade\r\nUpgrade: TLS/1.3\r\n",
        b"Upgrade: websocket\r\nConnection: Upgrade\r\n",
    ],
)
@pytest.mark.parametrize("step", [1, 7, 1000])
def test_an_offer_to_upgrade_costs_no_body(offer: bytes, step: int) -> None:
    talk, sent = Talk(), (PUT % offer + GET) * 2
    assert talk.say(*(sent[at : at + step] for at in range(0, len(sent), step))) == OK * 4
    assert [(r.method, r.body) for r in talk.served] == [("PUT", b"value=1"), ("GET", b"")] * 2
    assert not talk.codec.should_close


def test_who_expects_leave_to_send_gets_it() -> None:
    talk = Talk()
    head, body = (PUT % b"Expect: 100-continue\r\n").split(b"\r\n\r\n")
    assert talk.say(head + b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
    assert talk.say(body) == OK
    assert talk.served[0].body == b"value=1"


def test_who_expects_leave_to_send_too_much_is_refused_first() -> None:
    talk = Talk()
    answer = talk.say(b"PUT / HTTP/1.1\r\nExpect: 100-continue\r\ncontent-length: 9999999\r\n\r\n")
    assert answer.startswith(b"HTTP/1.1 413 ")
    assert b"9999999 bytes, and 1572864 are the most" in answer
    assert talk.codec.should_close
    assert talk.codec.is_mid_request  # whoever sends on all the same is heard out


def test_nothing_is_read_behind_a_tunnel() -> None:
    talk = Talk()
    talk.say(b"CONNECT y:80 HTTP/1.1\r\nhost: y:80\r\n\r\n" + GET)
    assert len(talk.served) == 1
    assert talk.codec.should_close


def test_one_request_after_the_other() -> None:
    """A read behind a write on one connection sees what was written."""
    talk = Talk()
    talk.plane = keep(talk)
    assert talk.say(PUT % b"" + GET, GET[:9]) == b""
    assert [r.method for r in talk.served] == ["PUT"]
    talk.waiting.pop().respond(200, (), b"ok")
    talk.wire.turn()
    assert [r.method for r in talk.served] == ["PUT", "GET"]
    talk.say(GET[9:])
    talk.waiting.pop().respond(200, (), b"ok")
    talk.wire.turn()
    assert len(talk.served) == 3


def test_a_client_that_sends_and_does_not_wait_is_held() -> None:
    talk = Talk()
    talk.plane = keep(talk)
    talk.say(PUT % b"", *[GET * 100] * 50)
    assert talk.wire.is_held
    talk.plane = lambda _, reply: reply.respond(200, (), b"ok")
    talk.waiting.pop().respond(200, (), b"ok")
    talk.wire.turn()
    assert talk.say() == OK * 5001
    assert not talk.wire.is_held


def test_a_client_that_closed_its_half_is_answered() -> None:
    talk = Talk()
    talk.plane = keep(talk)
    talk.say(PUT % b"" + GET)
    assert talk.codec.end_input()
    talk.waiting.pop().respond(200, (), b"ok")
    talk.wire.turn()
    assert not talk.codec.should_close
    talk.waiting.pop().respond(200, (), b"ok")
    assert talk.say() == OK * 2
    assert talk.codec.should_close


def test_all_that_was_asked_is_answered_behind_the_end_of_input() -> None:
    """Some requests are answered at once, others later, and the transport tells the end twice."""
    talk = Talk()
    later = keep(talk)
    talk.plane = lambda request, reply: (
        later(request, reply) if request.method == "PUT" else reply.respond(200, (), b"ok")
    )
    talk.say((PUT % b"" + GET) * 3 + GET[:5])
    for _ in range(3):
        assert talk.codec.end_input()
        talk.waiting.pop().respond(200, (), b"ok")
        assert talk.codec.end_input()
        talk.wire.turn()
    answer = talk.say()
    assert answer.startswith(OK * 6 + b"HTTP/1.1 400 ")
    assert talk.codec.should_close


def test_a_wait_behind_the_end_of_input_ends_at_once() -> None:
    closed: list[bool] = []
    talk = Talk()
    talk.plane = keep(talk)
    talk.say(GET * 2)
    assert talk.codec.end_input()
    talk.plane = lambda _, reply: reply.on_close(lambda: closed.append(True))
    talk.waiting.pop().respond(200, (), b"ok")
    talk.wire.turn()
    assert closed == [True]
    assert talk.codec.should_close


def test_half_a_request_is_refused_when_no_more_will_come() -> None:
    talk = Talk()
    talk.say((PUT % b"")[:-1])
    assert talk.codec.end_input()
    assert talk.say().startswith(b"HTTP/1.1 400 ")
    assert talk.served == []


@pytest.mark.parametrize("has_begun", [True, False])
def test_waits_end_when_the_client_may_be_gone(has_begun: bool) -> None:
    closed: list[bool] = []

    def wait(_: HttpRequest, reply: HttpReply) -> None:
        if has_begun:
            reply.start(200, ())
        reply.on_close(lambda: closed.append(True))

    talk = Talk(wait)
    talk.say(GET)
    if not talk.codec.end_input():
        talk.codec.close()
    assert closed == [True]
    assert talk.say().endswith(b"0\r\n\r\n" if has_begun else b"")


@pytest.mark.parametrize("is_wait", [True, False])
@pytest.mark.parametrize("event", ["drain", "end_input"])
def test_only_a_wait_is_ended_as_if_it_were_whole(event: str, is_wait: bool) -> None:
    talk = Talk()
    talk.plane = keep(talk)
    talk.say(GET)
    reply = talk.waiting.pop()
    reply.start(200, ())
    if is_wait:
        reply.on_close(lambda: None)
    getattr(talk.codec, event)()
    assert talk.say().endswith(b"\r\n0\r\n\r\n") == is_wait
    reply.send(b"rest")
    reply.finish()
    assert talk.say() == (b"" if is_wait else b"4\r\nrest\r\n0\r\n\r\n")
    assert talk.codec.should_close


@pytest.mark.parametrize(
    ("target", "path", "query"),
    [
        ("/ä?ö".encode(), "/ä", "ö".encode().decode("latin-1")),
        (b"/%C3%A4?%C3%B6", "/ä", "%C3%B6"),
        (b"/\xe4", "/\udce4", ""),
        (b"http://x/a?b", "/a", "b"),
    ],
)
def test_addresses(target: bytes, path: str, query: str) -> None:
    talk = Talk()
    talk.say(GET.replace(b"/b", target))
    assert [(r.path, r.query) for r in talk.served] == [(path, query)]


def test_an_address_with_a_wrong_escape_is_refused_alone() -> None:
    talk = Talk()
    assert b'400 Bad Request: invalid URL escape "%zz"' in talk.say(GET.replace(b"/b", b"/%zz"))
    assert talk.say(GET) == OK


def test_an_answer_that_is_given_up_ends_the_connection() -> None:
    talk = Talk()
    talk.plane = keep(talk)
    talk.say(GET)
    talk.waiting[0].start(200, ())
    talk.wire.is_touched = False
    talk.waiting[0].abort()
    assert talk.wire.is_touched
    assert talk.codec.should_close


def test_old_clients_are_told_whether_the_connection_stays() -> None:
    asked = b"GET / HTTP/1.0\r\nconnection: keep-alive\r\n\r\n"
    assert b"\r\nConnection: keep-alive\r\n" in Talk().say(asked)
    assert b"\r\nConnection: close\r\n" in Talk().say(b"GET / HTTP/1.0\r\n\r\n")


def test_an_answer_to_head_has_no_body() -> None:
    def stream(_: HttpRequest, reply: HttpReply) -> None:
        reply.start(200, ())
        reply.send(b"text")
        reply.finish()

    assert Talk(stream).say(GET.replace(b"GET", b"HEAD")).endswith(b"\r\n\r\n")
    assert Talk().say(GET.replace(b"GET", b"HEAD")) == OK[:-2]


def test_who_waits_is_let_go_when_an_answer_fails_after_its_start(
    caplog: pytest.LogCaptureFixture,
) -> None:
    closed: list[bool] = []

    def plane(_: HttpRequest, reply: HttpReply) -> None:
        reply.start(200, ())
        reply.on_close(lambda: closed.append(True))
        raise RuntimeError("a bug")

    talk = Talk(plane)
    assert not talk.say(GET).endswith(b"0\r\n\r\n")  # the client sees that it is not whole
    assert talk.codec.should_close
    assert closed == [True]
    assert "a bug" in caplog.text


def test_answers_say_what_time_it_is() -> None:
    times = iter([784111777.0, 784111777.9, 784111778.0])
    date = DateHeader(lambda: next(times))
    assert [date.line()[-6:] for _ in range(3)] == [b"37 GMT", b"37 GMT", b"38 GMT"]
    assert date._line == b"Date: Sun, 06 Nov 1994 08:49:38 GMT"
    talk = Talk()
    talk.codec.receive(GET)
    assert b"".join(talk.codec.take_output()).count(b"\r\nDate: ") == 1
