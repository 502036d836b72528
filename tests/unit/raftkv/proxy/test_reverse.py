"""Answers in pieces that the proxy cannot pass on to their end."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from raftkv.api.pages.http import HttpRequest
from raftkv.proxy.reverse import PENDING_BYTES_MAX, ReverseProxy
from tests.unit.raftkv.server.protocols.test_http1 import Talk


@pytest.mark.parametrize("is_slow", [True, False])
@pytest.mark.parametrize(("query", "ends_in_order"), [("", False), ("wait=true", True)])
def test_only_a_wait_ends_as_if_it_were_whole(
    query: str, ends_in_order: bool, is_slow: bool
) -> None:
    directory, upstream = Mock(candidates=lambda _: ("http://member",)), Mock()
    reply = Mock(pending_bytes=lambda: PENDING_BYTES_MAX + is_slow)
    request = HttpRequest("GET", "/v2/keys/", query, {}, b"")
    ReverseProxy(directory, upstream, is_readonly=False).handle(request, reply)
    sink = upstream.request.call_args.args[-1]
    sink.begin(200, [], has_length=False)
    sink.body(b"{")
    assert sink.is_behind() == is_slow
    assert not reply.abort.called
    if not (is_slow and ends_in_order):
        sink.fail(was_sent=True, has_begun=True)
    assert (reply.finish.called, reply.abort.called) == (ends_in_order, not ends_in_order)


@pytest.mark.parametrize("event", ["drain", "end_input", "close"])
@pytest.mark.parametrize(
    ("path", "is_wait"),
    [(b"/v3/watch", True), (b"/v3/kv/range", False), (b"/v3/maintenance/snapshot", False)],
)
def test_an_answer_with_an_end_goes_on_while_its_client_listens(
    path: bytes, is_wait: bool, event: str
) -> None:
    directory, upstream = Mock(candidates=lambda _: ("http://member",)), Mock()
    talk = Talk(ReverseProxy(directory, upstream, is_readonly=False).handle)
    talk.say(b"POST %b HTTP/1.1\r\nHost: x\r\n\r\n" % path)
    sink = upstream.request.call_args.args[-1]
    sink.begin(200, [], has_length=False)
    getattr(talk.codec, event)()
    sink.body(b"rest")
    goes_on = not is_wait and event != "close"
    assert talk.say().endswith(b"rest\r\n") == goes_on
    assert upstream.request.return_value.called != goes_on  # that gives the request up
