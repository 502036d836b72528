"""A primary that is lost while its snapshot is imported: the real replicator, on a member in this process."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from raftkv.api.waiters import ResultWaiter
from raftkv.replica.state.standby import Phase, StandbyCommand, StandbyOp, encode_standby
from raftkv.replication.disk_space import DiskSpace
from raftkv.replication.full_copy import LargeRevisions
from raftkv.replication.replicator import Replicator
from raftkv.replication.settings import FollowSettings
from raftkv.replication.state import State
from raftkv.replication.tasks import Replication, spawn
from tests.kit.one_member import OneMember
from tests.kit.servers import Cluster, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

ASKED = 'grpc_server_started_total{grpc_method="Changes"[^}]*}'


@contextmanager
def replicating(host: Any, endpoints: Sequence[str], folder: Path) -> Iterator[Replication]:
    replication, settings = Replication(State.begin(0)), FollowSettings(tuple(endpoints))
    task = Replicator(host, settings, replication, folder / "spool", LargeRevisions(), DiskSpace)
    thread = spawn("replicator", task.run)
    try:
        yield replication
    finally:
        replication.stop()
        thread.join()


class HeldImport(OneMember):
    """Applies no row of a copy until it may. It is its own event loop."""

    def __init__(self) -> None:
        super().__init__()
        self.loop = self
        self.has_begun, self.may_go_on = threading.Event(), threading.Event()

    def call_soon_threadsafe(self, callback: Callable[..., None], *arguments: object) -> None:
        callback(*arguments)

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        if self.machine.state.standby.source_id:
            self.has_begun.set()
            self.may_go_on.wait()
        super().propose(command, waiter)


class Restarted(HeldImport):
    """Leads with an empty store. Its log has a whole copy, which is applied before anything new."""

    def __init__(self) -> None:
        super().__init__()
        self.may_go_on.set()

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        if self.machine.state.standby.phase == Phase.PRIMARY:
            self.apply(encode_standby(StandbyCommand(StandbyOp.BEGIN, source_id=7)))
            number = self.machine.state.standby.number
            self.apply(encode_standby(StandbyCommand(StandbyOp.COMPLETE, number, revision=5)))
        super().propose(command, waiter)


def test_a_leader_begins_no_copy_over_the_one_in_its_log(tmp_path: Path) -> None:
    """Its primary is lost, so there would be no other."""
    host = Restarted()
    with replicating(host, [f"http://127.0.0.1:{free_ports(1)[0]}"], tmp_path) as replication:
        wait_for(lambda: replication.state.error, 60, "it misses its primary")
    assert (host.machine.state.standby.phase, host.machine.state.kv.revision) == (
        Phase.FOLLOWING,
        5,
    )


class NearlyFilled(HeldImport):
    """Leads in the middle of a copy. Its log has the end, which is applied before anything new."""

    def __init__(self, source_id: int) -> None:
        super().__init__()
        self.may_go_on.set()
        self.apply(encode_standby(StandbyCommand(StandbyOp.BEGIN, source_id=source_id)))
        number = self.machine.state.standby.number
        self._log = [StandbyCommand(StandbyOp.COMPLETE, number, source_id=source_id, revision=50)]

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        while self._log:
            self.apply(encode_standby(self._log.pop()))
        super().propose(command, waiter)


def test_a_leader_keeps_the_copy_whose_end_is_only_in_its_log(tmp_path: Path) -> None:
    """Its primary has lost its data. That protects a whole copy, but not a part of one."""
    with Cluster("raftkv", tmp_path) as primary, primary.client() as source:
        source.put("anew", "1")
        host = NearlyFilled(source.status().cluster_id)
        with replicating(host, primary.endpoints, tmp_path) as replication:
            wait_for(
                lambda: (
                    "what is here stays" in replication.state.error
                    or host.machine.state.kv.revision == 2
                ),
                60,
                "it has decided",
            )
    assert (host.machine.state.standby.phase, host.machine.state.kv.revision) == (
        Phase.FOLLOWING,
        50,
    )


@pytest.mark.parametrize("history", ["whole", "compacted"])
def test_changes_that_were_read_meanwhile_are_kept(history: str, tmp_path: Path) -> None:
    host = HeldImport()
    with Cluster("raftkv", tmp_path) as primary, primary.client() as source:
        revision = source.put("a", "1")
        if history == "compacted":
            source.compact(revision)
        member = primary.members[0]
        with replicating(host, primary.endpoints, tmp_path) as replication:
            try:
                wait_for(host.has_begun.is_set, 60, "the snapshot is here")
                last = source.put("a", "2")
                asked = member.read_metric(ASKED)
                wait_for(lambda: member.read_metric(ASKED) >= asked + 2, 60, "the change was read")
                primary.kill()
                host.may_go_on.set()
                wait_for(
                    lambda: host.machine.state.kv.revision == last, 20, "the change is applied"
                )
            finally:
                replication.stop()
                host.may_go_on.set()
                primary.start_members()  # else a last call waits for its timeout
