"""A standby whose ``--follow`` leads back to itself, as when all get the URLs of the next primary."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.integration.daemon.replication.test_standby import (
    copies_of,
    standby_command,
    standby_of,
    wait_equal,
)
from tests.integration.daemon.replication.test_standby_of_lost_primary import wait_told
from tests.kit.servers import Cluster

pytestmark = pytest.mark.long

ITSELF = "names this standby itself, or a standby of it"


def turn(standby: Cluster, url: str) -> None:
    standby.kill()
    standby.members[0].arguments += ["--follow", url]
    standby.start_members()


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_a_standby_makes_no_copy_of_itself(host: str, tmp_path: Path) -> None:
    """After a change of leaders nobody could complete it, and no promotion would work."""
    with (
        Cluster("raftkv", tmp_path) as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby", 1) as standby,
        standby.client() as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        primary.kill()
        turn(standby, standby.endpoints[0].replace("127.0.0.1", host))
        wait_told(client, ITSELF)
        assert copies_of(standby) == 1
        assert standby_command(standby, "promote", "--force") == 0
        assert client.get("a") == b"1"


def test_a_chain_is_turned_round_once_its_end_follows_the_primary(tmp_path: Path) -> None:
    with (
        Cluster("raftkv", tmp_path) as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "one", 1) as one,
        standby_of(one, tmp_path / "two", 1) as two,
        one.client() as first,
        two.client() as second,
    ):
        source.put("a", "1")
        wait_equal(second, source)
        turn(one, two.endpoints[0])
        wait_told(first, ITSELF)
        assert copies_of(one) == 1
        turn(two, primary.endpoints[0])
        source.put("a", "2")
        wait_equal(first, source)
