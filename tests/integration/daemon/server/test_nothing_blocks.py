"""Whatever is asked of a member, its loop goes on: no request makes a leader lose its followers."""

from __future__ import annotations

import json
import random
import time
import urllib.error
import urllib.request
from base64 import b64encode
from collections.abc import Callable
from itertools import islice

import pytest

from etcdwire import messages as m
from etcdwire.http import grpc
from etcdwire.protobuf import encode
from kvclient import Client, RequestError
from tests.kit.servers import Cluster, Process
from tests.kit.standstill import Standstill
from tests.kit.writer import TimedWriter

pytestmark = pytest.mark.long

KEYS = 1_000_000
PER_TXN = 128
LARGE_VALUES = 2000
LARGE_BYTES = 200 << 10
LAG_MAX_S = 0.02
"""No turn of the loop takes longer."""


def fill(client: Client, count: int) -> None:
    """Each key once, in another order each time, as clients write them: the rows of neighbouring
    keys lie far from each other.
    """
    numbers = random.sample(range(count), count)
    for first in range(0, count, PER_TXN):
        puts = [
            m.RequestOp(request_put=m.PutRequest(b"key/%08d" % number, bytes(256)))
            for number in numbers[first : first + PER_TXN]
        ]
        client.txn(m.TxnRequest(success=puts))


def longest_lag_s(member: Process) -> float:
    """Since it was last asked."""
    return member.read_number("raftkv_loop_longest_lag_seconds")


@pytest.mark.weekly
def test_no_request_costs_the_leader_its_place(tmp_path) -> None:
    quota = "--quota-backend-bytes=8589934592"
    too_slow = []
    with Cluster("raftkv", tmp_path, size=3, flags=[quota]) as cluster:
        leader = cluster.members[0]
        cluster.lead(leader)
        with Client([leader.client_url], timeout_s=300) as client:
            fill(client, KEYS)
            term = client.status().raft_term
            longest_lag_s(leader)
            with TimedWriter(leader.client_url) as writer, Standstill() as machine:
                for name, work in works(client, leader.client_url).items():
                    began, first = time.monotonic(), len(writer.puts_s)
                    work()
                    elapsed, lag_s = time.monotonic() - began, longest_lag_s(leader)
                    stood_s = machine.longest_s()
                    puts_s = writer.puts_s[first:]
                    print(
                        f"{name}: {elapsed:.2f} s, timers late by {lag_s * 1000:.0f} ms at most "
                        f"(the machine by {stood_s * 1000:.0f}), {len(puts_s)} puts, "
                        f"the longest {max(puts_s, default=0) * 1000:.0f} ms"
                    )
                    assert client.status().raft_term == term, f"{name}: the leader changed"
                    if lag_s - stood_s >= LAG_MAX_S:
                        too_slow.append(name)
            assert len(writer.puts_s) > 10
    assert too_slow == []


@pytest.mark.parametrize(
    ("keys", "heartbeat_ms"), [(200_000, 50), pytest.param(KEYS, 100, marks=pytest.mark.weekly)]
)
def test_deleting_all_keys_causes_no_election(tmp_path, keys, heartbeat_ms):
    flags = [f"--heartbeat-interval={heartbeat_ms}", f"--election-timeout={10 * heartbeat_ms}"]
    with Cluster("raftkv", tmp_path, size=3, flags=flags) as cluster:
        cluster.lead(cluster.members[0])
        with Client(cluster.endpoints[:1], timeout_s=300) as client:
            fill(client, keys)
            term = client.status().raft_term
            first = {
                "key": b64encode(b"key/").decode(),
                "range_end": b64encode(b"key/0003").decode(),
            }
            watch = json.dumps({"create_request": first | {"prev_kv": True}}).encode()
            with urllib.request.urlopen(f"{cluster.endpoints[0]}/v3/watch", watch, 300) as lines:
                assert b"created" in next(lines)
                assert client.delete_prefix("key/") == keys
                assert next(lines).count(b'"DELETE"') == 30_000
        for endpoint in cluster.endpoints:
            with Client([endpoint], timeout_s=300) as client:
                assert client.get(b"key/%08d" % 7) is None
                client.call(b"/etcdserverpb.Maintenance/Hash", m.HashRequest(), m.HashResponse)
                assert client.status().raft_term == term, "Hash has waited for the flush"


def works(client: Client, endpoint: str) -> dict[str, Callable[[], object]]:
    everything = m.RangeRequest(b"key/", b"key0")
    large_from: list[int] = []
    """The revisions at which the large values were written."""

    def ask(request: m.RangeRequest) -> m.RangeResponse:
        return client.call(b"/etcdserverpb.KV/Range", request, m.RangeResponse)

    def read_all() -> None:
        assert ask(everything).count == KEYS

    def read_sorted() -> None:
        by_value = m.RangeRequest(b"key/", b"key0", sort_target=m.SortTarget.VALUE, keys_only=True)
        assert ask(by_value).count == KEYS

    def read_first() -> None:
        by_value = m.RangeRequest(b"key/", b"key0", 1, sort_target=m.SortTarget.VALUE)
        assert len(ask(by_value).kvs) == 1

    def read_json() -> None:
        question = {"key": "a2V5Lw==", "range_end": "a2V5MA=="}
        call = urllib.request.Request(f"{endpoint}/v3/kv/range", json.dumps(question).encode())
        with urllib.request.urlopen(call, timeout=300) as answer:
            size = sum(map(len, iter(lambda: answer.read(1 << 20), b"")))
        assert size > KEYS * 256

    def count() -> None:
        assert ask(m.RangeRequest(b"key/", b"key0", count_only=True)).count == KEYS

    def count_in_txn() -> None:
        request = m.RangeRequest(b"key/", b"key0", count_only=True)
        (answer,) = client.txn(m.TxnRequest(success=[m.RequestOp(request)])).responses
        assert answer.response_range is not None
        assert answer.response_range.count == KEYS

    def compact() -> None:
        client.compact(client.put(b"last", b"x"), physical=True)

    def save() -> None:
        sizes: list[int] = []
        client.snapshot(lambda chunk: sizes.append(len(chunk)))
        assert sum(sizes) > KEYS * 256

    def rewrite() -> None:
        fill(client, KEYS // 4)

    def write_large() -> None:
        for number in range(LARGE_VALUES):
            first = client.put(b"large/%04d" % number, bytes(LARGE_BYTES))
            large_from.append(first)

    def hash_all() -> None:
        client.call(b"/etcdserverpb.Maintenance/Hash", m.HashRequest(), m.HashResponse)

    def watch_large() -> None:
        seen = 0
        for answer in client.watch(b"large/", b"large0", large_from[0], timeout_s=60):
            seen += sum(len(event.kv.value) for event in answer.events if event.kv is not None)
            if seen >= LARGE_VALUES * LARGE_BYTES:
                return

    def send_tiny_fields() -> None:
        """Requests of the largest size that mean nothing, and take the longest to see it."""
        connection = client.dial()
        for path, body in (("Txn", b"\x0a\0" * 700_000), ("Range", b"\x18\1" * 700_000)):
            with pytest.raises(RequestError, match="too many fields"):
                connection.unary(f"/etcdserverpb.KV/{path}".encode(), body, 60)
        connection.close()
        for path, body in (
            ("/v3/kv/txn", b'{"compare":[%s{}]}' % (b"{}," * 450_000)),
            ("/v2/keys/k", b"value=%s%%" % (b"%41" * 450_000)),
        ):
            call = urllib.request.Request(endpoint + path, body, method="POST")
            with pytest.raises(urllib.error.HTTPError, match="400"):
                urllib.request.urlopen(call, timeout=60)

    def watch_much() -> None:
        """As a client does that comes back."""
        connection = client.dial()
        request = grpc.frame(encode(m.WatchRequest(m.WatchCreateRequest(b"w"))))
        path = b"/etcdserverpb.Watch/Watch"
        stream_id, stream = connection.open(path, request[5:], end=False, timeout_s=60)
        answers = connection.messages(stream, 60)
        for _ in range(20_000):
            connection.send_soon(stream_id, request[5:])
        assert sum(1 for _ in islice(answers, 20_001)) == 20_001
        connection.close()

    def add_users() -> None:
        for number in range(5):
            client.user_add(f"user{number}", "password")

    return {
        "range over all keys": read_all,
        "the same sorted by their values": read_sorted,
        "the first of them by its value": read_first,
        "the same as JSON": read_json,
        "count of all keys": count,
        "the same in a transaction": count_in_txn,
        "HashKV": client.hash_kv,
        "a quarter written anew": rewrite,
        "compaction": compact,
        "defragmentation": client.defragment,
        "snapshot": save,
        "large values": write_large,
        "HashKV with large values": client.hash_kv,
        "Hash with large values": hash_all,
        "a watch of their history": watch_large,
        "requests of a million fields": send_tiny_fields,
        "20,000 watches at once": watch_much,
        "hashing passwords": add_users,
    }
