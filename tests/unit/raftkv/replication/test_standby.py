"""A member's part in a standby: whether it follows, and when a primary goes on."""

from __future__ import annotations

import asyncio
from typing import Any, cast

import pytest

from etcdwire.messages import (
    AlarmAction,
    AlarmRequest,
    AlarmResponse,
    AlarmType,
    DeleteRangeRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
)
from etcdwire.messages_auth import AuthRoleAddRequest
from etcdwire.own_services import standby as sm
from etcdwire.protobuf import encode
from raftkv.api.waiters import ResultWaiter
from raftkv.auth.state import AuthOp
from raftkv.lease import limits
from raftkv.replica.codecs.commands import CommandKind, encode_grant, encode_lease_expire
from raftkv.replica.members.levels import FIRST_LEVEL, STANDBYS
from raftkv.replica.state.standby import (
    COPY_INCOMPLETE,
    Phase,
    StandbyCommand,
    StandbyOp,
    StandbyState,
    encode_standby,
    find_write_refusal,
)
from raftkv.replication.standby import HAND_OVER_S, Standby
from raftkv.replication.state import Stage, State
from raftkv.server.settings.config import check
from raftkv.server.settings.flag_values import ConfigError
from raftkv.server.settings.flags import read
from raftkv.values import Index, Member, MemberId, Membership, Term
from raftkvctl.cluster.standby import _describe
from tests.kit.one_member import OneMember, make_standby


class Host(OneMember):
    """A member of a cluster where all understand the newest level."""

    level = STANDBYS
    part: Standby | None = None

    def __init__(self, *flags: str) -> None:
        super().__init__()
        self.config = check(read(flags, {}))

    @property
    def membership(self) -> Membership:
        me = Member(self.member_id, "m", ("http://p",), ("http://c",))
        return Membership({self.member_id: me}, level=self.level)

    @property
    def state(self) -> StandbyState:
        return self.part.state if self.part else self.machine.state.standby


class Clock:
    now_s = 0.0

    def __call__(self) -> float:
        return self.now_s


def following(host: Host, clock: Clock) -> Standby:
    return make_standby(cast(Any, host), clock)


def test_a_primary_that_nobody_relieves_takes_writes_again() -> None:
    host, clock = Host(), Clock()
    part = following(host, clock)
    host.apply(encode_standby(StandbyCommand(StandbyOp.HAND_OVER, other="http://s")))
    part.tick()
    clock.now_s = HAND_OVER_S - 1
    part.tick()
    assert host.machine.state.standby.phase == Phase.HANDING_OVER
    host.apply(encode_standby(StandbyCommand(StandbyOp.HAND_OVER, other="http://s")))
    clock.now_s = HAND_OVER_S + 1
    part.tick()
    assert host.machine.state.standby.phase == Phase.HANDING_OVER, "it was asked again"
    clock.now_s += HAND_OVER_S + 1
    part.tick()
    assert host.machine.state.standby.phase == Phase.PRIMARY


def test_a_standby_that_is_promoted_and_retires_within_a_tick_begins_anew() -> None:
    """Its threads would wait for the primary's next change, and make no copy until then."""
    host = Host("--follow=http://127.0.0.1:1")
    loop = cast(Any, host).loop = asyncio.new_event_loop()
    loop.close()  # so the threads ask nobody
    part = following(host, Clock())
    host.machine.state.standby.phase = Phase.FOLLOWING
    try:
        part.tick()
        before = part.replication
        for op in (StandbyOp.PROMOTE, StandbyOp.RETIRE):
            host.apply(encode_standby(StandbyCommand(op, is_forced=True)))
        part.tick()
        anew = part.replication
        assert anew is not before
        part.tick()
        assert part.replication is anew
    finally:
        part.stop()


def test_no_promotion_begins_beside_the_threads_of_a_former_lead() -> None:
    """The next tick begins new ones, which would not know of it and end its stop."""
    host = Host("--follow=http://127.0.0.1:1")
    loop = cast(Any, host).loop = asyncio.new_event_loop()
    loop.close()  # so the threads ask nobody
    part = following(host, Clock())
    host.machine.state.standby.phase = Phase.FOLLOWING
    heard: list[object] = []
    try:
        part.tick()
        host.term = Term(host.term + 2)
        part.switch_over(heard.append, is_rehearsal=False)
    finally:
        part.stop()
    assert len(heard) == 1
    assert sm.LEADER_ONLY in str(heard[0])


def test_a_promotion_request_with_dry_run_never_promotes() -> None:
    host, rehearsals = Host(), []
    host.machine.state.standby.phase = Phase.FOLLOWING

    def switch_over(done: Any, *, is_rehearsal: bool = False) -> None:
        rehearsals.append(is_rehearsal)
        done(0.5)

    cast(Any, host).switch_over = switch_over
    answer = host.must("Promote", sm.PromoteRequest(dry_run=True), sm.PromoteResponse)
    assert (answer.dry_run, answer.pause_us) == (True, 500_000)
    error = host.call("Promote", sm.PromoteRequest(force=True, dry_run=True)).error
    assert "either dry_run or force" in str(error)
    assert (rehearsals, host.machine.state.standby.phase) == ([True], Phase.FOLLOWING)


def test_of_two_standbys_that_take_over_at_once_one_is_refused() -> None:
    """Their commands may share an entry, and with it the number of the handing over."""
    host = Host()
    other = encode_standby(StandbyCommand(StandbyOp.HAND_OVER, other="http://b", source_id=3))

    def propose(command: bytes, waiter: ResultWaiter) -> None:
        results = host.machine.apply(Index(11), host.term, (command, other), True)
        waiter.applied(results[0])

    host.propose = propose  # type: ignore[method-assign]
    error = host.call("HandOver", sm.HandOverRequest("http://a", 2)).error
    assert error is not None
    assert "another standby is taking over" in error.message


@pytest.mark.parametrize("expires", ["before", "meanwhile"])
def test_a_primary_hands_over_no_half_of_an_expired_lease(expires: str) -> None:
    host, request = Host(), sm.HandOverRequest("http://a", 2)
    host.apply(encode_grant(7, 60))
    for number in range(limits.KEYS_PER_REVISION + 1):
        host.must("Put", PutRequest(b"%d" % number, lease=7), PutResponse)
    expiry = encode_lease_expire(host.term, [7])

    def propose_behind_expiry(command: bytes, waiter: ResultWaiter) -> None:
        del host.propose
        host.apply(expiry)
        host.propose(command, waiter)

    if expires == "before":
        host.apply(expiry)
    else:
        host.propose = propose_behind_expiry  # type: ignore[method-assign]
    assert "expired lease" in str(host.call("HandOver", request).error)
    assert host.machine.state.standby.phase == Phase.PRIMARY
    host.apply(expiry)
    assert host.call("HandOver", request).error is None


def test_a_new_cluster_that_is_to_follow_takes_no_writes() -> None:
    """They would keep it from following, and only some clients would ever see them."""
    host = Host("--follow=http://p:2379")
    part = following(host, Clock())
    assert part.role.is_beginning
    assert "write to its primary, http://p:2379" in str(find_write_refusal(part.state))
    host.apply(encode_standby(StandbyCommand(StandbyOp.BEGIN)))
    assert not part.role.is_beginning
    number = host.machine.state.standby.number
    host.apply(encode_standby(StandbyCommand(StandbyOp.COMPLETE, number, revision=1)))
    host.apply(encode_standby(StandbyCommand(StandbyOp.PROMOTE, is_forced=True)))
    assert not part.role.is_beginning
    assert find_write_refusal(part.state) is None
    assert not following(Host(), Clock()).role.is_beginning


def test_an_empty_cluster_that_retired_takes_writes_after_a_promotion() -> None:
    host = Host("--follow=http://p:2379")
    part = following(host, Clock())
    for op in (StandbyOp.RETIRE, StandbyOp.PROMOTE):
        host.apply(encode_standby(StandbyCommand(op, is_forced=True)))
    assert find_write_refusal(part.state) is None


def test_a_new_cluster_that_is_to_follow_does_not_say_that_there_are_no_keys() -> None:
    host = Host("--follow=http://p:2379")
    host.level = FIRST_LEVEL  # another member has not started yet
    host.part = part = following(host, Clock())
    for name, request in (
        ("Range", RangeRequest(b"k")),
        ("Range", RangeRequest(b"k", serializable=True)),
        ("DeleteRange", DeleteRangeRequest(b"k")),
        ("LeaseRevoke", LeaseRevokeRequest(1)),
        ("LeaseTimeToLive", LeaseTimeToLiveRequest(1)),
        ("LeaseLeases", LeaseLeasesRequest()),
    ):
        part.tick()
        error = host.call(name, request).error
        assert error is not None, name
        assert "standby" in error.message
    report = part.report()
    assert report is not None
    assert "once all members" in report.error
    host.apply(
        bytes((CommandKind.PUT,)) + encode(PutRequest(b"k"))
    )  # from a member that does not know
    part.tick()
    assert host.must("Range", RangeRequest(b"k"), RangeResponse).count == 1


def test_a_member_that_awaits_a_copy_applies_an_entry_as_the_others_do() -> None:
    """Only it knows of that, and only since its last tick."""
    role = bytes((CommandKind.AUTH, AuthOp.ROLE_ADD)) + encode(AuthRoleAddRequest("r"))
    entry = (encode_standby(StandbyCommand(StandbyOp.BEGIN)), role)
    one, other = Host().machine, Host().machine
    one.local.store_host.refusal = COPY_INCOMPLETE
    for machine in (one, other):
        machine.apply(Index(11), Term(2), entry, False)
    assert (one.chain, one.state.auth.roles) == (other.chain, other.state.auth.roles)


def test_a_standby_says_that_its_leader_does_not_follow() -> None:
    """It was started without the flag, or another member that has it led before."""
    host = Host()
    part = following(host, Clock())
    host.apply(encode_standby(StandbyCommand(StandbyOp.BEGIN)))
    number = host.machine.state.standby.number
    host.apply(encode_standby(StandbyCommand(StandbyOp.COMPLETE, number, revision=1)))
    part.tick()
    report = part.report()
    assert report is not None
    assert "was started without --follow" in report.error
    refusals: list[Any] = []
    part.switch_over(refusals.append, is_rehearsal=False)
    assert "was started without --follow" in refusals[0].message
    host.leader_id = MemberId(host.member_id + 1)
    part.tick()
    assert part.report() is None, "the next leader tells"


def test_what_was_begun_in_a_former_term_ends_at_the_next_tick() -> None:
    """The member lost the lead and has it again: a copy would be fetched to its end, and refused."""
    host = Host("--follow=http://127.0.0.1:1")
    loop = cast(Any, host).loop = asyncio.new_event_loop()
    loop.close()  # so the threads ask nobody
    part = following(host, Clock())
    started = []
    for term in (3, 3, 5):
        host.term = Term(term)
        part.tick()
        started.append(part.replication)
    are_over = [one.stopped.is_set() for one in dict.fromkeys(started)]
    part.stop()
    assert are_over == [True, False]


def test_an_old_primary_that_awaits_its_copy_recommends_no_force() -> None:
    refusals: list[Any] = []
    for host in (Host(), Host("--follow=http://p:2379")):
        host.apply(encode_standby(StandbyCommand(StandbyOp.RETIRE, is_forced=True)))
        following(host, Clock()).switch_over(refusals.append, is_rehearsal=False)
    assert ["force" in refusal.message for refusal in refusals] == [True, False]


@pytest.mark.parametrize("version", [2, 3])
def test_a_cluster_with_data_says_why_it_does_not_follow(version: int) -> None:
    host = Host("--follow=http://p:2379")
    if version == 2:
        host.machine.state.tree.set("/k", "v", 0, 0, is_dir=False)
    else:
        host.must("Put", PutRequest(b"k"), PutResponse)
    part = following(host, Clock())
    assert find_write_refusal(part.state) is None
    part.tick()
    report = part.report()
    assert report is not None
    assert "holds data of its own" in report.error


@pytest.mark.parametrize(
    ("flags", "problem"),
    [
        (["--follow=10.0.0.1:2379"], "write http://HOST:PORT"),
        (["--follow=http://a:1", "--follow-cert-file=c"], "must be given together"),
        (["--follow=http://a:1", "--follow-user=root"], "must be given together"),
    ],
)
def test_flags_that_do_not_fit_are_refused(flags: list[str], problem: str) -> None:
    with pytest.raises(ConfigError, match=problem):
        check(read(flags, {}))


def test_a_full_standby_names_its_primary_to_who_writes() -> None:
    host = Host()
    host.apply(encode_standby(StandbyCommand(StandbyOp.BEGIN, other="http://p")))
    host.is_full = True
    error = host.call("Put", PutRequest(b"a", b"1")).error
    assert error is not None
    assert "write to its primary, http://p" in error.message


def test_the_command_line_says_how_far_a_standby_is() -> None:
    header = sm.ResponseHeader(revision=40)
    answer = sm.StandbyStatusResponse(header, "following", "http://p", 0, True, 42, 1500)
    assert _describe(answer) == [
        "standby of http://p",
        "revision: 40",
        "behind the primary: 2 revisions, 1.5 s",
    ]
    answer.error = "the primary has retired"
    assert _describe(answer)[2:] == [
        "behind the primary: at least 2 revisions, 1.5 s",
        "problem: the primary has retired",
    ]
    answer.source_revision = 0
    assert _describe(answer)[2] == "behind the primary: not known yet"


def read_status(host: Host) -> str:
    answer = host.must("StandbyStatus", sm.StandbyStatusRequest(), sm.StandbyStatusResponse)
    return "\n".join(_describe(answer))


@pytest.mark.parametrize("phase", [Phase.PRIMARY, Phase.FOLLOWING])
@pytest.mark.parametrize("alarm", [AlarmType.NOSPACE, AlarmType.CORRUPT])
def test_the_status_names_an_alarm(phase: Phase, alarm: AlarmType) -> None:
    host = Host()
    host.machine.state.standby.phase = phase
    assert "problem" not in read_status(host)
    host.must("Alarm", AlarmRequest(AlarmAction.ACTIVATE, 7, alarm), AlarmResponse)
    assert f"alarm {alarm.name}" in read_status(host)
    assert "takes writes" not in read_status(host)


@pytest.mark.parametrize(
    ("phase", "advice"), [(Phase.PRIMARY, "leave the alarm on"), (Phase.FOLLOWING, "alarm disarm")]
)
def test_the_alarm_of_a_promotion_is_no_damage(phase: Phase, advice: str) -> None:
    host = Host()
    host.machine.state.standby.phase = phase
    stop = AlarmRequest(AlarmAction.ACTIVATE, sm.STOP_MARK << 48, AlarmType.CORRUPT)
    host.must("Alarm", stop, AlarmResponse)
    assert advice in read_status(host)
    assert "damaged" not in read_status(host)


def test_no_lease_expires_during_the_alarm_of_a_promotion() -> None:
    host = Host()
    host.machine.state.lessor.grant(7, 2)
    stop = AlarmRequest(AlarmAction.ACTIVATE, sm.STOP_MARK << 48, AlarmType.CORRUPT)
    host.must("Alarm", stop, AlarmResponse)
    assert not any(map(host.clock.tick, range(0, 10_000, 100)))
    stop.action = AlarmAction.DEACTIVATE
    host.must("Alarm", stop, AlarmResponse)
    assert host.clock.tick(10_000)


def test_the_status_names_the_full_disk_of_a_primary() -> None:
    host = Host()
    host.is_disk_full = True
    assert f"writes are refused, as the disk of {host.name} is full" in read_status(host)


def test_the_status_names_a_promotion_that_is_under_way() -> None:
    host = Host()
    host.machine.state.standby.phase = Phase.FOLLOWING
    part = following(host, Clock())
    cast(Any, host).report = part.report
    part.replication.send(State.failed, "it reads the primary")
    assert "under way" not in read_status(host)
    part.replication.send(State.promotion_reached, Stage.PREPARING)
    assert "a promotion is under way" in read_status(host)
