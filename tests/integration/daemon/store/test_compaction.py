"""A compaction, however much goes, is nobody's latency. Nine tenths of the rows go."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvclient import Client
from tests.integration.daemon.server.test_nothing_blocks import fill, longest_lag_s
from tests.kit.servers import Cluster, Process
from tests.kit.standstill import Standstill
from tests.kit.waiting import wait_for
from tests.kit.writer import MIB, TimedWriter, p99

pytestmark = pytest.mark.long

ROWS = 1_000_000
GENERATIONS = 10
PUTS_BEFORE = 30_000
"""With fewer, p99 is mostly chance."""


@contextmanager
def busy_leader(folder: Path, rows: int = ROWS) -> Iterator[tuple[Process, Client, TimedWriter]]:
    """Yield a leader with a long history and a writing client. It must keep its term and its data."""
    with Cluster("raftkv", folder, size=3) as cluster:
        leader = cluster.members[0]
        cluster.lead(leader)
        with Client([leader.client_url], timeout_s=300) as client:
            for _ in range(GENERATIONS):
                fill(client, rows // GENERATIONS)
            term = client.status().raft_term
            with TimedWriter(leader.client_url) as writer:
                wait_for(lambda: len(writer.puts_s) >= PUTS_BEFORE // 10, 120, "the first puts")
                longest_lag_s(leader)
                yield leader, client, writer
            assert client.status().raft_term == term
            assert client.get(b"key/%08d" % 7) == bytes(256)


@pytest.mark.weekly
def test_a_compaction_delays_nobody(tmp_path: Path) -> None:
    with busy_leader(tmp_path) as (leader, client, writer):
        wait_for(lambda: len(writer.puts_s) >= PUTS_BEFORE, 120, "puts to compare with")
        before, used = list(writer.puts_s), leader.resident_bytes(own=True)
        lag_before_s = longest_lag_s(leader)
        began = time.monotonic()
        client.compact(client.status().revision, physical=True)
        took_s = time.monotonic() - began
        lag_s, grown = longest_lag_s(leader), leader.resident_bytes(own=True) - used
        during = writer.puts_s[len(before) :]
    p99_before, p99_during = p99(before), p99(during)
    print(
        f"{ROWS} rows in {took_s:.1f} s: put p99 {p99_before * 1000:.1f} ms before, {p99_during * 1000:.1f} ms "
        f"during ({len(during)} puts); timers late by {lag_before_s * 1000:.0f} ms before, "
        f"{lag_s * 1000:.0f} ms during; grown by {grown / MIB:.0f} MiB"
    )
    assert p99_during <= 1.5 * p99_before, "up by half: limits.md"
    assert grown <= 64 * MIB


@pytest.mark.parametrize("rows", [ROWS // 5, pytest.param(ROWS, marks=pytest.mark.weekly)])
def test_a_compaction_takes_short_steps(tmp_path: Path, rows: int) -> None:
    """On a real disk: with other voters, the loop waits for no sync (ADR 10)."""
    with busy_leader(tmp_path, rows) as (leader, client, _), Standstill() as machine:
        longest_lag_s(leader)
        client.compact(client.status().revision, physical=True)
        lag_s, stood_s = longest_lag_s(leader), machine.longest_s()
    print(f"timers late by {lag_s * 1000:.0f} ms at most (the machine by {stood_s * 1000:.0f})")
    assert lag_s - stood_s <= 0.005 + 0.005, "steps of 5 ms, and a timer's own lateness"
