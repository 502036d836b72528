"""A standby whose members reach each other more slowly than its primary makes changes."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvclient import Client, KvClientError
from tests.kit.relayed_cluster import RelayedCluster
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


def has(client: Client, key: str) -> bool:
    try:
        return client.get(key) is not None
    except KvClientError:
        return False  # it has no leader, or is being filled


def test_it_gets_past_a_revision_that_travels_longer_than_an_election_timeout(
    tmp_path: Path,
) -> None:
    (tmp_path / "standby").mkdir()
    with Cluster("raftkv", tmp_path) as primary, primary.client() as source:
        for number in range(500):
            source.put(f"old/{number}".ljust(20_000, "x"), "")
        source.put("before", "1")
        flags = ("--follow", primary.endpoints[0])
        standby = RelayedCluster("raftkv", tmp_path / "standby", flags=flags)
        with standby, standby.client() as client:
            wait_for(lambda: has(client, "before"), 60, "the standby is filled")
            standby.relays.conditions.delay_s = 0.03  # 2 MB a second
            source.delete_prefix("old/")
            source.put("after", "1")
            wait_for(lambda: has(client, "after"), 240, "the standby has gone on")
            assert client.hash_kv().hash == source.hash_kv().hash
