"""Two standbys with the same ID and URLs, as in containers that have one command line."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvclient import RequestError
from tests.integration.daemon.test_standby import standby_command, standby_of, wait_equal
from tests.integration.daemon.test_standby_of_lost_primary import wait_told
from tests.kit.engines import engine
from tests.kit.servers import Cluster, free_ports


@pytest.mark.parametrize("engine", [engine("raftkv"), engine("etcd")])
def test_only_the_promoted_one_takes_writes(engine: str, tmp_path: Path) -> None:
    client_url, peer_url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    flags = (
        f"--advertise-client-urls={client_url}",
        f"--initial-advertise-peer-urls={peer_url}",
        f"--initial-cluster=m0={peer_url}",
    )
    with (
        Cluster(engine, tmp_path) as primary,
        standby_of(primary, tmp_path / "first", 1, *flags) as first,
        standby_of(primary, tmp_path / "second", 1, *flags) as second,
        primary.client() as source,
        first.client() as client,
        second.client() as other,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        wait_equal(other, source)
        assert standby_command(first, "promote") == 0
        wait_told(other, "has retired")
        client.put("a", "2")
        for refusing in (source, other):
            with pytest.raises(RequestError):
                refusing.put("a", "3")
