"""Requests for progress take no change away, although older versions of etcd answer them too early."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from kvclient import Watch
from tests.kit.engines import engine
from tests.kit.servers import Cluster

pytestmark = pytest.mark.long

WRITES = 1000


@pytest.mark.parametrize("name", [engine("raftkv"), engine("etcd"), engine("newest")])
def test_who_asks_for_progress_gets_all_changes(name: str, tmp_path: Path) -> None:
    with Cluster(name, tmp_path) as cluster, cluster.client() as client:
        first = client.put("busy/key", "0")
        watch = Watch(client, "busy/", "busy0", first)
        is_over = threading.Event()

        def ask() -> None:
            while not is_over.wait(0.001):
                watch.request_progress()

        def write() -> None:
            for number in range(1, WRITES):
                client.put("busy/key", str(number))

        threads = [threading.Thread(target=work) for work in (ask, write)]
        for thread in threads:
            thread.start()
        seen: list[int] = []
        try:
            for answer in watch.answers():
                seen += [event.kv.mod_revision for event in answer.events if event.kv]
                reached = answer.header.revision if answer.header else 0
                assert answer.events or reached <= (seen[-1] if seen else first)
                if seen and seen[-1] == first + WRITES - 1:
                    break
        finally:
            is_over.set()
            for thread in threads:
                thread.join()
        assert seen == list(range(first, first + WRITES))
