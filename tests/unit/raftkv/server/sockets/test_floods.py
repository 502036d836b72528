"""Thousands of small requests in one read take several turns of the loop; none is lost."""

from __future__ import annotations

from etcdwire import messages as m
from etcdwire.http import grpc
from etcdwire.protobuf import encode
from kvclient.connections.connection import request_headers
from raftkv.server.limits import REQUESTS_PER_TURN
from raftkv.server.settings.client_policy import ClientPolicy
from tests.kit.client_end import ClientEnd

COUNT = 6000


def test_calls_of_grpc() -> None:
    client = ClientEnd(ClientPolicy(), speaks_http2=True)
    client.loop.run(1)
    assert client.session is not None
    headers = request_headers(b"http", b"x", b"/etcdserverpb.KV/Put", ())
    for _ in range(COUNT):
        client.session.request(headers, grpc.frame(encode(m.PutRequest(b"k", b"v"))), end=True)
    client.connection.data_received(client.session.take_output())
    done = client.host.machine.state.kv.revision - 1
    assert 0 < done <= REQUESTS_PER_TURN
    assert not client.is_read
    client.loop.run(1)
    assert client.host.machine.state.kv.revision - 1 == COUNT
    assert client.is_read


def test_pipelined_requests_and_what_comes_behind_them() -> None:
    client = ClientEnd(ClientPolicy(), speaks_http2=False)
    one = b"GET / HTTP/1.1\r\nhost: x\r\n\r\n"
    client.connection.data_received(one)
    client.loop.run(1)
    answer_bytes = client.answers_bytes
    client.connection.data_received(one * COUNT + one[:10])
    client.connection.data_received(one[10:])  # a transport that is paused may have had more
    assert not client.is_read
    client.loop.run(1)
    assert client.answers_bytes == (COUNT + 2) * answer_bytes
    assert client.is_read


def test_a_client_that_leaves_in_the_middle() -> None:
    client = ClientEnd(ClientPolicy(), speaks_http2=False)
    client.connection.data_received(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n" * COUNT)
    client.abort()
    client.loop.run(1)
    assert client.is_closed
