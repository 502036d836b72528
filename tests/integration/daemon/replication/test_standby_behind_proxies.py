"""A standby whose ``--follow`` names a gRPC proxy, with and without a namespace."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftkv.replication.replicator import NAMESPACE
from tests.integration.daemon.replication.test_standby import standby_command, wait_equal
from tests.kit.engines import engine
from tests.kit.servers import Cluster, Process, command_of, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


@contextmanager
def run_proxy(name: str, address: str, folder: Path, *flags: str) -> Iterator[None]:
    arguments = [
        *(command_of(name) or ()), "grpc-proxy", "start", f"--listen-addr={address}",
        f"--advertise-client-url={address}", f"--data-dir={folder / 'proxy'}", *flags,
    ]  # fmt: skip
    proxy = Process("proxy", arguments, f"http://{address}", "", folder / "proxy.log")
    proxy.start()
    try:
        yield
    finally:
        proxy.kill()


@pytest.mark.parametrize("name", [engine("etcd")])
@pytest.mark.parametrize("proxy", [engine("raftkv"), engine("etcd"), engine("newest")])
def test_no_changes_are_taken_through_a_namespace(name: str, proxy: str, tmp_path: Path) -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    (tmp_path / "standby").mkdir()
    with (
        Cluster(name, tmp_path) as primary,
        primary.client() as source,
        Cluster("raftkv", tmp_path / "standby", flags=(f"--follow=http://{address}",)) as standby,
        standby.client() as client,
    ):
        endpoints = f"--endpoints={primary.endpoints[0]}"
        source.put("other", "1")
        with run_proxy(proxy, address, tmp_path, endpoints):
            wait_equal(client, source)
        source.put("team/a", "1")
        with run_proxy(proxy, address, tmp_path, endpoints, "--namespace=team/"):
            wait_for(lambda: NAMESPACE in client.status().errors, 60, "the refusal")
            assert (client.get("other"), client.get("a")) == (b"1", None)


@pytest.mark.parametrize("name", [engine("etcd"), engine("newest")])
def test_the_revision_does_not_come_from_a_proxy_s_cache(name: str, tmp_path: Path) -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    leasing = "--experimental-leasing-prefix=leasing/"
    (tmp_path / "standby").mkdir()
    with (
        Cluster(name, tmp_path) as primary,
        primary.client() as source,
        run_proxy(name, address, tmp_path, f"--endpoints={primary.endpoints[0]}", leasing),
        Cluster("raftkv", tmp_path / "standby", flags=(f"--follow=http://{address}",)) as standby,
        standby.client() as client,
    ):
        for value in "12":
            source.put("k", value)
            wait_equal(client, source)
        assert standby_command(standby, "promote") == 0
        assert not source.get_prefix("leasing/")
