"""Defragmenting a large store slows no client down."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from kvclient import Client, KeptLease
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for
from tests.kit.writer import TimedWriter, fill, p99

pytestmark = pytest.mark.long

CALLS_BEFORE = 5000
SHARED_DISK_MS = 5
"""The copy shares its disk with the logs of all three members, so a sync can queue behind it."""


@pytest.mark.parametrize("size_mib", [384, pytest.param(1024, marks=pytest.mark.weekly)])
def test_defragmentation_of_the_leader_delays_nobody(tmp_path: Path, size_mib: int) -> None:
    flags = ["--quota-backend-bytes=8589934592"]
    with Cluster("raftkv", tmp_path, 3, flags) as cluster:
        leader = cluster.members[0]
        cluster.lead(leader)
        with Client([leader.client_url], timeout_s=600) as client:
            fill(client, b"large/", size_mib)
            client.delete(b"large/", b"large/%06d" % (size_mib * 4))
            client.compact(client.status().revision, physical=True)
            status = client.status()
            lease = KeptLease(client, 5)
            with TimedWriter(leader.client_url, reads=True) as caller:
                wait_for(lambda: len(caller.gets_s) >= CALLS_BEFORE, 120, "calls to compare with")
                puts_before, gets_before = list(caller.puts_s), list(caller.gets_s)
                began = time.monotonic()
                client.defragment()
                took_s = time.monotonic() - began
                puts = caller.puts_s[len(puts_before) :]
                gets = caller.gets_s[len(gets_before) :]
            after = client.status()
            assert after.raft_term == status.raft_term
            assert after.db_size_bytes < status.db_size_bytes
            assert not lease.is_lost
            assert client.lease_time_to_live(lease.lease_id) is not None
            lease.close()
    puts_ms, gets_ms = (
        [p99(times) * 1000 for times in pair]
        for pair in ((puts_before, puts), (gets_before, gets))
    )
    print(
        f"{size_mib} MiB in {took_s:.1f} s: put p99 {puts_ms[0]:.1f} ms before, {puts_ms[1]:.1f} ms "
        f"beside it; get {gets_ms[0]:.1f} and {gets_ms[1]:.1f} ms"
    )
    assert puts_ms[1] <= 2 * puts_ms[0] + SHARED_DISK_MS
    assert gets_ms[1] <= 2 * gets_ms[0]
