"""Who a line of the audit log names, and what it says of streams, while users are switched on."""

from __future__ import annotations

from asyncio import BaseTransport

import pytest

from etcdwire import messages as m
from etcdwire.messages_auth import AuthenticateRequest
from etcdwire.protobuf import encode
from raftkv.api import limits
from raftkv.api.access import Caller
from raftkv.api.audit.lines import NO_SENDER
from raftkv.api.pages.http import HttpRequest
from raftkv.api.services import BY_GATEWAY, RANGE_STREAM_PATH, Unary
from raftkv.server.sockets.connection import address_of
from tests.kit.one_member import METHODS, Answer, Laggard, OneMember
from tests.unit.raftkv.api.test_audit_lines import Reply, Sink
from tests.unit.raftkv.api.test_auth import secured

TOKEN = "late.5"
STREAMS = {
    "/v3/watch": b'{"create_request":{"key":"eA=="}}',
    "/v3/maintenance/snapshot": b"{}",
    "/v3/election/observe": b'{"name":"eA=="}',
}
BODIES = {
    "/v3/auth/disable": b"{}",
    "/v3/auth/user/changepw": b'{"name":"root","password":"new"}',
    "/v3/kv/put": b'{"key":"eA=="}',
    **STREAMS,
}


def ask(member: OneMember, path: str) -> dict:
    """The line of a request with the token, and a certificate of somebody else."""
    member.api.auditor.sink = sink = Sink(reads=True)
    headers = {b"authorization": TOKEN.encode()}
    request = HttpRequest("POST", path, "", headers, BODIES[path], "proxy", "10.0.0.1:5")
    member.api.http.gateway.handle(request, Reply())
    (line,) = sink.lines()
    return line


@pytest.mark.parametrize("path", BODIES)
def test_a_login_at_another_member_names_its_user(path: str) -> None:
    """This one applies it only after the request came, which may then end the token."""
    member = secured(Laggard)
    member.news = lambda one: one.machine.local.tokens.assign(TOKEN, "root")
    line = ask(member, path)
    assert (line["user"], line["result"]) == (
        "root",
        "ok" if isinstance(BY_GATEWAY.get(path), Unary) else "asked",
    )


@pytest.mark.parametrize("path", STREAMS)
def test_refused_stream_is_not_logged_as_ok(path: str) -> None:
    member = secured()
    member.machine.local.tokens.assign(TOKEN, "u")
    line = ask(member, path)
    assert (line["user"], line["result"]) == ("u", "asked")


def test_streamed_range_logs_no_key_count() -> None:
    member = OneMember()
    member.api.auditor.sink = sink = Sink(reads=True)
    receive = member.api.auditor.wrap_stream(lambda _: None, RANGE_STREAM_PATH, NO_SENDER)
    receive(encode(m.RangeRequest(b"a", b"b")))
    (line,) = sink.lines()
    assert (line["key"], line["range_end"], line.get("keys")) == ("a", "b", None)


@pytest.mark.parametrize("reads", [False, True])
def test_a_watch_of_version_2_is_a_read(*, reads: bool) -> None:
    member = OneMember()
    member.api.auditor.sink = sink = Sink(reads=reads)
    member.api.http.handle(HttpRequest("GET", "/v2/keys/a", "wait=true", {}, b""), Reply())
    assert [line["method"] for line in sink.lines()] == ["GET /v2/keys/a"] * reads


@pytest.mark.parametrize(
    ("peer", "text"), [(("10.0.0.9", 80), "10.0.0.9:80"), (("fd00::9", 80, 0, 0), "[fd00::9]:80")]
)
def test_remote_address_and_port_are_separable(peer: tuple, text: str) -> None:
    assert address_of(BaseTransport({"peername": peer})) == text


LONG_CALLS = {
    "Range": m.RangeRequest(b"k", b"l"),
    "Txn": m.TxnRequest(success=[m.RequestOp(request_range=m.RangeRequest(b"k", b"l"))]),
    "HashKV": m.HashKVRequest(),
}


@pytest.mark.parametrize("name", LONG_CALLS)
@pytest.mark.parametrize("steps", range(3))
def test_cancelled_long_read_is_logged_once(name: str, steps: int) -> None:
    member, answer = OneMember(), Answer()
    for number in range(limits.LARGE_KEYS + 1):
        member.call("Put", m.PutRequest(b"k%d" % number))
    member.api.auditor.sink = sink = Sink(reads=True)
    method, data = METHODS[name], encode(LONG_CALLS[name])
    member.call_bytes(method, data, Caller(), answer)
    for _ in range(steps):
        member.run_later()
    assert steps or answer.closed
    result = "the caller gave up" if answer.closed else "ok"
    if answer.closed:
        answer.closed()
    member.deliver()
    assert [(line["method"], line["result"]) for line in sink.lines()] == [(name, result)]


def test_cancelled_login_is_logged() -> None:
    member, answer = secured(), Answer()
    member.api.auditor.sink = sink = Sink()
    member.holds_aside = True
    method, data = METHODS["Authenticate"], encode(AuthenticateRequest("root", "a guess"))
    member.call_bytes(method, data, Caller(), answer)
    answer.closed()
    member.run_held_aside()
    assert [(one["name"], one["result"]) for one in sink.lines()] == [
        ("root", "the caller gave up")
    ]
