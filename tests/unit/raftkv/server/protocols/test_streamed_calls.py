"""Streamed calls whose client does not keep to the rules."""

from __future__ import annotations

import pytest

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.errors import Code
from etcdwire.http import grpc
from etcdwire.http.http2_client import ClientStream
from etcdwire.protobuf import encode
from kvclient.connections.connection import request_headers
from raftkv.api.services import STREAMED
from raftkv.server.limits import MESSAGES_PER_TURN
from raftkv.server.settings.client_policy import ClientPolicy
from tests.kit.client_end import ClientEnd

OBSERVE = b"/v3electionpb.Election/Observe"
LOCK = b"/v3lockpb.Lock/Lock"
WATCH = b"/etcdserverpb.Watch/Watch"


def call(client: ClientEnd, path: bytes, *messages: bytes, end: bool = False) -> ClientStream:
    assert client.session is not None
    headers = request_headers(b"http", b"x", path, ())
    stream_id = client.session.request(headers, b"".join(map(grpc.frame, messages)), end=end)
    stream = client.session.streams[stream_id]
    client.connection.data_received(client.session.take_output())
    client.loop.run(1)
    return stream


def test_one_message_is_the_whole_request() -> None:
    client = ClientEnd(ClientPolicy(), speaks_http2=True)
    message = encode(ml.LeaderRequest(b"election"))
    call(client, OBSERVE, message, message, message)
    hub = client.host.machine.local.hub
    assert hub.watchers_count == 1
    client.abort()
    assert hub.watchers_count == 0


@pytest.mark.parametrize("is_reset", [True, False])
def test_calls_that_a_client_gives_up_count_as_handled(is_reset: bool) -> None:
    client = ClientEnd(ClientPolicy(), speaks_http2=True)
    call(client, WATCH, encode(m.WatchRequest(m.WatchCreateRequest(b"k"))))
    for lease in (1, 2):  # the second one waits
        grant = encode(m.LeaseGrantRequest(60, lease))
        call(client, b"/etcdserverpb.Lease/LeaseGrant", grant, end=True)
        call(client, LOCK, encode(ml.LockRequest(b"l", lease)), end=True)
    if is_reset:
        assert client.session is not None
        for stream_id in list(client.session.streams):
            client.session.cancel(stream_id)
        client.connection.data_received(client.session.take_output())
    else:
        client.abort()
    methods = client.host.metrics.methods
    assert methods[WATCH].failed == methods[LOCK].failed == {Code.CANCELLED: 1}
    assert all(one.started == one.ok + sum(one.failed.values()) for one in methods.values())


def test_a_flood_of_messages_is_taken_in_turns() -> None:
    client = ClientEnd(ClientPolicy(), speaks_http2=True)
    client.loop.run(1)
    hub = client.host.machine.local.hub
    create = encode(m.WatchRequest(m.WatchCreateRequest(b"k")))
    assert client.session is not None
    headers = request_headers(b"http", b"x", WATCH, ())
    client.session.request(headers, grpc.frame(create) * 1800, end=False)
    client.connection.data_received(client.session.take_output())
    assert hub.watchers_count <= MESSAGES_PER_TURN
    assert not client.is_read
    client.loop.run(1)
    assert hub.watchers_count == 1800
    assert client.is_read


def test_a_stream_ends_after_its_last_message() -> None:
    client = ClientEnd(ClientPolicy(), speaks_http2=True)
    client.loop.run(1)
    assert client.session is not None
    keep = grpc.frame(encode(m.LeaseKeepAliveRequest(7)))
    headers = request_headers(b"http", b"x", b"/etcdserverpb.Lease/LeaseKeepAlive", ())
    stream_id = client.session.request(headers, keep * 1800, end=True)
    stream = client.session.streams[stream_id]
    client.connection.data_received(client.session.take_output())
    assert not stream.is_ended
    client.loop.run(1)
    assert stream.is_ended
    assert stream.headers[b"grpc-status"] == b"0"
    assert len(grpc.MessageReader(1 << 20).feed(bytes(stream.data))) == 1800


@pytest.mark.parametrize(
    "path",
    [OBSERVE, b"/etcdserverpb.KV/RangeStream", b"/etcdserverpb.Lease/LeaseKeepAlive",
     WATCH],
)  # fmt: skip
def test_what_is_no_message_is_told_so(path: bytes, caplog: pytest.LogCaptureFixture) -> None:
    stream = call(ClientEnd(ClientPolicy(), speaks_http2=True), path, b"\xff\xff")
    assert stream.headers[b"grpc-status"] == b"13"
    assert stream.headers[b"grpc-message"].startswith(b"grpc: ")
    assert not caplog.records, "it is the client's mistake, not ours"


@pytest.mark.parametrize("path", [path for path in STREAMED if STREAMED[path].takes_one])
def test_a_call_without_its_request_ends(path: bytes) -> None:
    stream = call(ClientEnd(ClientPolicy(), speaks_http2=True), path, end=True)
    assert stream.headers[b"grpc-status"] == b"13"


def test_a_watch_goes_on_when_its_client_has_said_all() -> None:
    client = ClientEnd(ClientPolicy(), speaks_http2=True)
    stream = call(client, WATCH, encode(m.WatchRequest(m.WatchCreateRequest(b"k"))), end=True)
    assert not stream.is_ended
    assert client.host.machine.local.hub.watchers_count == 1
    client.abort()
    assert client.host.machine.local.hub.watchers_count == 0
