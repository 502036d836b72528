"""Periodic tasks of a member."""

from __future__ import annotations

from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.api.barrier import ReadBarrier
from raftkv.api.waiters import OwnWaiter
from raftkv.replica.codecs.commands import (
    CommandKind,
    decode_expire,
    encode_compact,
    encode_expire,
)
from raftkv.replica.effects import Rejected, Rejection
from raftkv.replica.state.standby import Phase, StandbyState
from raftkv.server.periodic.compactor import Compactor
from raftkv.server.periodic.slow_disk import SlowDisk, leave_slow_disk
from raftkv.server.periodic.tasks import PeriodicTasks
from raftkv.server.periodic.v2_expiry import V2Expiry
from raftkv.server.settings import flags
from raftkv.server.settings.config import check
from raftkv.store.v2.errors import RAFT_INTERNAL, V2Error
from raftkv.store.v2.tree import TreeV2
from tests.kit.stored_member import SteppedLoop


def test_compactor_ignores_revisions_of_a_discarded_history(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """One member leads all the time, while its cluster retires, follows another one and takes over."""
    proposed: list[bytes] = []

    def propose(command: bytes, waiter: OwnWaiter) -> None:
        proposed.append(command)
        waiter.finish()

    kv = SimpleNamespace(revision=0, compact_revision=0)
    state = StandbyState()
    host: Any = SimpleNamespace(
        config=check(flags.read(["--auto-compaction-retention=10m"], {})),
        state=SimpleNamespace(kv=kv, standby=state),
        member_id=1,
        leader_id=1,
        propose=propose,
    )
    compactor = Compactor(host.config, host, host.state)

    def look(minute: int, phase: Phase, revision: int) -> None:
        monkeypatch.setattr("time.monotonic_ns", lambda: minute * 60 * 10**9)
        state.phase, kv.revision = phase, revision
        compactor.tick()

    look(0, Phase.PRIMARY, 500)
    look(1, Phase.RETIRED, 500)
    look(2, Phase.FOLLOWING, 100)
    look(20, Phase.FOLLOWING, 550)
    look(21, Phase.PRIMARY, 600)
    assert not proposed, "revision 500 of this history may be a few minutes old"
    look(31, Phase.PRIMARY, 700)
    assert proposed == [encode_compact(600, CommandKind.MEMBER_COMPACT)]


@pytest.mark.parametrize(("append_sent_at", "successors"), [(0.0, [3]), (0.001, [])])
def test_a_slow_leader_gives_way_to_a_voter_that_is_still_fast(
    monkeypatch: pytest.MonkeyPatch, append_sent_at: float, successors: list[int]
) -> None:
    """Comparisons and quorum checks both come once a second, so no follower may be active then."""
    chosen: list[int] = []
    members = {i: SimpleNamespace(name=f"m{i}") for i in (1, 2, 3)}
    host: Any = SimpleNamespace(
        member_id=1,
        leader_id=1,
        membership=SimpleNamespace(members=members, voters=tuple(members)),
        status=SimpleNamespace(
            progress=lambda: {
                i: SimpleNamespace(is_active=False, was_active=i == 3) for i in (2, 3)
            }
        ),
        trouble=lambda _: "",
        metrics=SimpleNamespace(
            log_syncs=[0.5] * 10,
            peer=lambda _: SimpleNamespace(appends=[0.001] * 10, append_sent_at=append_sent_at),
        ),
        transfer_leadership=lambda member, _: chosen.append(member),
    )
    policy = SlowDisk(1000)
    for second in range(1, 30):
        monkeypatch.setattr("time.monotonic_ns", lambda second=second: second * 10**9)
        leave_slow_disk(policy, host, host, host.metrics)
    assert chosen == successors


def make_leader(tree: TreeV2) -> Any:
    """One whose clock shows two seconds; what it reads, proposes and puts off is kept in lists."""
    host = SimpleNamespace(
        state=SimpleNamespace(tree=tree),
        member_id=1,
        leader_id=1,
        term=5,
        now_ms=2000,
        reads=[],
        proposed=[],
        later=[],
    )
    host.read = host.reads.append
    host.propose = lambda command, waiter: host.proposed.append((command, waiter))
    host.call_later = lambda _, callback: host.later.append(callback)
    barrier, auditor = ReadBarrier(host, host.state), SimpleNamespace(log_expired=id)
    host.expiry = V2Expiry(host, host.state, barrier, auditor, host, lambda: host.now_ms)
    return host


def make_tree(times_ms: Iterable[int]) -> TreeV2:
    tree = TreeV2()
    for expires_ms in times_ms:
        tree.create("/", "v", expires_ms, 0, is_dir=False, unique=True)
    return tree


@pytest.mark.parametrize(("leader_id", "term"), [(1, 5), (2, 6), (1, 7)])
def test_deposed_leader_expires_no_v2_keys(leader_id: int, term: int) -> None:
    host = make_leader(make_tree([1000]))
    host.expiry.tick()
    host.reads.pop().rejected(Rejected((), Rejection.NO_LEADER, is_proposal=False))
    host.expiry.tick()
    host.expiry.tick()
    (read,) = host.reads
    host.leader_id, host.term, host.now_ms = leader_id, term, 60_000  # it hung meanwhile
    read.ready()
    proposed = [command for command, _ in host.proposed]
    assert proposed == ([encode_expire(2000)] if term == 5 else [])


def test_v2_keys_expire_in_consecutive_slices() -> None:
    tree = make_tree([*range(1, 2500)] * 4)
    host = make_leader(tree)
    counts = []
    host.later.append(host.expiry.tick)
    while host.later:
        host.later.pop()()
        host.reads.pop().ready()
        command, waiter = host.proposed.pop()
        events = tree.expire(decode_expire(command))
        counts.append(len(events))
        waiter.applied(events)
    assert counts == [1000] * 8
    assert tree.next_expiry_ms == 2001


def test_refused_v2_expiry_is_retried_at_the_next_tick() -> None:
    host = make_leader(make_tree(range(1, 2000)))
    host.expiry.tick()
    host.reads.pop().ready()
    host.proposed.pop()[1].applied(V2Error(RAFT_INTERNAL, "standby"))
    assert not host.later


def test_failing_task_stops_neither_the_others_nor_its_own_timer(caplog) -> None:
    loop, runs = SteppedLoop(), []

    def fail() -> None:
        raise ValueError("a bug")

    table = (250, fail), (250, lambda: runs.append("often")), (1000, lambda: runs.append("rarely"))
    tasks = PeriodicTasks(loop.call_later, table)
    tasks.start()
    loop.advance(1)
    tasks.stop()
    loop.advance(1)
    assert (runs.count("often"), runs.count("rarely")) == (5, 2)
    assert caplog.messages == ["periodic task failed"] * 5
