"""Waits over HTTP/2 leave nothing behind, whoever ends them and whenever."""

from __future__ import annotations

from typing import Any

import pytest

from etcdwire.errors import TIMEOUT
from raftkv.server.settings.client_policy import ClientPolicy
from tests.kit.client_end import ClientEnd


@pytest.fixture
def client() -> ClientEnd:
    return ClientEnd(ClientPolicy(), speaks_http2=True)


def send(client: ClientEnd, headers: Any, body: bytes) -> int:
    assert client.session is not None
    stream_id = client.session.request(headers, body, end=True)
    client.connection.data_received(client.session.take_output())
    client.loop.run(0.1)
    return stream_id


def ask(client: ClientEnd, method: bytes, path: bytes, body: bytes = b"") -> int:
    headers = (b":method", method), (b":scheme", b"http"), (b":path", path), (b":authority", b"x")
    return send(client, headers, body)


def set_v2(client: ClientEnd, value: str) -> None:
    machine = client.host.machine
    history = machine.history_v2
    history.notify(machine.tree.set("/k", value, 0, 0, is_dir=False, refresh=False))
    owed: Any = history.deliveries
    history.deliveries = []
    for waiter, event in owed:
        waiter.call.deliver(event)


def test_a_wait_of_version_2_that_was_answered(client: ClientEnd) -> None:
    ask(client, b"GET", b"/v2/keys/k?wait=true")
    assert client.host.watch_streams
    set_v2(client, "v")
    assert not client.host.watch_streams


def test_a_watch_in_json_that_the_member_ends(client: ClientEnd) -> None:
    ask(client, b"POST", b"/v3/watch", b'{"create_request":{"key":"aw=="}}')
    streams: Any = client.host.watch_streams
    (watch,) = streams
    watch.leave(TIMEOUT)
    assert not streams
    assert not client.host.machine.hub.watchers_count
