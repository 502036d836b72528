"""Requests of all kinds, answered and refused, leave nothing behind in a member."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from etcdwire import messages as m
from kvclient import Client
from tests.conformance.api import runner
from tests.kit.servers import Cluster

WARM_UP_ROUNDS = 5
"""They fill the last 5,000 entries of the log, which stay in memory."""
ROUNDS = 20
"""Each runs all conformance cases: some thousand requests."""
GROWN_BYTES_MAX = 3 << 20


def empty(server: runner.Server, client: Client) -> None:
    """No keys, no leases, no history."""
    client.put(b"last", b"")
    client.delete(b"\0", b"\0")
    for lease_id in client.lease_list():
        client.lease_revoke(lease_id)
    root = json.loads(server.ask("GET", "/v2/keys/", b"", "")[2])["node"]
    for node in root.get("nodes", []):
        server.ask("DELETE", f"/v2/keys{node['key']}?recursive=true", b"", "")
    client.compact(client.status().revision, physical=True)


@pytest.mark.weekly
def test_requests_leave_nothing_behind(tmp_path: Path) -> None:
    with (
        Cluster("raftkv", tmp_path, flags=["--bcrypt-cost=4"]) as cluster,
        cluster.client() as client,
    ):
        (url,) = cluster.endpoints
        over_http, over_grpc = runner.Server(url), runner.GrpcServer(url)
        sizes: list[int] = []
        for _ in range(WARM_UP_ROUNDS + ROUNDS):
            for server in (over_http, over_grpc):
                for name, steps in runner.load("v3").items():
                    server.run_v3(name, steps)
            for name, steps in runner.load("auth").items():
                over_grpc.run_auth(name, steps)
            for name, steps in runner.load("v2").items():
                over_http.run_v2(name, steps)
            for name, steps in runner.load("v2_auth").items():
                over_http.run_v2_auth(name, steps)
            empty(over_http, client)
            sizes.append(cluster.members[0].resident_bytes(own=True))
        over_grpc.close()
    print(f"{[size >> 10 for size in sizes]} KiB after each round")
    assert sizes[-1] - sizes[-1 - ROUNDS] < GROWN_BYTES_MAX


def churn(client: Client, turn: int) -> None:
    """Create, read and delete a thousand keys. Long names make each one that stays easy to see."""
    for batch in range(10):
        lease = client.lease_grant(600).lease_id
        keys = [b"job/%d/%d/%0300d" % (turn, batch, number) for number in range(100)]
        puts = [m.RequestOp(request_put=m.PutRequest(key, b"v", lease)) for key in keys]
        client.txn(m.TxnRequest(success=puts))
        assert len(client.get_prefix(b"job/")) == len(keys)
        client.delete(keys[0], keys[50])
        client.lease_revoke(lease)
        for _ in range(6):  # entries, so that the retained log soon has its full length
            revision = client.put(b"last", b"v")
    client.compact(revision, physical=True)


@pytest.mark.long
def test_memory_levels_off_while_keys_come_and_go(tmp_path: Path) -> None:
    with (
        Cluster("raftkv", tmp_path, size=3, flags=["--snapshot-count=1000"]) as cluster,
        cluster.client() as client,
    ):
        sizes = []
        for turn in range(50):
            churn(client, turn)
            sizes.append([member.resident_bytes(own=True) for member in cluster.members])
    grown = [max(own[25:]) - max(own[:25]) for own in zip(*sizes, strict=True)]
    print(f"{[size >> 10 for size in grown]} KiB more in the second half")
    assert max(grown) < GROWN_BYTES_MAX
