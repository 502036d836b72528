"""A member that hears late what time it is takes nothing off the TTLs of version 2."""

from __future__ import annotations

import json
import time
import urllib.request
from datetime import datetime
from pathlib import Path

import pytest

from tests.kit.relayed_cluster import RelayedCluster
from tests.kit.servers import Process

pytestmark = pytest.mark.long

DISTANCE_S = 0.7
TTL_S = 60


def measure_ttl_s(member: Process) -> float:
    """How long a key is to last, from the moment at which it is sent."""
    url, body = f"{member.client_url}/v2/keys/key", f"value=v&ttl={TTL_S}".encode()
    wanted = urllib.request.Request(url, body, method="PUT")
    sent_s = time.time()
    with urllib.request.urlopen(wanted, timeout=10) as answer:
        expiration = json.load(answer)["node"]["expiration"]
    whole, _, fraction = expiration.removesuffix("Z").partition(".")
    return datetime.fromisoformat(f"{whole}+00:00").timestamp() + float(f"0.{fraction}") - sent_s


def test_a_slow_link_from_the_leader_shortens_no_ttl(tmp_path: Path) -> None:
    cluster = RelayedCluster("raftkv", tmp_path, flags=("--election-timeout=2000",))
    with cluster:
        leader, _, far = cluster.members
        cluster.lead(leader)
        cluster.relays.conditions.distances_s = {(leader.name, far.name): DISTANCE_S}
        ttls_s = [measure_ttl_s(far) for _ in range(8)]
        assert min(ttls_s) > TTL_S - DISTANCE_S / 2
