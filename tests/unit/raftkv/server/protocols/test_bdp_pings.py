"""When a connection acknowledges the bandwidth probes of grpc-go."""

import pytest

from etcdwire import messages as m
from etcdwire.http import frames, grpc
from etcdwire.protobuf import encode
from kvclient.connections.connection import request_headers
from raftkv.server.protocols.bdp_pings import DELAY_S, PAYLOAD, SENT_BYTES_MAX
from raftkv.server.settings.client_policy import ClientPolicy
from tests.kit.client_end import ClientEnd


class Client(ClientEnd):
    received = b""

    def write(self, data):
        self.received += data
        super().write(data)

    def ping(self, payload=PAYLOAD):
        self.connection.data_received(frames.build(frames.PING, 0, 0, payload))
        self.loop.run(0)

    def download(self, size):
        self.host.must("Put", m.PutRequest(b"k", bytes(size)), m.PutResponse)
        headers = request_headers(b"http", b"x", b"/etcdserverpb.KV/Range", ())
        self.session.request(headers, grpc.frame(encode(m.RangeRequest(b"k"))), end=True)
        self.connection.data_received(self.session.take_output())
        self.loop.run(0)

    def count_acks(self, payload=PAYLOAD):
        return self.received.count(frames.build(frames.PING, frames.ACK, 0, payload))


@pytest.fixture
def client():
    return Client(ClientPolicy(), speaks_http2=True)


def test_probe_beside_small_responses_is_acknowledged_after_the_delay(client):
    client.ping()
    client.download(100)
    assert client.count_acks() == 0
    client.loop.run(DELAY_S)
    assert client.count_acks() == 1


def test_large_response_releases_the_probe_once(client):
    client.ping()
    client.download(SENT_BYTES_MAX)
    assert client.count_acks() == 1
    client.loop.run(1)
    assert client.count_acks() == 1


def test_probe_after_a_large_response_is_not_delayed(client):
    client.download(SENT_BYTES_MAX)
    client.ping()
    assert client.count_acks() == 1


def test_keepalive_ping_is_not_delayed(client):
    client.ping(bytes(8))
    assert client.count_acks(bytes(8)) == 1


def test_every_probe_is_acknowledged(client):
    for _ in range(3):
        client.ping()
    client.loop.run(1)
    assert client.count_acks() == 3
