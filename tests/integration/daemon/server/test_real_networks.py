"""Thin links, and a peer port that nobody can reach."""

from __future__ import annotations

import os
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from kvclient import Client
from tests.conformance.api.runner import Server
from tests.kit.client_link import ClientLink
from tests.kit.relayed_cluster import RelayedCluster
from tests.kit.servers import PATIENT_S, Cluster, Process, free_ports, is_healthy
from tests.kit.tls_cluster import TlsCluster
from tests.kit.waiting import assert_within, wait_for

pytestmark = pytest.mark.long


@pytest.mark.parametrize("through", [0, 1], ids=["leader", "follower"])
def test_a_large_put_at_10_mbit_costs_no_election_and_no_error(
    tmp_path: Path, through: int
) -> None:
    with RelayedCluster("raftkv", tmp_path) as cluster, ThreadPoolExecutor(7) as pool:
        cluster.lead(cluster.members[0])
        cluster.wait_healthy()
        with cluster.client([cluster.endpoints[through]]) as client:
            term = client.status().raft_term
            cluster.relays.conditions.bytes_per_s = 1_250_000
            large = pool.submit(client.put, b"large", os.urandom(1_400_000))

            def keep_asking(url: str, method: str) -> set[int]:
                """Without a client's retries."""
                codes = set()
                while not (codes and large.done()):
                    codes.add(
                        Server(url).ask("POST", f"/v3/kv/{method}", b'{"key": "aw=="}', "")[0]
                    )
                return codes

            assert (
                list(pool.map(keep_asking, cluster.endpoints * 2, ["put", "range"] * 3))
                == [{200}] * 6
            )
            assert large.result()
            assert client.status().raft_term == term


@pytest.mark.parametrize("direction", ["to", "from"])
def test_a_connection_through_a_hung_tunnel_is_replaced(tmp_path, direction):
    """The tunnel's kernel acknowledges everything."""
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster("raftkv", tmp_path, size=3))
        leader, follower, _ = cluster.members
        caller, called = (leader, follower) if direction == "to" else (follower, leader)
        tunnel = stack.enter_context(ClientLink(called.peer_url))
        (tmp_path / "urls").write_text(f"{called.name}={tunnel.url}\n")
        caller.stop()
        caller.arguments.append(f"--peer-urls-file={tmp_path / 'urls'}")
        caller.start()
        cluster.wait_healthy()
        cluster.lead(leader)
        tunnel.silence()
        assert not is_healthy(follower.client_url)
        assert_within(lambda: is_healthy(follower.client_url), 30, "the follower serves again")


def hide_peer_port(member: Process) -> None:
    place = member.arguments.index("--listen-peer-urls") + 1
    member.arguments[place] = f"https://127.0.0.1:{free_ports(1)[0]}"


def start(stack: ExitStack, *members: Process) -> None:
    for member in members:
        member.start()
        stack.callback(member.kill)


@pytest.mark.parametrize("firewall", ["rejects", "drops"])
def test_a_member_whose_peer_port_is_closed_serves_and_votes(
    tmp_path: Path, firewall: str
) -> None:
    cluster = TlsCluster(tmp_path, has_plain=True)
    first, _, hidden = cluster.members
    hide_peer_port(hidden)
    with ExitStack() as stack, Client(cluster.plain_endpoints[2:], timeout_s=PATIENT_S) as client:
        if firewall == "drops":
            stack.enter_context(
                socket.create_server(("127.0.0.1", urlsplit(hidden.peer_url).port))
            )
        start(stack, *cluster.members)
        wait_for(lambda: all(map(is_healthy, cluster.plain_endpoints)), 20, "all serve")
        client.put(b"k", b"v")

        def names_the_direction() -> bool:
            done = cluster.run("3", "diagnose", check=False, program="raftkvctl")
            print(done.stdout, done.stderr)
            return "could not reach m2" in done.stdout

        wait_for(names_the_direction, 20, "the diagnosis")
        first.kill()
        hidden.kill()
        hidden.start()
        wait_for(lambda: is_healthy(cluster.plain_endpoints[2]), 20, "it makes the quorum")
        assert client.get(b"k") == b"v"
    assert not any("Traceback" in member.log.read_text() for member in cluster.members)


@pytest.mark.parametrize("fault", ["name not allowed", "another member's"])
def test_the_way_back_needs_a_certificate_as_good_as_a_callers(tmp_path: Path, fault: str) -> None:
    cluster = TlsCluster(tmp_path, has_plain=True)
    first, _, hidden = cluster.members
    hide_peer_port(hidden)
    if fault == "name not allowed":
        hidden.arguments.append("--peer-cert-allowed-cn=m1")
        refusal = "rejected a peer connection"
    else:
        cert, key = cluster.peer_files[1]
        first.arguments += [f"--peer-cert-file={cert}", f"--peer-key-file={key}"]
        refusal = "the certificate is of"
    with ExitStack() as stack:
        start(stack, first, hidden)
        wait_for(lambda: hidden.log.read_text().count(refusal) >= 3, 20, "it refuses")
        assert not is_healthy(cluster.plain_endpoints[2])
