"""Periodic tasks of a member."""

from __future__ import annotations

from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.api.waiters import OwnWaiter
from raftkv.replica.codecs.commands import (
    CommandKind,
    decode_expire,
    encode_compact,
    encode_expire,
)
from raftkv.replica.effects import Rejected, Rejection
from raftkv.replica.state.standby import Phase, StandbyState
from raftkv.server.chores import Chores
from raftkv.server.settings import flags
from raftkv.server.settings.config import check
from raftkv.store.v2.errors import RAFT_INTERNAL, V2Error
from raftkv.store.v2.tree import TreeV2


def test_revisions_of_a_history_that_was_given_up_decide_no_compaction(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """One member leads all the time, while its cluster retires, follows another one and takes over."""
    proposed: list[bytes] = []

    def propose(command: bytes, waiter: OwnWaiter) -> None:
        proposed.append(command)
        waiter.finish()

    kv, auth = SimpleNamespace(revision=0, compact_revision=0), SimpleNamespace(revision=0)
    state = StandbyState()
    host: Any = SimpleNamespace(
        config=check(flags.read(["--auto-compaction-retention=10m"], {})),
        machine=SimpleNamespace(kv=kv, auth=auth, v2_auth=auth, scrub=(0, 0), standby=state),
        member_id=1,
        leader_id=1,
        propose=propose,
    )
    chores = Chores(host)

    def look(minute: int, phase: Phase, revision: int) -> None:
        monkeypatch.setattr("time.monotonic_ns", lambda: minute * 60 * 10**9)
        state.phase, kv.revision = phase, revision
        chores._compact()

    look(0, Phase.PRIMARY, 500)
    look(1, Phase.RETIRED, 500)
    look(2, Phase.FOLLOWING, 100)
    look(20, Phase.FOLLOWING, 550)
    look(21, Phase.PRIMARY, 600)
    assert not proposed, "revision 500 of this history may be a few minutes old"
    look(31, Phase.PRIMARY, 700)
    assert proposed == [encode_compact(600, CommandKind.MEMBER_COMPACT)]


def test_quorum_checks_do_not_hide_a_faster_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """Both come once a second, so each comparison may find no follower heard since the check."""
    chosen: list[int] = []
    auth = SimpleNamespace(revision=0)
    members = {i: SimpleNamespace(name=f"m{i}") for i in (1, 2, 3)}
    host: Any = SimpleNamespace(
        config=check(flags.read([], {})),
        machine=SimpleNamespace(auth=auth, v2_auth=auth, scrub=(0, 0), standby=StandbyState()),
        member_id=1,
        leader_id=1,
        membership=SimpleNamespace(members=members, voters=tuple(members)),
        progress=lambda: {i: SimpleNamespace(is_active=False, was_active=i == 3) for i in (2, 3)},
        peer_trouble=lambda _: "",
        metrics=SimpleNamespace(
            log_syncs=[0.5] * 10, peer=lambda _: SimpleNamespace(appends=[0.001] * 10)
        ),
        transfer_leadership=lambda member, _: chosen.append(member),
    )
    chores = Chores(host)
    for second in range(1, 30):
        monkeypatch.setattr("time.monotonic_ns", lambda second=second: second * 10**9)
        chores._leave_slow_disk()
    assert chosen == [3]


def make_leader(tree: TreeV2) -> Any:
    """One whose clock shows two seconds; what it reads, proposes and puts off is kept in lists."""
    auth = SimpleNamespace(revision=0)
    host = SimpleNamespace(
        config=check(flags.read([], {})),
        machine=SimpleNamespace(
            auth=auth, v2_auth=auth, scrub=(0, 0), standby=StandbyState(), tree=tree
        ),
        member_id=1,
        leader_id=1,
        term=5,
        now_ms=2000,
        audit=None,
        reads=[],
        proposed=[],
        later=[],
    )
    host.read = host.reads.append
    host.propose = lambda command, waiter: host.proposed.append((command, waiter))
    host.call_later = lambda _, callback: host.later.append(callback)
    return host


def make_tree(times_ms: Iterable[int]) -> TreeV2:
    tree = TreeV2()
    for expires_ms in times_ms:
        tree.create("/", "v", expires_ms, 0, is_dir=False, unique=True)
    return tree


@pytest.mark.parametrize(("leader_id", "term"), [(1, 5), (2, 6), (1, 7)])
def test_only_the_time_of_one_that_still_led_ends_v2_keys(leader_id: int, term: int) -> None:
    host = make_leader(make_tree([1000]))
    chores = Chores(host)
    chores._expire_v2()
    host.reads.pop().rejected(Rejected((), Rejection.NO_LEADER, is_proposal=False))
    chores._expire_v2()
    chores._expire_v2()
    (read,) = host.reads
    host.leader_id, host.term, host.now_ms = leader_id, term, 60_000  # it hung meanwhile
    read.ready()
    proposed = [command for command, _ in host.proposed]
    assert proposed == ([encode_expire(2000)] if term == 5 else [])


def test_very_many_v2_keys_end_in_slices_that_wait_for_no_tick() -> None:
    tree = make_tree([*range(1, 2500)] * 4)
    host = make_leader(tree)
    counts = []
    host.later.append(Chores(host)._expire_v2)
    while host.later:
        host.later.pop()()
        host.reads.pop().ready()
        command, waiter = host.proposed.pop()
        events = tree.expire(decode_expire(command))
        counts.append(len(events))
        waiter.applied(events)
    assert counts == [1000] * 8
    assert tree.next_expiry_ms == 2001


def test_a_slice_of_v2_keys_that_was_refused_waits_for_a_tick() -> None:
    host = make_leader(make_tree(range(1, 2000)))
    Chores(host)._expire_v2()
    host.reads.pop().ready()
    host.proposed.pop()[1].applied(V2Error(RAFT_INTERNAL, "standby"))
    assert not host.later
