"""Who looks after a member's health must not kill one that only waits."""

from __future__ import annotations

import json
import os
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftkvctl.__main__ import run
from tests.conformance.api.runner import Server
from tests.kit.notify_socket import hearing, list_statuses
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

WATCHDOG_S = 1.0


@pytest.fixture
def systemd(tmp_path: Path) -> Iterator[socket.socket]:
    """What the member takes for systemd."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listening:
        listening.bind(str(tmp_path / "notify"))
        listening.settimeout(20 * WATCHDOG_S)
        yield listening


def hear(systemd: socket.socket, wanted: bytes) -> None:
    while systemd.recv(1000) != wanted:
        pass


def is_silent(systemd: socket.socket) -> bool:
    """Whether nothing comes for as long as systemd would wait."""
    systemd.settimeout(WATCHDOG_S)
    try:
        systemd.recv(1000)
    except TimeoutError:
        return True
    return False


def test_the_watchdog_is_fed_by_the_loop_alone(tmp_path: Path, systemd: socket.socket) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        lonely = cluster.members[0]
        lonely.stop()
        lonely.environment = {
            "NOTIFY_SOCKET": str(tmp_path / "notify"),
            "WATCHDOG_USEC": str(int(WATCHDOG_S * 1e6)),
        }
        lonely.start()
        hear(systemd, b"READY=1")
        for other in cluster.members[1:]:
            other.kill()
        for _ in range(4):  # it has no leader from the second on, and lives
            hear(systemd, b"WATCHDOG=1")
        assert lonely.process is not None
        os.kill(lonely.process.pid, signal.SIGSTOP)
        try:
            wait_for(lambda: is_silent(systemd), 20, "who does not turn says nothing")
        finally:
            os.kill(lonely.process.pid, signal.SIGCONT)
        systemd.settimeout(20 * WATCHDOG_S)
        hear(systemd, b"WATCHDOG=1")


def test_systemd_knows_when_another_cluster_took_over(
    tmp_path: Path, systemd: socket.socket
) -> None:
    systemd.settimeout(20)
    with Cluster("raftkv", tmp_path) as cluster:
        member = cluster.members[0]
        member.stop()
        member.environment = {"NOTIFY_SOCKET": str(tmp_path / "notify")}
        member.start()
        hear(systemd, b"STATUS=serving")
        assert run(["--endpoints", cluster.endpoints[0], "standby", "retire"]) == 0
        hear(systemd, b"STATUS=serving, retired for another cluster")
        member.stop()
        member.start()
        hear(systemd, b"READY=1")
        hear(systemd, b"STATUS=serving, retired for another cluster")


def test_a_member_without_a_quorum_says_what_it_waits_for(
    tmp_path: Path, systemd: socket.socket
) -> None:
    systemd.settimeout(20)
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        cluster.kill()
        first = cluster.members[0]
        first.environment = {"NOTIFY_SOCKET": str(tmp_path / "notify")}
        first.start()
        hear(systemd, b"STATUS=waiting for a leader")
        assert is_silent(systemd), "it is not ready"


def test_without_a_leader_a_member_is_alive_and_not_ready(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        first = Server(cluster.endpoints[0])
        assert first.ask("GET", "/readyz", b"", "")[0] == 200
        for other in cluster.members[1:]:
            other.kill()

        def has_no_leader() -> bool:
            status, _, body = first.ask("GET", "/readyz", b"", "")
            return status == 503 and b"linearizable_read" in body

        wait_for(has_no_leader, 20, "the probe names what is missing")
        assert first.ask("GET", "/livez", b"", "")[::2] == (200, b"ok\n")
        health = json.loads(first.ask("GET", "/health", b"", "")[2])
        assert health["health"] == "false"
        with cluster.client(cluster.endpoints[:1]) as client:
            assert client.get(b"k", serializable=True) is None


def test_a_removed_member_tells_systemd_why_it_ends(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster, hearing(cluster.members[2]) as heard:
        member = cluster.members[2]
        member.stop()
        member.start()
        cluster.wait_healthy()
        with cluster.client(cluster.endpoints[:2]) as client:
            client.member_remove(next(m.member_id for m in client.member_list() if m.name == "m2"))
        assert member.process is not None
        assert member.process.wait(60) == 0
    assert list_statuses(heard)[-1] == "removed from the cluster"
