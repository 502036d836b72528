"""Once a member has data, ``--initial-*`` decides nothing, whatever it says."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvclient import Client
from tests.conformance.api.test_api import skip_if_other
from tests.kit.servers import Cluster, Process, free_ports

pytestmark = pytest.mark.long

LATER = {
    "as kubeadm writes them": ["--initial-cluster={own}"],
    "of another cluster": ["--initial-cluster=x=http://127.0.0.1:1,{own}"],
    "another token": ["--initial-cluster={own}", "--initial-cluster-token=another"],
    "nothing that can be read": ["--initial-cluster=,;{own}="],
    "a new member of another cluster": [
        "--initial-cluster=x=http://127.0.0.1:1",
        "--initial-cluster-state=existing",
    ],
}


def restart(member: Process, arguments: list[str]) -> None:
    at = member.arguments.index("--initial-cluster")
    own = f"{member.name}={member.peer_url}"
    member.stop()
    member.arguments[at : at + 2] = [argument.format(own=own) for argument in arguments]
    member.start()


@pytest.mark.parametrize("engine", ["raftkv", "newest"])
def test_all_members_restart_with_other_initial_flags(engine: str, tmp_path: Path) -> None:
    skip_if_other(engine)
    with Cluster(engine, tmp_path, size=3) as cluster:
        with cluster.client() as client:
            client.put("a", "1")
        for number, arguments in enumerate(LATER.values()):
            member = cluster.members[number % 3]
            restart(member, arguments)
            cluster.wait_healthy()
            member.arguments = [a for a in member.arguments if not a.startswith("--initial-c")]
            member.arguments += ["--initial-cluster", "any"]
        with cluster.client() as client:
            assert client.get("a") == b"1"
            assert len(client.member_list()) == 3


def test_a_lone_survivor_starts_at_a_new_address(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        survivor = cluster.members[0]
        with Client([survivor.client_url]) as client:
            client.put("a", "1")
            assert client.get("a") == b"1", "it has applied the write itself"
        for member in cluster.members:
            member.stop()
        client_port, peer_port = free_ports(2)
        client_url = survivor.client_url = f"http://127.0.0.1:{client_port}"
        peer_url = f"http://127.0.0.1:{peer_port}"
        survivor.arguments = [
            *survivor.arguments[:3], "--name=elsewhere", f"--data-dir={tmp_path / 'm0'}",
            f"--listen-client-urls={client_url}", f"--advertise-client-urls={client_url}",
            f"--listen-peer-urls={peer_url}", f"--initial-advertise-peer-urls={peer_url}",
            f"--initial-cluster=elsewhere={peer_url}", "--initial-cluster-token=another",
            "--force-new-cluster",
        ]  # fmt: skip
        survivor.start()
        cluster.members = [survivor]
        cluster.wait_healthy()
        with Client([client_url]) as client:
            assert client.get("a") == b"1"
            assert len(client.member_list()) == 1
