"""Waits over HTTP/2 leave nothing behind, whoever ends them and whenever."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.errors import TIMEOUT, Code
from etcdwire.http import grpc
from etcdwire.protobuf import Message, encode
from kvclient.connections.connection import request_headers
from raftkv.api.calls import UNREAD_BYTES_MAX
from raftkv.server.settings.client_policy import ClientPolicy
from tests.kit.client_end import ClientEnd

VALUE_BYTES = 1_000_000
BEYOND_LIMIT = UNREAD_BYTES_MAX // VALUE_BYTES + 30
"""Values; the client's window takes some."""


@pytest.fixture
def client() -> ClientEnd:
    return ClientEnd(ClientPolicy(), speaks_http2=True)


def send(client: ClientEnd, headers: Any, body: bytes) -> int:
    assert client.session is not None
    stream_id = client.session.request(headers, body, end=True)
    client.connection.data_received(client.session.take_output())
    client.loop.run(0.1)
    return stream_id


def call(client: ClientEnd, path: bytes, request: Message) -> int:
    return send(client, request_headers(b"http", b"x", path, ()), grpc.frame(encode(request)))


def ask(client: ClientEnd, method: bytes, path: bytes, body: bytes = b"") -> int:
    headers = (b":method", method), (b":scheme", b"http"), (b":path", path), (b":authority", b"x")
    return send(client, headers, body)


def set_v2(client: ClientEnd, value: str) -> None:
    machine = client.host.machine
    history = machine.local.history_v2
    history.notify(machine.state.tree.set("/k", value, 0, 0, is_dir=False, refresh=False))
    owed: Any = history.deliveries
    history.deliveries = []
    for waiter, event in owed:
        waiter.call.deliver(event)


def test_a_wait_of_version_2_that_was_answered(client: ClientEnd) -> None:
    ask(client, b"GET", b"/v2/keys/k?wait=true")
    assert client.host.api.http.v2.keys.waits
    set_v2(client, "v")
    assert not client.host.api.http.v2.keys.waits


def test_a_watch_in_json_that_the_member_ends(client: ClientEnd) -> None:
    ask(client, b"POST", b"/v3/watch", b'{"create_request":{"key":"aw=="}}')
    streams: Any = client.host.api.watch.streams
    (watch,) = streams
    watch.leave(TIMEOUT)
    assert not streams
    assert not client.host.machine.local.hub.watchers_count


def test_a_stream_of_version_2_that_is_not_read(client: ClientEnd) -> None:
    ask(client, b"GET", b"/v2/keys/k?wait=true&stream=true")
    client.is_alive = False
    for _ in range(BEYOND_LIMIT):
        set_v2(client, "v" * VALUE_BYTES)
    assert not client.host.machine.local.history_v2.waiters_count
    assert not client.host.api.http.v2.keys.waits


def test_an_observer_that_does_not_read(client: ClientEnd) -> None:
    host, path = client.host, b"/v3electionpb.Election/Observe"
    call(client, path, ml.LeaderRequest(b"e"))
    client.is_alive = False
    for _ in range(BEYOND_LIMIT):
        host.must("Put", m.PutRequest(b"e/1", bytes(VALUE_BYTES)), m.PutResponse)
        host.deliver()
    assert host.metrics.methods[path].failed == {Code.RESOURCE_EXHAUSTED: 1}
    assert not host.machine.local.hub.watchers_count


def leave_while_entering(
    client: ClientEnd, monkeypatch: pytest.MonkeyPatch, how: str
) -> Callable[[], None]:
    """Ask for a lock that another holds, and leave; what is returned commits the request."""
    host, held = client.host, list[Any]()
    for lease in (1, 2):
        host.must("LeaseGrant", m.LeaseGrantRequest(60, lease), m.LeaseGrantResponse)
    host.must("Lock", ml.LockRequest(b"l", 1), ml.LockResponse)
    with monkeypatch.context() as patch:
        patch.setattr(host, "propose", lambda *proposal: held.append(proposal))
        if how.endswith("JSON"):
            stream_id = ask(client, b"POST", b"/v3/lock/lock", b'{"name":"bA==","lease":2}')
        else:
            stream_id = call(client, b"/v3lockpb.Lock/Lock", ml.LockRequest(b"l", 2))
    assert client.session is not None
    if how.startswith("reset"):
        client.session.cancel(stream_id)
        client.connection.data_received(client.session.take_output())
    else:
        client.abort()
    return lambda: host.propose(*held[0])


@pytest.mark.parametrize("how", ["reset", "gone", "reset, JSON", "gone, JSON"])
def test_who_left_before_the_wait_began_has_no_place(
    client: ClientEnd, monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    leave_while_entering(client, monkeypatch, how)()
    assert client.host.machine.state.kv.latest(b"l/2") is None
    assert not client.host.machine.local.hub.watchers_count


def test_a_place_that_has_become_the_lock_is_not_given_up_late(
    client: ClientEnd, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This member may have been cut off, while its client got the lock from another one."""
    host = client.host

    def win() -> None:
        host.must("Unlock", ml.UnlockRequest(b"l/1"), ml.UnlockResponse)
        host.must("Lock", ml.LockRequest(b"l", 2), ml.LockResponse)

    def win_before_the_next() -> None:
        host.before_apply = win

    commit = leave_while_entering(client, monkeypatch, "gone")
    host.before_apply = win_before_the_next
    commit()
    assert host.machine.state.kv.latest(b"l/1") is None
    assert host.machine.state.kv.latest(b"l/2") is not None
