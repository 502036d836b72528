"""Power cuts at a member that was away for too long: it takes the state, defragments and compacts."""

from __future__ import annotations

import os
import random
import shutil
import signal
import time
from pathlib import Path

import pytest

from kvclient import Client
from raftkv.backend import limits
from tests.integration.daemon.server.disks.test_power_cut import (
    Recorded,
    cut_everywhere,
    member_of,
)
from tests.kit.servers import Cluster, Process, is_healthy
from tests.kit.waiting import wait_for

ENTRIES_KEPT = 20
STRIDE = 13
pytestmark = [
    pytest.mark.skipif(shutil.which("strace") is None, reason="strace is not here"),
    pytest.mark.long,
]


class Behind(Recorded):
    """One of three members. Another one is down whenever it runs, so that each write needs it."""

    def __init__(self, directory: Path, rows_in_memory: int) -> None:
        super().__init__(directory / "m2")
        self._chance = random.Random(5)
        self._count = 0
        self._missed: list[tuple[bytes, bytes]] = []
        """Written while it was away: the next write that it has a part in shows that it has them."""
        flags = [f"--snapshot-count={ENTRIES_KEPT}", "--workers=0"]
        self.cluster = Cluster("raftkv", directory, 3, flags)
        self.cluster.make_members(["m0", "m1", "m2"])
        self._leader, self._other, self.member = self.cluster.members
        self.member.environment["ROWS_IN_MEMORY"] = str(rows_in_memory)
        self._flags = self.member.arguments[self.member.arguments.index("--name") :]
        try:
            self._run()
        finally:
            self._kill()
            self.cluster.kill()

    def _run(self) -> None:
        self._leader.start()
        self._start()
        self._write(self.member, 100)
        self._kill()
        self._other.start()
        wait_for(lambda: is_healthy(self._other.client_url), 30, "the other two serve")
        with self.cluster.client([self._leader.client_url]) as client:
            lacks = client.status().raft_applied_index + 1

        def is_trimmed() -> bool:
            self._write(self._other, 3 * ENTRIES_KEPT)
            return self._leader.read_metric("raftkv_log_start_index") >= lacks

        wait_for(is_trimmed, 30, "what it lacks is no longer in the log")
        self.cluster.lead_anew(self._leader)
        self._other.kill()
        self._start()
        with self.cluster.client([self.member.client_url]) as client:
            for _ in range(2):
                self._write(self.member, 40)
                client.compact(client.status().revision - 5)
                self._write(self.member, 40)
                client.defragment()
        assert "installed snapshot" in self.member.log.read_text()

    def _start(self) -> None:
        self.member.arguments = [*self.trace_next("tests.kit.shrunken_daemon"), *self._flags]
        self.member.start()
        wait_for(lambda: is_healthy(self.member.client_url), 60, "it serves")

    def _kill(self) -> None:
        process, self.member.process = self.member.process, None
        if process is not None:
            os.kill(member_of(process.pid), signal.SIGKILL)
            process.wait()

    def _write(self, partner: Process, count: int) -> None:
        with Client([partner.client_url], timeout_s=30) as client:
            for _ in range(count):
                self._count += 1
                key = b"k%02d" % self._chance.randrange(40)
                value = b"%d" % self._count + b"-" * self._chance.choice((0, 0, 100, 3000, 20_000))
                client.put(key, value)
                self._missed.append((key, value))
                if partner is self.member:
                    self.acknowledged += [(time.time(), *one) for one in self._missed]
                    self._missed.clear()


@pytest.mark.parametrize("rows_in_memory", [limits.ROWS_IN_MEMORY, 60], ids=["", "large"])
def test_nothing_acknowledged_is_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rows_in_memory: int
) -> None:
    recorded = Behind(tmp_path, rows_in_memory)
    monkeypatch.setattr(limits, "ROWS_IN_MEMORY", rows_in_memory)
    cut_everywhere(recorded, tmp_path / "cuts", STRIDE)
