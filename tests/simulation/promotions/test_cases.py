"""Orders of events in a ``World`` that chance seldom finds."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from itertools import count, cycle, product, takewhile
from typing import Any, TypeVar, cast

import pytest

from etcdwire import messages as m
from etcdwire.errors import ApiError
from etcdwire.protobuf import Message
from kvclient import Unavailable
from raftkv.api.waiters import ResultWaiter
from raftkv.replica.effects import Rejected, Rejection
from raftkv.replica.state.standby import Phase, StandbyCommand, StandbyOp, encode_standby
from raftkv.replication import etcd_stop, poller, promotion, verification
from raftkv.replication.disk_space import DiskSpace
from raftkv.replication.promotion import Promotion
from raftkv.replication.proposals import (
    DISK_FULL,
    confirm_leadership,
)
from raftkv.replication.source import TIMEOUT_S
from raftkv.replication.state import Stage, State
from tests.simulation.promotions.cluster import Cluster
from tests.simulation.promotions.world import (
    PrimarySource,
    Standby,
    Task,
    World,
    count_versions,
)

pytestmark = pytest.mark.long

R = TypeVar("R", bound=Message)


def test_answers_of_a_former_lead_replace_no_newer_ones(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A lease is granted again while who asked for it loses the lead, and has it back."""
    world = World(0)
    clocks(world)
    world.is_quiet = True
    standby, primary = world.standbys[0], world.primary
    primary.must("LeaseGrant", m.LeaseGrantRequest(60, 5), m.LeaseGrantResponse)
    read = PrimarySource.read_lease_times

    def read_slowly(source: PrimarySource, lease_ids: Sequence[int]) -> dict[int, int]:
        old = read(source, lease_ids)
        monkeypatch.setattr(PrimarySource, "read_lease_times", read)
        primary.must("LeaseRevoke", m.LeaseRevokeRequest(5), m.LeaseRevokeResponse)
        primary.must("LeaseGrant", m.LeaseGrantRequest(86400, 5), m.LeaseGrantResponse)
        standby.regain()
        standby.poller.poll(is_whole=True)
        return old

    monkeypatch.setattr(PrimarySource, "read_lease_times", read_slowly)
    standby.look()
    assert standby.cluster.machine.state.lessor.leases[5].granted_s == 86400


@pytest.mark.parametrize("kind", ["raftkvd", "etcd", "old etcd"])
def test_a_look_of_a_former_lead_ends_no_stop_of_a_later_one(
    kind: str, clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It hangs while its member loses the lead and has it back, up to any step of a promotion."""

    def promote(hangs_at: int, goes_on_at: int) -> bool:
        """Whether it went on within the promotion."""
        world = make_quiet_world(clocks, is_etcd=kind != "raftkvd")
        world.primary.is_old_etcd = kind == "old etcd"
        standby, looked, switched = world.standbys[1], count(), count()

        def interleave(_: Standby) -> None:
            if world.task is not None:
                if next(looked) == hangs_at:
                    world.task.pause()
            elif next(switched) == goes_on_at and world.paused:
                world.paused.pop().resume()
                world.write()

        monkeypatch.setattr(world, "happen", interleave)
        Task(world, standby.look).resume()
        standby.regain()
        standby.follow()
        standby.promote()
        has_more_steps = next(switched) > goes_on_at
        world.settle()
        return has_more_steps

    for hangs_at in (0, 3):
        assert list(takewhile(partial(promote, hangs_at), count()))


@pytest.mark.parametrize("is_old", [False, True])
def test_a_look_ends_no_stop_whose_promotion_may_still_be_committed(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch, *, is_old: bool
) -> None:
    """The look's entry is the last one that its leader commits. The next leader has the promotion."""
    world = make_quiet_world(clocks, is_etcd=True)
    world.primary.is_old_etcd = is_old
    standby, retire = world.standbys[1], etcd_stop.StoppedEtcd.retire
    logged: list[bytes] = []

    def confirm_slowly(host: Any) -> None:
        confirm_leadership(host)
        assert world.task is not None
        world.task.pause()

    def lose_lead(command: bytes, waiter: ResultWaiter) -> None:
        logged.append(command)
        waiter.rejected(Rejected((), Rejection.LEADER_CHANGED))

    def retire_beside_a_look(stopped: etcd_stop.StoppedEtcd) -> None:
        retire(stopped)
        monkeypatch.setattr(poller, "confirm_leadership", confirm_slowly)
        Task(world, standby.look).resume()
        monkeypatch.setattr(poller, "confirm_leadership", confirm_leadership)
        monkeypatch.setattr(standby.leader, "propose", lose_lead)

    monkeypatch.setattr(etcd_stop.StoppedEtcd, "retire", retire_beside_a_look)
    standby.promote()
    world.paused.pop().resume()
    standby.cluster.apply(logged[0])
    standby.start()
    world.settle()
    assert world.promotions


def test_a_replaced_leader_does_not_call_an_etcd_stopped_that_went_on(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who believed that would finish by force, and lose what was written since."""
    world = make_quiet_world(clocks, is_etcd=True)
    standby, retire = world.standbys[1], etcd_stop.StoppedEtcd.retire

    def retire_and_be_replaced(stopped: etcd_stop.StoppedEtcd) -> None:
        retire(stopped)
        standby.start()
        standby.look()

    heard: list[str] = []
    monkeypatch.setattr(etcd_stop.StoppedEtcd, "retire", retire_and_be_replaced)
    monkeypatch.setattr(standby, "hear", lambda _, result: heard.append(str(result)))
    standby.promote()
    assert world.takes_writes(world.primary)
    assert "may take writes again" in heard[0]
    assert "has stopped" not in heard[0]


def test_a_promotion_says_that_the_primary_was_retired_meanwhile(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Then neither cluster takes writes."""
    world = make_quiet_world(clocks, is_etcd=False)
    standby, heard = world.standbys[1], list[str]()
    retire = encode_standby(StandbyCommand(StandbyOp.RETIRE, is_forced=True))
    monkeypatch.setattr(Promotion, "_demand_verified", lambda _: world.primary.apply(retire))
    monkeypatch.setattr(standby, "hear", lambda _, result: heard.append(str(result)))
    standby.promote()
    assert "not promoted, and the primary is retired" in heard[0]


@pytest.mark.parametrize("lost_count", [1, 2, 1000])
@pytest.mark.parametrize("kind", ["raftkvd", "etcd", "old etcd"])
def test_a_promotion_that_is_cut_off_says_what_became_of_the_primary(
    kind: str, lost_count: int, clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """So many requests and answers are lost, from any one on."""

    def promote(first_lost: int) -> tuple[str, bool]:
        world, steps = World(0), count()
        clocks(world)
        world.is_quiet, world.is_etcd = True, kind != "raftkvd"
        world.primary.is_old_etcd = kind == "old etcd"
        standby = world.standbys[1]

        def travel(_: Standby) -> None:
            if 0 <= next(steps) - first_lost < lost_count:
                raise Unavailable("the connection broke", is_ambiguous=True)

        heard: list[ApiError | float] = []
        monkeypatch.setattr(world, "happen", travel)
        monkeypatch.setattr(standby, "hear", lambda _, result: heard.append(result))
        standby.promote()
        text = heard[0].message if isinstance(heard[0], ApiError) else ""
        takes_writes = world.takes_writes(world.primary)
        if text and not takes_writes and world.primary.is_old_etcd:
            world.fill(world.primary)
            monkeypatch.setattr(world, "happen", lambda _: None)
            standby.look()
            assert world.primary.obeyed or not world.primary.machine.state.alarms.active
        return text, takes_writes

    failures = list(takewhile(lambda one: one[0], map(promote, count())))
    assert lost_count == 1 or not all(takes_writes for _, takes_writes in failures)
    way_out = promotion.RAFTKVD_LEFT if kind == "raftkvd" else promotion.ETCD_LEFT
    for text, takes_writes in failures:
        assert takes_writes or way_out in text or "was told to retire" in text, text
        assert lost_count > 1 or not (takes_writes and way_out in text), text


@pytest.mark.parametrize("is_etcd", [False, True])
def test_a_standby_takes_over_from_a_distant_primary(
    clocks: Callable[[World], None], *, is_etcd: bool
) -> None:
    world = World(0)
    clocks(world)
    world.is_quiet, world.is_etcd, world.round_trip_s = True, is_etcd, 2 * promotion.READY_S
    world.standbys[1].promote()
    assert world.standbys[1].phase == Phase.PRIMARY


@pytest.mark.parametrize("is_etcd", [False, True])
def test_a_slow_comparison_ends_and_holds_no_promotion_up(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch, *, is_etcd: bool
) -> None:
    world = World(0)
    clocks(world)
    world.is_quiet, world.is_etcd, world.reading_s = True, is_etcd, 2 * TIMEOUT_S
    standby, source = world.standbys[1], world.standbys[1].poller.source
    standby.follow()
    monkeypatch.setattr(source, "recover", lambda error: pytest.fail(str(error)))
    replication = standby.replication
    replication.send(State.session_closed)
    replication.send(State.changes_applied)
    verification.verify(cast(Any, standby.leader), source, replication, 1, replication.state.epoch)
    assert replication.state.is_verified
    began_s = world.now_s
    standby.promote()
    assert standby.phase == Phase.PRIMARY
    assert world.now_s - began_s <= 2 * promotion.OWN_COMPARISON_S


@pytest.mark.parametrize("is_etcd", [False, True])
@pytest.mark.parametrize("is_readable", [False, True])
def test_a_promotion_needs_a_verified_history(
    clocks: Callable[[World], None],
    monkeypatch: pytest.MonkeyPatch,
    *,
    is_etcd: bool,
    is_readable: bool,
) -> None:
    """After a break the verification has got nowhere. The promotion's own comparison decides."""
    world = make_quiet_world(clocks, is_etcd=is_etcd)
    world.reading_s = 0 if is_readable else 2 * TIMEOUT_S
    standby, heard = world.standbys[1], list[str]()
    standby.replication.send(State.session_closed)
    standby.replication.send(State.changes_applied)
    monkeypatch.setattr(standby, "follow", lambda: None)
    monkeypatch.setattr(standby, "hear", lambda _, result: heard.append(str(result)))
    standby.promote()
    assert (standby.phase == Phase.PRIMARY) == is_readable
    assert is_readable or ("still comparing" in heard[0] and not world.primary.log)


@pytest.mark.parametrize("bounds_bytes", [0, 100])
@pytest.mark.parametrize("theirs", ["bdfh", "abdfh", "bcdfh", "bdfhz", "bdf", "dfh", "bfh"])
def test_pages_of_keys_leave_no_gap(
    theirs: str,
    bounds_bytes: int,
    clocks: Callable[[World], None],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The standby has the keys b, d, f and h. Its primary lacks one, or has one more."""
    monkeypatch.setattr(verification, "PAGE_KEYS", 1)
    monkeypatch.setattr(verification, "BOUNDS_BYTES_MAX", bounds_bytes)
    world = make_quiet_world(clocks, is_etcd=True)
    standby, former, new = world.standbys[1], world.primary, Cluster(1, world.chance)
    for cluster, keys in ((former, "bdfh"), (new, theirs)):
        puts = [m.RequestOp(request_put=m.PutRequest(key.encode())) for key in keys]
        cluster.must("Txn", m.TxnRequest(success=puts), m.TxnResponse)
    standby.follow()
    world.primary, host = new, cast(Any, standby.leader)
    verdict = verification.Comparison(host, standby.poller.source, lambda: False, 1).run()
    assert (verdict.is_verified, verdict.is_forked) == (theirs == "bdfh", theirs != "bdfh")


def test_a_long_history_of_an_etcd_holds_no_promotion_up(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    world = make_quiet_world(clocks, is_etcd=True)
    standby, began_s = world.standbys[1], world.now_s
    for _ in range(30):
        world.primary.must("Put", m.PutRequest(b"k"), m.PutResponse)
    standby.follow()

    def take_a_second(*_: object) -> bool:
        world.now_s += 1
        return True

    monkeypatch.setattr(verification, "SEARCH_ROWS", 1)
    monkeypatch.setattr(verification, "_follows_on", take_a_second)
    standby.promote()
    assert standby.phase == Phase.PRIMARY
    assert world.now_s - began_s <= 2 * promotion.OWN_COMPARISON_S


@pytest.mark.parametrize("is_etcd", [False, True])
@pytest.mark.parametrize("reading_s", [0, 2])
def test_a_primary_that_was_replaced_without_a_break_is_copied_first(
    reading_s: float, clocks: Callable[[World], None], *, is_etcd: bool
) -> None:
    world = World(0)
    clocks(world)
    world.is_quiet, world.is_etcd, world.reading_s = True, is_etcd, reading_s
    standby = world.standbys[1]
    world.primary.must("Put", m.PutRequest(b"k", b"old"), m.PutResponse)
    standby.follow()
    world.primary = Cluster(1, world.chance)
    world.primary.must("Put", m.PutRequest(b"k", b"new"), m.PutResponse)
    world.expected[b"k"] = b"new"
    standby.promote()
    assert len(world.primary.log) == 1, "it was stopped"
    standby.follow()
    standby.promote()
    world.settle()
    assert world.promotions


@pytest.mark.parametrize("is_etcd", [False, True])
@pytest.mark.parametrize("ahead_count", [0, 2])
@pytest.mark.parametrize("ours", range(4))
@pytest.mark.parametrize("theirs", range(6))
def test_no_compaction_hides_that_the_primary_was_replaced(
    ours: int, theirs: int, ahead_count: int, clocks: Callable[[World], None], *, is_etcd: bool
) -> None:
    """Both have compacted at any revision, and the former one's changes still arrive."""
    world = make_quiet_world(clocks, is_etcd=is_etcd)
    standby, former, new = world.standbys[1], world.primary, Cluster(1, world.chance)
    for cluster, value, compacted, more in (
        (former, b"old", ours, 0),
        (new, b"new", theirs, ahead_count),
    ):
        for key in (b"k", *[b"heartbeat"] * (1 + more)):
            cluster.must("Put", m.PutRequest(key, value * (key == b"k")), m.PutResponse)
        if cluster is former:
            standby.follow()
        if compacted := min(compacted, cluster.machine.state.kv.revision):
            cluster.must("Compact", m.CompactionRequest(compacted), m.CompactionResponse)
        world.compacted = compacted
        if cluster is former:
            standby.look()
    world.primary, stopped_at = new, len(new.log)
    standby.promote()
    assert standby.phase == Phase.FOLLOWING
    assert standby.replication.state.fork
    assert len(new.log) == stopped_at, "it was stopped"


@pytest.mark.parametrize("is_etcd", [False, True])
@pytest.mark.parametrize("theirs", ["".join(steps) for steps in product("-pd", repeat=3)])
@pytest.mark.parametrize("ours", ["--", "p-", "-p", "pp", "pd"])
def test_no_later_change_hides_that_the_primary_was_replaced(
    ours: str, theirs: str, clocks: Callable[[World], None], *, is_etcd: bool
) -> None:
    """Each revision puts a key, deletes it or leaves it. The last one arrives before the comparison."""
    world = make_quiet_world(clocks, is_etcd=is_etcd)
    standby, former, new = world.standbys[1], world.primary, Cluster(1, world.chance)
    beat = m.RequestOp(request_put=m.PutRequest(b"heartbeat"))
    changes = {
        "-": [beat],
        "p": [beat, m.RequestOp(request_put=m.PutRequest(b"k"))],
        "d": [beat, m.RequestOp(request_delete_range=m.DeleteRangeRequest(b"k"))],
    }
    for cluster, steps in ((former, f"{ours}-"), (new, f"{theirs[:2]}-{theirs[2]}")):
        for step in steps:
            cluster.must("Txn", m.TxnRequest(success=changes[step]), m.TxnResponse)
        world.primary = cluster
        standby.follow()
    standby.promote()
    if standby.phase == Phase.PRIMARY:
        assert standby.cluster.machine.state.kv.index.revisions(
            b"k"
        ) == new.machine.state.kv.index.revisions(b"k")
        assert count_versions(standby.cluster) == count_versions(new)
    else:
        assert standby.replication.state.fork
        assert ours != theirs[:2]


def make_quiet_world(clocks: Callable[[World], None], *, is_etcd: bool) -> World:
    world = World(0)
    clocks(world)
    world.is_quiet, world.is_etcd = True, is_etcd
    return world


@pytest.mark.parametrize("is_etcd", [False, True])
@pytest.mark.parametrize("effect", ["none yet", "changes stop", "another leader"])
def test_a_disk_that_fills_in_the_pause_lets_the_primary_go_on_at_once(
    effect: str, clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch, *, is_etcd: bool
) -> None:
    world = make_quiet_world(clocks, is_etcd=is_etcd)
    standby, began_s = world.standbys[1], world.now_s

    def fill(_: Standby) -> None:
        if standby.replication.state.stage is Stage.SWITCHING and not standby.room.full:
            standby.room, standby.cluster.is_disk_full = DiskSpace(("m",), has_quorum=False), True
            if effect != "none yet":
                world.primary.must("Put", m.PutRequest(b"k"), m.PutResponse)
            if effect == "changes stop":
                standby.replication.send(State.failed, DISK_FULL)
            elif effect == "another leader":
                standby.start()

    heard: list[str] = []
    monkeypatch.setattr(world, "happen", fill)
    monkeypatch.setattr(standby, "hear", lambda _, result: heard.append(str(result)))
    standby.promote()
    assert re.search("free space|another member leads", heard[0])
    assert world.takes_writes(world.primary)
    assert world.now_s - began_s < 1


@pytest.mark.parametrize("is_proxied_first", [False, True])
@pytest.mark.parametrize("step", [b"/HandOver", b"/Retire"])
def test_an_alarm_and_a_handing_over_exclude_each_other(
    step: bytes,
    clocks: Callable[[World], None],
    monkeypatch: pytest.MonkeyPatch,
    *,
    is_proxied_first: bool,
) -> None:
    """One standby waits before its alarm, and the other before this step."""
    world = World(0)
    clocks(world)
    direct, proxied = world.standbys = [Standby(world, 2, "a"), Standby(world, 3, "b")]
    world.is_quiet, world.is_etcd, world.proxied = True, False, proxied
    ask, steps = world.ask_any_member, [b"/Alarm", step]

    def ask_late(path: bytes, request: Message, response: type[R]) -> R:
        if steps and path.endswith(steps[0]) and world.task is not None:
            del steps[0]
            world.task.pause()
        return ask(path, request, response)

    monkeypatch.setattr(world, "ask_any_member", ask_late)
    for standby in (proxied, direct):
        Task(world, standby.promote).resume()
    assert not steps
    world.paused.pop(0 if is_proxied_first else 1).resume()
    world.settle()
    assert world.promotions


def test_a_promotion_waits_for_the_expiries_behind_its_alarm(
    clocks: Callable[[World], None],
) -> None:
    world = World(0)
    clocks(world)
    standby = world.standbys[1]
    world.is_quiet, world.is_etcd, world.proxied = True, False, standby
    world.primary.is_old_etcd = False
    standby.promote()
    assert standby.phase == Phase.PRIMARY
    assert not world.primary.has_late_expiry


def test_a_proxy_does_not_hide_that_the_primary_is_a_standby(
    clocks: Callable[[World], None],
) -> None:
    world = World(0)
    clocks(world)
    standby = world.standbys[1]
    world.is_quiet, world.is_etcd, world.proxied = True, False, standby
    world.primary.machine.state.standby.phase = Phase.FOLLOWING
    standby.promote()
    assert (standby.phase, world.primary.log) == (Phase.FOLLOWING, [])


@pytest.mark.parametrize("is_proxy", [False, True])
def test_a_watch_that_a_proxy_has_lost_begins_anew(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch, *, is_proxy: bool
) -> None:
    world = World(0)
    clocks(world)
    world.is_quiet = world.is_etcd = True
    monkeypatch.setattr(poller, "is_proxy", lambda _: is_proxy)
    standby, ends = world.standbys[1], []
    standby.replication.end_session = lambda: ends.append(world.now_s)
    for second in range(100):
        world.now_s = second
        standby.look()
        if second == 55:
            standby.follow()
        if second in (20, 80):
            world.primary.must("Put", m.PutRequest(b"k"), m.PutResponse)
    assert ends == ([30, 50, 90] if is_proxy else [])


def test_a_promotion_by_force_leaves_the_primary_as_it_is(
    clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also while another promotion has stopped it: what it has more may be wanted."""
    world = make_quiet_world(clocks, is_etcd=False)
    standby, primary = world.standbys[1], world.primary

    def force(_: Promotion) -> None:
        if primary.machine.state.standby.phase == Phase.HANDING_OVER:
            standby.apply(StandbyCommand(StandbyOp.PROMOTE, is_forced=True))

    monkeypatch.setattr(Promotion, "_demand_room", force)
    monkeypatch.setattr(standby, "hear", lambda _, result: heard.append(str(result)))
    heard: list[str] = []
    standby.promote()
    assert "perhaps by force, the primary goes on" in heard[0]
    assert primary.machine.state.standby.phase == Phase.PRIMARY


@pytest.mark.parametrize("primary", ["raftkvd", "retired raftkvd", "revived raftkvd", "etcd"])
@pytest.mark.parametrize(
    "beside",
    [
        "nothing",
        *(
            pytest.param(one, marks=pytest.mark.long)
            for one in ("lag", "new leader", "silence", "dry run")
        ),
    ],
)
def test_a_promotion_by_force_does_not_pass_for_a_planned_one(
    primary: str, beside: str, clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It comes before each request and each answer of the planned one in turn."""

    def promote(steps_before: int) -> bool:
        """Whether it came."""
        world = make_quiet_world(clocks, is_etcd=primary == "etcd")
        standby, steps, forced_at_s = world.standbys[1], count(), list[float]()
        if beside == "lag" or primary.startswith("revived"):
            world.primary.must("Put", m.PutRequest(b"k"), m.PutResponse)
        if primary.startswith("re"):
            world.retire_for(standby.cluster)
        if primary.startswith("revived"):
            standby.look()  # too early to take over
            world.primary.apply(encode_standby(StandbyCommand(StandbyOp.PROMOTE, is_forced=True)))
            standby.follow()
            standby.look()

        def force(_: Standby) -> None:
            is_due = next(steps) == steps_before
            if is_due and beside == "new leader":
                standby.start()
                standby.look()
            if is_due and standby.phase == Phase.FOLLOWING:
                standby.apply(StandbyCommand(StandbyOp.PROMOTE, is_forced=True))
                forced_at_s.append(world.now_s)
                if beside != "lag":
                    standby.cluster.must("Put", m.PutRequest(b"own"), m.PutResponse)
            if forced_at_s and beside == "silence":
                raise Unavailable("the connection broke", is_ambiguous=True)

        heard: list[ApiError | float] = []
        monkeypatch.setattr(world, "happen", force)
        monkeypatch.setattr(standby, "hear", lambda _, result: heard.append(result))
        standby.promote(is_rehearsal=beside == "dry run")
        if isinstance(heard[0], ApiError):
            told = heard[0].message
            assert ("took over already" in told) == (standby.phase == Phase.PRIMARY), told
            assert not forced_at_s or promotion.ETCD_LEFT not in told
            assert "the primary goes on" not in told or world.takes_writes(world.primary)
        elif standby.phase == Phase.PRIMARY:
            assert not world.takes_writes(world.primary), steps_before
            assert (
                standby.cluster.machine.state.standby.promoted_at
                == world.primary.machine.state.kv.revision
            )
        assert all(world.now_s - at_s < 1 for at_s in forced_at_s), "it waits in vain"
        return next(steps) > steps_before

    assert list(takewhile(promote, count()))


@pytest.mark.parametrize("quorum", ["none", "knows better", "agrees"])
def test_one_member_s_word_of_a_retirement_promotes_nobody(
    quorum: str, clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may have been away since, while its cluster took over again."""
    world = make_quiet_world(clocks, is_etcd=False)
    standby, primary, ask = world.standbys[1], world.primary, world.primary.ask
    world.retire_for(standby.cluster)

    def catch_up(path: bytes, request: Message, response: type[R]) -> R:
        if isinstance(request, m.RangeRequest):
            if quorum == "none":
                raise Unavailable("no leader")
            if quorum == "knows better":
                primary.apply(encode_standby(StandbyCommand(StandbyOp.PROMOTE, is_forced=True)))
        return ask(path, request, response)

    monkeypatch.setattr(primary, "ask", catch_up)
    standby.look()
    standby.look()
    assert (standby.phase == Phase.PRIMARY) == (quorum == "agrees")
    if quorum == "none":
        with pytest.raises(Unavailable, match="retired for http://b, but no quorum confirms"):
            standby.poller.poll()


@pytest.mark.parametrize("primary", ["raftkvd", "raftkvd that has just taken over", "etcd"])
def test_a_retirement_serves_for_one_promotion(
    primary: str, clocks: Callable[[World], None]
) -> None:
    """Nothing was written since, and a third cluster with the primary's ID may have taken over."""
    world = World(0)
    clocks(world)
    world.is_quiet, world.is_etcd = True, primary == "etcd"
    standby = world.standbys[1]
    if primary.endswith("over"):
        world.retire_for(world.standbys[0].cluster)
        world.primary.apply(encode_standby(StandbyCommand(StandbyOp.PROMOTE, is_forced=True)))
    standby.promote()
    standby.apply(StandbyCommand(StandbyOp.RETIRE, is_forced=True))
    standby.copy()
    standby.look()
    standby.promote()
    assert not any(map(world.takes_writes, world.clusters()))
    assert "an earlier promotion" in standby.replication.state.problem


@pytest.mark.parametrize("is_etcd", [False, True])
def test_a_promotion_works_again_at_the_same_revision(
    clocks: Callable[[World], None], *, is_etcd: bool
) -> None:
    world = make_quiet_world(clocks, is_etcd=is_etcd)
    standby = world.standbys[1]
    standby.apply(StandbyCommand(StandbyOp.PROMOTE, is_forced=True))
    standby.apply(StandbyCommand(StandbyOp.RETIRE, is_forced=True))
    standby.copy()
    standby.promote()
    assert list(filter(world.takes_writes, world.clusters())) == [standby.cluster]


@pytest.mark.parametrize("members_count", range(2, 8))
def test_a_promotion_works_through_a_proxy_that_asks_each_member_in_turn(
    members_count: int, clocks: Callable[[World], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    world = make_quiet_world(clocks, is_etcd=False)
    ask, member_ids = world.primary.ask, cycle(range(members_count))

    def ask_next(path: bytes, request: Message, response: type[R]) -> R:
        member_id, answer = next(member_ids), ask(path, request, response)
        cast(Any, answer).header.member_id = member_id
        return answer

    monkeypatch.setattr(world.primary, "ask", ask_next)
    standby = world.standbys[1]
    standby.poller.poll(is_whole=True)
    world.retire_for(standby.cluster)
    standby.poller.poll()
    assert standby.phase == Phase.PRIMARY


@pytest.mark.parametrize("was_etcd", [False, True])
def test_a_primary_may_change_its_engine(
    clocks: Callable[[World], None], *, was_etcd: bool
) -> None:
    """It does so while the standbys keep their leaders; then one of them takes over."""
    world = World(1)
    clocks(world)
    world.is_quiet, world.is_etcd = True, was_etcd
    for standby in world.standbys:
        standby.look()
    world.is_etcd = not was_etcd
    world.standbys[1].promote()
    world.settle()
    assert "has retired" in world.standbys[0].replication.state.problem


@pytest.mark.parametrize(("cluster_id", "writes"), [(1, 0), (9, 5)], ids=["emptied", "another"])
@pytest.mark.parametrize("is_whole", [False, True])
def test_a_stranger_at_the_primary_s_address_takes_no_lease_away(
    cluster_id: int, writes: int, clocks: Callable[[World], None], *, is_whole: bool
) -> None:
    """It comes before each call of a look in turn."""
    for calls_before in range(20):
        world = World(0)
        clocks(world)
        world.is_quiet, world.is_etcd = True, False
        standby, stranger = world.standbys[1], Cluster(cluster_id, world.chance)
        for _ in range(writes):
            stranger.must("Put", m.PutRequest(b"k"), m.PutResponse)
        world.primary.must("Put", m.PutRequest(b"k"), m.PutResponse)
        world.primary.must("LeaseGrant", m.LeaseGrantRequest(600, 5), m.LeaseGrantResponse)
        standby.follow()
        standby.look()
        world.answering = iter([world.primary] * calls_before + [stranger])
        standby.guard(partial(standby.poller.poll, is_whole=is_whole))
        assert list(standby.cluster.machine.state.lessor.leases) == [5], calls_before
    assert world.primary is not stranger, "a look has more calls than were tried"
