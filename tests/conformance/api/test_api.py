"""The same requests with the same expectations, on raftkv and on etcd."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.conformance.api import runner
from tests.kit.servers import Cluster, command_of

OURS = ["workers", pytest.param("raftkv", marks=pytest.mark.long)]
"""A member with worker processes, as on more than two cores, and one without."""
V2_ENGINES = [*OURS, "etcd"]
NEWEST = pytest.param("newest", marks=pytest.mark.long)
"""Only the long tests build the newest etcd, and check the recordings against it."""
V3_ENGINES = [*OURS, NEWEST]
FLAGS = ("--bcrypt-cost", "4")
RECORDED_FROM = {"etcd": "3.4.23", "newest": "3.7.4"}
"""Version 2 from the last etcd that has it, Debian's; version 3 from the newest, where Go builds it."""


def version_of(engine: str) -> str:
    command = command_of(engine)
    if command is None:
        return ""
    done = subprocess.run([*command, "--version"], capture_output=True, text=True, check=True)
    return done.stdout.partition("\n")[0].rpartition(" ")[2]


def skip_if_other(engine: str) -> None:
    recorded = RECORDED_FROM.get(engine)
    if recorded is not None and version_of(engine) != recorded:
        here = version_of(engine) or "no such etcd"
        pytest.skip(f"{here} here: raftkv is compared with recorded answers of etcd {recorded}")


def make_cluster(engine: str, directory: Path) -> Cluster:
    if engine not in RECORDED_FROM:
        workers = 2 if engine == "workers" else 0
        return Cluster("raftkv", directory, flags=(*FLAGS, f"--workers={workers}"))
    skip_if_other(engine)
    return Cluster(engine, directory, flags=FLAGS)


@pytest.fixture(scope="module")
def server(request: pytest.FixtureRequest, tmp_path_factory: Any) -> Iterator[runner.Server]:
    with make_cluster(request.param, tmp_path_factory.mktemp(request.param)) as cluster:
        cluster.settle_level()
        yield runner.Server(cluster.endpoints[0])


on_v2 = pytest.mark.parametrize("server", V2_ENGINES, indirect=True, scope="module")
on_v3 = pytest.mark.parametrize("server", V3_ENGINES, indirect=True, scope="module")


@pytest.fixture(scope="module", params=V3_ENGINES)
def grpc_server(
    request: pytest.FixtureRequest, tmp_path_factory: Any
) -> Iterator[runner.GrpcServer]:
    directory = tmp_path_factory.mktemp(f"{request.param}-grpc")
    with make_cluster(request.param, directory) as cluster:
        cluster.settle_level()
        made = runner.GrpcServer(cluster.endpoints[0])
        yield made
        made.close()


@pytest.mark.parametrize("name", sorted(runner.load("v3")))
def test_v3_over_grpc(grpc_server: runner.GrpcServer, name: str) -> None:
    expected = runner.recorded()["v3"][name]
    assert grpc_server.run_v3(name, runner.load("v3")[name]) == expected


@pytest.mark.parametrize("name", sorted(runner.load("auth")))
def test_auth_over_grpc(grpc_server: runner.GrpcServer, name: str) -> None:
    expected = runner.recorded()["auth"][name]
    assert grpc_server.run_auth(name, runner.load("auth")[name]) == expected
    assert grpc_server.calls_count > 0


@on_v2
@pytest.mark.parametrize("name", sorted(runner.load("v2")))
def test_v2(server: runner.Server, name: str) -> None:
    expected = runner.recorded()["v2"][name]
    assert server.run_v2(name, runner.load("v2")[name]) == expected


@on_v3
@pytest.mark.parametrize("name", sorted(runner.load("v3")))
def test_v3(server: runner.Server, name: str) -> None:
    expected = runner.recorded()["v3"][name]
    assert server.run_v3(name, runner.load("v3")[name]) == expected


@on_v3
@pytest.mark.parametrize("name", sorted(runner.load("auth")))
def test_auth(server: runner.Server, name: str) -> None:
    expected = runner.recorded()["auth"][name]
    assert server.run_auth(name, runner.load("auth")[name]) == expected


@on_v2
@pytest.mark.parametrize("name", sorted(runner.load("v2_auth")))
def test_v2_auth(server: runner.Server, name: str) -> None:
    expected = runner.recorded()["v2_auth"][name]
    assert server.run_v2_auth(name, runner.load("v2_auth")[name]) == expected
