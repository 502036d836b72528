"""Clients on a Unix socket, with TLS or not, in the form of etcd 3.4 and with a path."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvclient import Client, ClientTLS
from kvclient.aio import AsyncClient
from tests.kit.authority import Authority
from tests.kit.servers import SOURCES, Cluster

pytestmark = pytest.mark.long

NAME = "localhost:2379"
"""etcd takes only names that look like an address."""


@pytest.fixture
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Relative names lie here, for the member as for its clients."""
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.fixture
def cluster(directory: Path) -> Iterator[Cluster]:
    authority = Authority(directory, "servers")
    cluster = Cluster("raftkv", directory, certificate=authority.issue("localhost"))
    cluster.make_members(["m0"])
    arguments = cluster.members[0].arguments
    at = arguments.index("--listen-client-urls") + 1
    arguments[at] += f",unix://{NAME},unixs://{directory}/tls.sock"
    cluster.start_members()
    with_checks = cluster.__exit__
    yield cluster
    with_checks(None)


def test_all_clients_reach_it(cluster: Cluster, directory: Path) -> None:
    trust = ClientTLS(ca_file=str(directory / "servers.crt"))
    with Client([f"unix://{NAME}"]) as client:
        client.put(b"k", b"v")
        assert client.health()
    with Client([f"unixs://{directory}/tls.sock"], tls=trust) as client:
        assert client.get(b"k") == b"v"
        assert client.health()
    assert asyncio.run(_read(f"unix://{directory}/{NAME}", ClientTLS())) == b"v"
    assert asyncio.run(_read(f"unixs://{directory}/tls.sock", trust)) == b"v"


async def _read(endpoint: str, tls: ClientTLS) -> bytes | None:
    async with AsyncClient([endpoint], tls=tls) as client:
        return await client.get(b"k")


@pytest.mark.usefixtures("cluster")
@pytest.mark.parametrize("program", ["raftkvctl", "etcdctl"])
def test_command_lines_reach_it(program: str, directory: Path) -> None:
    command = [sys.executable, "-m", "raftkvctl"] if program == "raftkvctl" else [program]
    if shutil.which(command[0]) is None:
        pytest.skip(f"no {program} here")

    def run(api: str, *words: str) -> str:
        environment = {**os.environ, "ETCDCTL_API": api, "PYTHONPATH": SOURCES}
        done = subprocess.run(
            [*command, f"--endpoints=unix://{NAME}", *words],
            env=environment, cwd=directory, capture_output=True, text=True, timeout=20, check=True,
        )  # fmt: skip
        return done.stdout

    assert run("3", "put", "a", "b") == "OK\n"
    assert run("3", "get", "a") == "a\nb\n"
    if program == "raftkvctl":
        assert run("2", "set", "/c", "d") == "d\n"


@pytest.mark.usefixtures("cluster")
def test_curl_reaches_it(directory: Path) -> None:
    done = subprocess.run(
        ["curl", "-s", "--unix-socket", str(directory / NAME), "http://localhost/version"],
        capture_output=True, timeout=20, check=True,
    )  # fmt: skip
    assert json.loads(done.stdout)["etcdserver"]


def test_a_file_left_by_a_killed_member_is_replaced_and_a_stopped_one_leaves_none(
    cluster: Cluster, directory: Path
) -> None:
    member = cluster.members[0]
    member.kill()
    assert (directory / NAME).is_socket()
    member.start()
    cluster.wait_healthy()
    with Client([f"unix://{NAME}"]) as client:
        client.put(b"k", b"v")
    assert member.stop() == 0
    assert not (directory / NAME).exists()


def test_a_socket_that_somebody_serves_is_refused(directory: Path) -> None:
    path = directory / "busy.sock"
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(str(path))
        listening.listen()
        done = subprocess.run(
            [sys.executable, "-m", "raftkv", f"--listen-client-urls=unix://{path}",
             "--advertise-client-urls=http://x:1", "--listen-peer-urls=http://127.0.0.1:0"],
            env={**os.environ, "PYTHONPATH": SOURCES},
            capture_output=True, text=True, timeout=20, check=False,
        )  # fmt: skip
    assert done.returncode == 1
    assert f"cannot listen on unix://{path}: Address already in use" in done.stderr
