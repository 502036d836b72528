"""A member that stops closes its files last: no timer and no request meets a closed store."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest

from etcdwire.own_services import standby as api
from kvclient import Client, Unavailable
from tests.kit.servers import Cluster

pytestmark = pytest.mark.long


def test_a_call_that_waits_for_changes_does_not_outlive_the_store(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        (member,) = cluster.members
        for _ in range(5):
            with cluster.client() as client, Client(cluster.endpoints, timeout_s=0.02) as hasty:
                request = api.ChangesRequest(client.put("a", "1") + 1)
                for _ in range(10):  # their timers go on, each at another moment
                    with contextlib.suppress(Unavailable):
                        hasty.call(api.SERVICE + b"Changes", request, api.ChangesResponse)
                client.put("a", "2" * 1_000_000)  # takes a while to flush
            assert member.stop() == 0
            assert member.log.read_text().endswith("stopped\n")
            member.start()
            cluster.wait_healthy()
