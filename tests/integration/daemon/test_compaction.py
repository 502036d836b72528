"""A compaction, however much goes, is nobody's latency.

A million rows, of which nine tenths go.
"""

from __future__ import annotations

import time
from pathlib import Path

from kvclient import Client
from tests.integration.daemon.test_nothing_blocks import fill, longest_lag_s
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for
from tests.kit.writer import MIB, TimedWriter, p99

ROWS = 1_000_000
GENERATIONS = 10
PUTS_BEFORE = 30_000
"""With fewer, p99 is mostly chance."""


def test_a_compaction_delays_nobody(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        leader = cluster.members[0]
        cluster.lead(leader)
        with Client([leader.client_url], timeout_s=300) as client:
            for _ in range(GENERATIONS):
                fill(client, ROWS // GENERATIONS)
            term = client.status().raft_term
            with TimedWriter(leader.client_url) as writer:
                wait_for(lambda: len(writer.puts_s) >= PUTS_BEFORE, 120, "puts to compare with")
                before, used = list(writer.puts_s), leader.resident_bytes(own=True)
                longest_lag_s(leader)
                began = time.monotonic()
                client.compact(client.status().revision, physical=True)
                took_s = time.monotonic() - began
                lag_s, grown = longest_lag_s(leader), leader.resident_bytes(own=True) - used
                during = writer.puts_s[len(before) :]
            assert client.status().raft_term == term
            assert client.get(b"key/%08d" % 7) == bytes(256)
        p99_before, p99_during = p99(before), p99(during)
        print(
            f"{ROWS} rows in {took_s:.1f} s: put p99 {p99_before * 1000:.1f} ms before, {p99_during * 1000:.1f} ms "
            f"during ({len(during)} puts); timers late by {lag_s * 1000:.0f} ms at most; grown by "
            f"{grown / MIB:.0f} MiB"
        )
        assert p99_during <= 1.5 * p99_before, "up by half: limits.md"
        assert lag_s <= 0.005 + 0.005, "steps of 5 ms, and a timer's own lateness"
        assert grown <= 64 * MIB
