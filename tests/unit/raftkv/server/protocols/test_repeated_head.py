"""A request with the headers of the one before it is answered as if it were the first."""

from __future__ import annotations

import re
from typing import Any, cast

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.api.pages.http import HttpReply, HttpRequest
from raftkv.server.protocols.http1 import Http1Codec
from raftkv.server.protocols.repeated_head import RepeatedHead, remember

GET = b"GET /v2/keys/a HTTP/1.1\r\nhost: x\r\n\r\n"
PUT = b"PUT /v2/keys/a HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\nv=1"


class Wire:
    """A connection of which only the answers count."""

    common_name = remote = ""
    is_abandoned = False

    def touch(self) -> None:
        pass

    def pending_bytes(self) -> int:
        return 0


def tell(request: HttpRequest, reply: HttpReply) -> None:
    """Answer with all that was understood."""
    said = (request.method, request.path, request.query, request.headers, request.body)
    reply.respond(200, (), repr(said).encode("utf-8", "surrogateescape"))


def new_codec() -> Http1Codec:
    return Http1Codec(cast(Any, Wire()), 1 << 20, tell)


def ask(codec: Http1Codec, *pieces: bytes) -> bytes:
    for piece in pieces:
        codec.receive(piece)
    return re.sub(rb"(?i)\r\ndate: [^\r]*", b"", b"".join(codec.take_output()))  # time goes on


HEADS = (
    b"host: x\r\n",
    b"Host: x\r\nAccept: */*\r\n",
    b"host: x\r\nconnection: close\r\n",
    b"host: x\r\nexpect: 100-continue\r\n",
    b"host: x\r\nconnection: upgrade\r\nupgrade: h2c\r\n",
)
requests = st.builds(
    lambda method, target, version, head, body: (
        b"%b %b HTTP/%b\r\n%bcontent-length: %d\r\n\r\n%b"
        % (method, target, version, head, len(body), body)
    ),
    st.sampled_from((b"GET", b"PUT", b"DELETE", b"HEAD", b"OPTIONS")),
    st.sampled_from((b"/a", b"/b?c=d", b"/%41%zz", b"/a#b", b"*", b"/\xc3\xa4", b"/a?b?c", b"//")),
    st.sampled_from((b"1.1", b"1.1", b"1.1", b"1.0")),
    st.sampled_from(HEADS),
    st.sampled_from((b"", b"", b"a=b", GET, b"\r\n")),
)


@given(st.lists(requests, min_size=1, max_size=6), st.booleans())
def test_answers_do_not_depend_on_what_came_before(sent: list[bytes], split: bool) -> None:
    codec, found, expected = new_codec(), b"", b""
    for request in sent:
        if codec.should_close:
            break
        middle = len(request) // 2 if split else 0
        found += ask(codec, *(piece for piece in (request[:middle], request[middle:]) if piece))
        expected += ask(new_codec(), request)
    assert found == expected


def test_the_parser_is_left_out_for_the_same_headers() -> None:
    codec = new_codec()
    first = ask(codec, PUT)
    cast(Any, codec)._read = None  # whoever asks it fails
    assert ask(codec, PUT) == first
    longer = PUT.replace(b"length: 3", b"length: 4") + b"2"
    assert b"{b'host': b'x', b'content-length': b'4'}, b'v=12'" in ask(codec, longer)
    assert b"'/other', 'q=1'" in ask(codec, PUT.replace(b"/v2/keys/a", b"/other?q=1"))


@pytest.mark.parametrize(
    "data",
    [
        GET + GET,
        GET[:-1],
        GET + b"x",
        GET.replace(b"host: x", b"host: y"),
        GET.replace(b"host: x", b"host: x\r\nexpect: 100-continue"),
        GET.replace(b"GET", b"get"),
        GET.replace(b"/v2", b"v2"),
        GET.replace(b"/v2", b"/v 2"),
        GET.replace(b"/v2", b"/\n"),
        GET.replace(b"/v2", b"/" + b"v" * 5000),
        GET.replace(b"1.1", b"1.0"),
        b"\r\n" + GET,
        b"",
    ],
)
def test_all_else_goes_to_the_parser(data: bytes) -> None:
    head = remember(GET, {b"host": b"x"}, 0)
    assert isinstance(head, RepeatedHead)
    assert head.read(GET) == ("GET", "/v2/keys/a", {b"host": b"x"}, b"")
    assert head.read(data) is None


@pytest.mark.parametrize(
    "data",
    [
        b"GET / HTTP/1.1\na: b\r\nhost: x\r\n\r\n",  # a line that ends differently hides a header
        b"\r\n" + GET,
        GET + b"\r\n",
    ],
)
def test_what_is_not_wholly_clear_is_not_remembered(data: bytes) -> None:
    assert remember(data, {}, 0) is None


def test_a_body_that_looks_like_a_request_teaches_nothing() -> None:
    """Else a client behind a shared proxy could plant headers for the next one."""
    planted = b"GET / HTTP/1.1\r\nx: planted\r\n\r\n"
    codec = new_codec()
    ask(codec, b"PUT / HTTP/1.1\r\ncontent-length: %d\r\n\r\n" % len(planted), planted)
    assert b"planted" not in ask(codec, b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
    assert b"'x': b'planted'" in ask(codec, planted)  # the client's own words still count
    chunked = b"PUT / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n%x\r\n" % len(planted)
    ask(codec, chunked, planted + b"\r\n0\r\n\r\n" + GET)
    assert b"planted" not in ask(codec, GET)


def test_two_requests_are_never_taken_for_one() -> None:
    """The parser may let a head end in line feeds alone."""
    codec = new_codec()
    ask(codec, b"GET / HTTP/1.1\r\nx: planted\n\n" + GET)
    assert b"planted" not in ask(codec, GET)
