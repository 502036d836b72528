"""One client cannot starve the rest, whatever it asks for."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvclient import Client
from tests.kit.flood import ROWS, flood
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for
from tests.kit.writer import TimedWriter, p99

pytestmark = pytest.mark.long

PUTS = 150
TIMES = 2.0
SLACK_S = 0.05
"""What a busy machine adds now and then."""


@pytest.mark.parametrize(("kind", "requests"), [("put", 8000), ("range", 1000), ("lease", 100)])
def test_a_flood_of_one_client_is_no_worse_than_that_of_a_hundred(
    kind: str, requests: int, tmp_path: Path
) -> None:
    with Cluster("raftkv", tmp_path, 3) as cluster:
        leader = cluster.members[0]
        cluster.lead(leader)
        with cluster.client() as client:
            for number in range(ROWS):
                client.put(b"row/%04d" % number, bytes(256))

        def measure_s(connections: int) -> float:
            url = leader.client_url
            with flood(url, kind, connections, requests // connections):
                with TimedWriter(url) as writer:
                    wait_for(lambda: len(writer.puts_s) >= PUTS, 60, "the quiet client wrote")
                return p99(writer.puts_s)

        alone_s, spread_s = measure_s(1), measure_s(100)
        print(
            f"{kind}: {alone_s * 1000:.0f} ms beside one, {spread_s * 1000:.0f} beside a hundred"
        )
        assert alone_s < TIMES * spread_s + SLACK_S


def test_a_short_request_does_not_wait_for_long_answers(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        url = cluster.endpoints[0]
        with cluster.client() as client:
            for number in range(ROWS):
                client.put(b"row/%04d" % number, bytes(256))
            with flood(url, "range", 1, 2000), Client([url], timeout_s=5) as quiet:
                for number in range(20):
                    quiet.put("k", str(number))
                    assert quiet.get("k") == str(number).encode()
                assert len(quiet.get_prefix("row/")) == ROWS
