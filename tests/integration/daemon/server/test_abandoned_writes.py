"""A write that waited until its client gave up does not replace the client's newer one."""

import base64
import json
import os
import signal
import socket
import time
from contextlib import closing, contextmanager

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import encode
from raftkv.server.sockets.abandonment import WAITED_MS
from tests.kit.relay import Bottleneck
from tests.kit.relayed_cluster import RelayedCluster
from tests.kit.servers import Cluster, is_listening
from tests.kit.waiting import wait_for
from tests.kit.wire import Wire

GIVE_UP_S = 1.5 * WAITED_MS / 1000
either_way = pytest.mark.parametrize("workers", [0, pytest.param(1, marks=pytest.mark.long)])


def send(member, path, key, method="POST"):
    raw = socket.create_connection(("127.0.0.1", int(member.client_url.rpartition(":")[2])), 60)
    body = json.dumps({"key": base64.b64encode(key).decode(), "value": "b2xk"})
    if path.endswith("range"):
        body = json.dumps({"key": base64.b64encode(key).decode()})
    head = f"{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n"
    raw.sendall((head + body).encode())
    return raw


def half_close(raw):
    raw.shutdown(socket.SHUT_WR)
    return raw


def read_status(raw):
    with raw:
        return int(raw.recv(100).split()[1])


@contextmanager
def frozen(member):
    member.signal_all(signal.SIGSTOP)
    try:
        os.waitpid(member.process.pid, os.WUNTRACED)
        yield
        time.sleep(GIVE_UP_S)  # the wait is the subject
    finally:
        member.signal_all(signal.SIGCONT)


@either_way
def test_a_frozen_member_runs_only_the_writes_that_somebody_waits_for(tmp_path, workers):
    with Cluster("raftkv", tmp_path, flags=[f"--workers={workers}"]) as cluster:
        (member,) = cluster.members
        assert read_status(half_close(send(member, "/v3/kv/put", b"half-closed at once"))) == 200
        with closing(Wire(member.client_url)) as kept, closing(Wire(member.client_url)) as closed:
            for wire in (kept, closed):
                wire.flush()
                wire.receive()
            with frozen(member):
                send(member, "/v3/kv/put", b"hung up").close()
                waiting = [
                    half_close(send(member, "/v3/kv/put", b"half-closed")),
                    half_close(send(member, "/v2/keys/k?value=old", b"", "PUT")),
                    half_close(send(member, "/v3/kv/range", b"k")),
                    half_close(send(member, "/version", b"", "GET")),
                    send(member, "/v3/kv/put", b"patient"),
                ]
                closed.call(b"KV/Put", encode(m.PutRequest(b"closed gRPC")), end=True)
                closed.flush()
                closed.close()
                kept.session.cancel(kept.call(b"KV/Put", encode(m.PutRequest(b"reset")), end=True))
                patient = kept.call(b"KV/Put", encode(m.PutRequest(b"patient gRPC")), end=True)
                kept.flush()
            assert list(map(read_status, waiting)) == [503, 503, 200, 200, 200]
            while not kept.session.streams[patient].is_ended:
                kept.receive()
        with cluster.client() as client:
            keys = [key for key, _ in client.get_prefix(b"")]
        assert keys == [b"half-closed at once", b"patient", b"patient gRPC"]


@pytest.mark.long
@either_way
def test_a_member_that_has_caught_up_overwrites_no_newer_value(tmp_path, workers):
    keys = [b"k%d" % number for number in range(10)]
    with RelayedCluster("raftkv", tmp_path, flags=[f"--workers={workers}"]) as cluster:
        leader, _, behind = cluster.members
        cluster.lead(leader)
        behind.stop()
        with cluster.client([leader.client_url]) as client:
            for _ in range(20):
                client.put(b"missed", bytes(100_000))
            cluster.relays.conditions.bottlenecks = {("m0", "m2"): Bottleneck(50_000)}
            behind.start()
            wait_for(lambda: is_listening(behind.client_url), 20, "connections wait")
            sent = [send(behind, "/v3/kv/put", key) for key in keys]
            half_closed = half_close(send(behind, "/v3/kv/put", b"half-closed"))
            patient = send(behind, "/v3/kv/put", b"patient")
            time.sleep(GIVE_UP_S)  # the wait is the subject
            for raw, key in zip(sent, keys, strict=True):
                raw.close()
                client.put(key, b"new")
            cluster.relays.conditions.bottlenecks = {}
            assert (read_status(half_closed), read_status(patient)) == (503, 200)
            assert read_status(half_close(send(behind, "/v3/kv/put", b"up to date"))) == 200
            assert dict(client.get_prefix(b"k")) == dict.fromkeys(keys, b"new")
            assert client.get(b"half-closed") is None
