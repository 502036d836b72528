"""Requests of all kinds, answered and refused, leave nothing behind in a member."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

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


@pytest.mark.long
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
