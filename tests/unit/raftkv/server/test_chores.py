"""Periodic tasks of a member."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.api.calls import Confirmation
from raftkv.replica.codecs.commands import CommandKind, encode_compact, encode_expire
from raftkv.replica.effects import Rejected, Rejection
from raftkv.replica.state.standby import Phase, StandbyState
from raftkv.server.chores import Chores, OwnWaiter
from raftkv.server.settings import flags
from raftkv.server.settings.config import check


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
        figures=SimpleNamespace(
            log_syncs=[0.5] * 10, peer=lambda _: SimpleNamespace(appends=[0.001] * 10)
        ),
        transfer_leadership=lambda member, _: chosen.append(member),
    )
    chores = Chores(host)
    for second in range(1, 30):
        monkeypatch.setattr("time.monotonic_ns", lambda second=second: second * 10**9)
        chores._leave_slow_disk()
    assert chosen == [3]


@pytest.mark.parametrize(("leader_id", "term"), [(1, 5), (2, 6), (1, 7)])
def test_only_the_time_of_one_that_still_led_ends_v2_keys(leader_id: int, term: int) -> None:
    proposed: list[bytes] = []
    reads: list[Confirmation] = []
    auth, tree = SimpleNamespace(revision=0), SimpleNamespace(next_expiry_ms=1000)
    host: Any = SimpleNamespace(
        config=check(flags.read([], {})),
        machine=SimpleNamespace(
            auth=auth, v2_auth=auth, scrub=(0, 0), standby=StandbyState(), tree=tree
        ),
        member_id=1,
        leader_id=1,
        term=5,
        now_ms=2000,
        audit=None,
        read=reads.append,
        propose=lambda command, _: proposed.append(command),
    )
    chores = Chores(host)
    chores._expire_v2()
    reads.pop().rejected(Rejected((), Rejection.NO_LEADER, is_proposal=False))
    chores._expire_v2()
    chores._expire_v2()
    (read,) = reads
    host.leader_id, host.term, host.now_ms = leader_id, term, 60_000  # it hung meanwhile
    read.ready()
    assert proposed == ([encode_expire(2000)] if term == 5 else [])
