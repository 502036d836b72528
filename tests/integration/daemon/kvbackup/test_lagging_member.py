"""An archiver and a standby that read from a member which falls behind, and still knows its leader."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvclient import Client
from kvclient.archive.collector import Collector
from kvclient.archive.following import Following
from tests.integration.daemon.replication.test_standby import standby_of
from tests.kit.engines import engine
from tests.kit.relayed_cluster import RelayedCluster
from tests.kit.waiting import PATIENCE, wait_for

pytestmark = pytest.mark.long

ENGINES = [engine("raftkv"), engine("etcd")]
WAIT_S = 20
FLAGS = ("--election-timeout=2000", "--pre-vote=true")
"""Without pre-vote, which etcd 3.4 has off, one late heartbeat lets the member depose its leader."""


@contextmanager
def archiving(client: Client, first: int) -> Iterator[list[tuple[int, int]]]:
    """What an archiver notes: (revision, second)."""
    notes: list[tuple[int, int]] = []
    collector = Collector(first, age_s=0.1)
    following = Following(
        client, collector, lambda *_: None, print, lambda *one: notes.append(one)
    )
    thread = threading.Thread(target=following.run)
    thread.start()
    try:
        yield notes
    finally:
        following.stop()
        thread.join()


def fall_behind(cluster: RelayedCluster, way: tuple[str, str]) -> None:
    """Slow a way down so gently that heartbeats keep coming, until it takes longer than we wait."""
    distances_s = cluster.relays.conditions.distances_s
    while distances_s.get(way, 0) <= WAIT_S * PATIENCE + 5:
        distances_s[way] = distances_s.get(way, 0) + 0.12
        time.sleep(0.02)  # the pace is the subject: a larger step would start an election


@pytest.mark.parametrize("engine", ENGINES)
def test_a_member_that_lags_is_left(engine: str, tmp_path: Path) -> None:
    with RelayedCluster(engine, tmp_path, flags=FLAGS) as primary:
        leader, lagging, _ = primary.members
        primary.lead(leader)
        with (
            primary.client([leader.client_url]) as source,
            Client(primary.endpoints, timeout_s=9) as reader,
            archiving(reader, source.put("a", "1") + 1) as notes,
            standby_of(primary, tmp_path / "standby") as standby,
            standby.client() as client,
        ):

            def wait_for_both(revision: int) -> None:
                wait_for(
                    lambda: notes and notes[-1][0] == client.status().revision == revision,
                    WAIT_S,
                    "the archive and the standby have it",
                )

            wait_for_both(source.put("a", "2"))
            fall_behind(primary, (leader.name, lagging.name))
            revision = source.put("a", "3")
            made_s = time.time()
            wait_for_both(revision)
    assert all(second <= made_s + 1 for kept, second in notes if kept < revision)
