"""Two clusters with the same ID and URLs, as in containers that have one command line."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvclient import RequestError
from kvclient.archive.phases import read_part
from tests.integration.daemon.replication.test_standby import (
    standby_command,
    standby_of,
    wait_equal,
)
from tests.integration.daemon.replication.test_standby_of_lost_primary import wait_told
from tests.kit.engines import engine
from tests.kit.servers import Cluster, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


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


def share_names(local: Cluster) -> tuple[str, ...]:
    """Flags for a twin of this one. Its client URL leads here, as localhost does on this host."""
    member = local.members[0]
    return (
        f"--advertise-client-urls={member.client_url}",
        f"--initial-advertise-peer-urls={member.peer_url}",
        f"--initial-cluster=m0={member.peer_url}",
    )


def test_the_way_back_is_typed_on_the_host_of_the_standby(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    new = Cluster("raftkv", tmp_path)
    new.make_members(["m0"])
    (tmp_path / "old").mkdir()
    with Cluster("raftkv", tmp_path / "old", flags=share_names(new)) as old:
        new.members[0].arguments.append(f"--follow={old.endpoints[0]}")
        try:
            new.start_members()
            with old.client() as source, new.client() as client:
                source.put("a", "1")
                wait_equal(client, source)
                assert standby_command(new, "promote") == 0
                assert standby_command(new, "retire") == 0
                wait_for(lambda: read_part(client).is_reader, 20, "it tries to follow")
                capsys.readouterr()
                assert standby_command(old, "status") == 0
                assert f"retired: {new.endpoints[0]} took over" in capsys.readouterr().out
                assert standby_command(old, "promote", "--force") == 0
                source.put("a", "2")
                with pytest.raises(RequestError):
                    client.put("a", "3")
        finally:
            new.kill()
