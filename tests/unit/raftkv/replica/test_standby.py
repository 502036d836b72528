"""The replicated part of following another cluster: phases, rows with their revisions, refusals."""

from __future__ import annotations

import random

import pytest

from etcdwire import messages as m
from etcdwire.changes.rows import Row, encode_rows
from etcdwire.errors import ApiError, RequestError
from etcdwire.protobuf import encode
from raftkv.auth.v2_state import V2AuthError, V2AuthOp
from raftkv.replica.codecs.commands import (
    CommandKind,
    CommandV2,
    MethodV2,
    encode_as_user,
    encode_compact,
    encode_grant,
    encode_revoke,
    encode_v2,
    encode_v2_auth,
)
from raftkv.replica.state.machine import Machine
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import (
    COPY_INCOMPLETE,
    HOLDS_DATA,
    VOID,
    FollowedLease,
    Phase,
    StandbyCommand,
    StandbyOp,
    encode_standby,
    find_promotion_refusal,
)
from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.upkeep.hashes import KeyValueHash
from raftkv.store.v2.errors import V2Error
from raftkv.store.v2.tree import TreeV2
from raftkv.values import Index, Term


class Member:
    """A cluster of one: applies what it is given."""

    def __init__(self) -> None:
        self.machine = Machine(ReplicatedState(KeyValueStore(NoRows()), TreeV2()))
        self.index = 0

    def apply(self, command: bytes) -> object:
        self.index += 1
        return self.machine.apply(Index(self.index), Term(1), [command], True)[0]

    def do(self, op: StandbyOp, **fields: object) -> object:
        return self.apply(encode_standby(StandbyCommand(op, **fields)))  # type: ignore[arg-type]

    def put(self, key: bytes, value: bytes = b"", lease: int = 0) -> object:
        return self.apply(put(key, value, lease))

    def rows(self, after: int) -> list[Row]:
        return list(self.machine.state.kv.history(after + 1))

    def hash(self, revision: int = 0) -> int:
        work = KeyValueHash(self.machine.state.kv, revision)
        while not work.step():
            pass
        return work.value


def put(key: bytes, value: bytes = b"", lease: int = 0) -> bytes:
    return bytes((CommandKind.PUT,)) + encode(m.PutRequest(key, value, lease))


def delete(key: bytes) -> bytes:
    return bytes((CommandKind.DELETE_RANGE,)) + encode(m.DeleteRangeRequest(key))


def following(primary: Member, standby: Member | None = None) -> Member:
    """A standby that has a copy; a new one, unless it is given."""
    standby = standby or Member()
    standby.do(StandbyOp.BEGIN, other="http://p:2379", source_id=7)
    number = standby.machine.state.standby.number
    rows = primary.rows(0)
    standby.do(StandbyOp.ROWS, number=number, rows=encode_rows(rows))
    revision = primary.machine.state.kv.revision
    standby.do(StandbyOp.COMPLETE, number=number, after=len(rows), revision=revision, source_id=7)
    assert standby.machine.state.standby.phase == Phase.FOLLOWING
    return standby


def repeat(standby: Member, primary: Member, after: int) -> object:
    rows = encode_rows(primary.rows(after))
    number = standby.machine.state.standby.number
    return standby.do(StandbyOp.ROWS, number=number, after=after, rows=rows)


def test_rows_bring_revisions_versions_and_leases() -> None:
    primary = Member()
    primary.apply(encode_grant(5, 300))
    for value in (b"1", b"2", b"3"):
        primary.put(b"a", value)
    standby = following(primary)
    before = primary.machine.state.kv.revision
    primary.put(b"b", b"x", lease=5)
    primary.apply(delete(b"a"))
    primary.put(b"a", b"again")
    repeat(standby, primary, before)
    assert standby.hash() == primary.hash()
    for key in (b"a", b"b"):
        assert standby.machine.state.kv.index.revisions(
            key
        ) == primary.machine.state.kv.index.revisions(key)
    assert standby.machine.state.kv.index.live_count == 2
    assert list(standby.machine.state.lessor.leases[5].keys) == [b"b"]


def test_rows_that_come_twice_are_passed_over_and_a_gap_is_refused() -> None:
    primary = Member()
    primary.put(b"a")
    standby = following(primary)
    start = primary.machine.state.kv.revision
    primary.put(b"b")
    primary.put(b"c")
    assert repeat(standby, primary, start + 1) == VOID
    repeat(standby, primary, start)
    expected = standby.hash()
    assert isinstance(repeat(standby, primary, start), tuple)
    assert isinstance(repeat(standby, primary, start + 1), tuple)
    assert standby.hash() == expected == primary.hash()


def test_what_the_leader_before_had_under_way_is_void() -> None:
    primary = Member()
    primary.put(b"a")
    standby = following(primary)
    old = standby.machine.state.standby.number
    standby.do(StandbyOp.BEGIN, other="http://p:2379")
    rows = encode_rows(primary.rows(0))
    assert standby.do(StandbyOp.ROWS, number=old, rows=rows) == VOID
    number = standby.machine.state.standby.number
    assert isinstance(standby.do(StandbyOp.ROWS, number=number, rows=rows), tuple)
    assert standby.do(StandbyOp.ROWS, number=number, rows=rows) == VOID, "the same piece twice"
    assert standby.do(StandbyOp.COMPLETE, number=number, after=9) == VOID, "a piece is missing"


def test_an_incomplete_copy_shows_nothing() -> None:
    standby = following(Member())
    standby.do(StandbyOp.BEGIN)
    kv = standby.machine.state.kv
    with pytest.raises(RequestError, match="being filled"):
        kv.check_revision(0)
    with pytest.raises(RequestError, match="being filled"):
        kv.begin()
    assert standby.apply(bytes((CommandKind.SCRUB,))) == COPY_INCOMPLETE


@pytest.mark.parametrize(
    "command",
    [
        put(b"a"),
        delete(b"a"),
        encode_compact(1),
        encode_compact(1, CommandKind.MEMBER_COMPACT),
        encode_grant(1, 10),
        encode_revoke(1),
        encode_as_user("root", 1, put(b"a")),
        bytes((CommandKind.AUTH, 1)),
    ],
)
def test_a_standby_names_its_primary_to_who_writes(command: bytes) -> None:
    result = following(Member()).apply(command)
    assert isinstance(result, ApiError)
    assert result.message.endswith("write to its primary, http://p:2379")


def test_a_standby_refuses_writes_of_v2_in_its_own_form() -> None:
    standby = following(Member())
    event = standby.apply(encode_v2(CommandV2(MethodV2.SET, "/a", "1")))
    assert isinstance(event, V2Error)
    assert isinstance(standby.apply(encode_v2_auth(V2AuthOp.ENABLE, b"{}")), V2AuthError)


def test_leases_stand_still_until_the_promotion() -> None:
    standby = following(Member())
    number = standby.machine.state.standby.number
    standby.do(StandbyOp.ROWS, number=number, leases=[FollowedLease(3, 30), FollowedLease(4, 40)])
    standby.do(StandbyOp.ROWS, number=number, leases=[FollowedLease(3, 50)], ended=[4])
    lessor = standby.machine.state.lessor
    assert {i: lease.remaining_s for i, lease in lessor.leases.items()} == {3: 50}
    assert lessor.is_frozen
    standby.do(StandbyOp.PROMOTE, number=number)
    assert not lessor.is_frozen


def test_a_promotion_needs_what_the_primary_had() -> None:
    primary = Member()
    primary.put(b"a")
    standby = following(primary)
    number, revision = standby.machine.state.standby.number, primary.machine.state.kv.revision
    assert standby.do(StandbyOp.PROMOTE, number=number, after=revision + 1) == VOID
    assert isinstance(standby.do(StandbyOp.PROMOTE, number=number, after=revision), tuple)
    assert standby.machine.state.standby.promoted_at == revision
    assert isinstance(standby.put(b"b"), tuple)
    assert standby.do(StandbyOp.BEGIN) == HOLDS_DATA, "a flag that still stands changes nothing"


def test_a_promotion_by_force_takes_what_there_is() -> None:
    primary = Member()
    primary.put(b"a")
    standby = following(primary)
    assert isinstance(standby.do(StandbyOp.PROMOTE, is_forced=True), tuple)
    assert standby.machine.state.standby.promoted_at == primary.machine.state.kv.revision
    assert "took over already, at revision 2" in str(standby.do(StandbyOp.PROMOTE, is_forced=True))


def test_who_cannot_take_over_says_what_it_is() -> None:
    primary = Member()
    primary.put(b"a")
    standby = following(primary)

    def refusal(member: Member) -> str:
        return str(find_promotion_refusal(member.machine.state.standby))

    assert find_promotion_refusal(standby.machine.state.standby) is None
    assert "is no standby: it takes writes" in refusal(primary)
    standby.do(StandbyOp.PROMOTE, is_forced=True)
    assert "took over already, at revision 2" in refusal(standby)
    standby.do(StandbyOp.RETIRE, is_forced=True)
    assert "retired for another cluster: only a promotion by force" in refusal(standby)
    standby.do(StandbyOp.BEGIN, other="http://p:2379")
    assert "being filled" in refusal(standby)


def test_what_a_cluster_does_not_do_names_its_part() -> None:
    member = Member()
    member.do(StandbyOp.BEGIN, other="http://p:2379")
    for op in (StandbyOp.PROMOTE, StandbyOp.RETIRE, StandbyOp.HAND_OVER):
        refusal = str(member.do(op, is_forced=True))
        assert "is standby of http://p:2379, being filled" in refusal
        assert "move their data directories away, and start them without --follow" in refusal
    primary = Member()
    primary.do(StandbyOp.HAND_OVER, other="http://s:2379", source_id=8)
    assert "is handing over to http://s:2379" in str(primary.do(StandbyOp.BEGIN))
    primary.do(StandbyOp.RETIRE, number=primary.machine.state.standby.number)
    for op in (StandbyOp.RETIRE, StandbyOp.HAND_OVER):
        assert "is retired for http://s:2379" in str(primary.do(op, is_forced=True))


def test_a_primary_hands_over_or_goes_on() -> None:
    primary = Member()
    primary.put(b"a")
    primary.do(StandbyOp.HAND_OVER, other="http://s:2379", source_id=8)
    refusal = primary.put(b"a")
    assert isinstance(refusal, ApiError)
    assert "handing over to http://s:2379, try again" in refusal.message
    first = primary.machine.state.standby.number
    assert isinstance(primary.do(StandbyOp.GO_ON, number=first), tuple)
    assert isinstance(primary.put(b"a"), tuple)
    assert primary.do(StandbyOp.RETIRE, number=first) == VOID, "it went on meanwhile"
    primary.do(StandbyOp.HAND_OVER, other="http://s:2379", source_id=8)
    number = primary.machine.state.standby.number
    assert primary.do(StandbyOp.GO_ON, number=first) == VOID
    assert isinstance(primary.do(StandbyOp.RETIRE, number=number), tuple)
    refusal = primary.put(b"a")
    assert isinstance(refusal, ApiError)
    assert "http://s:2379 took over" in refusal.message
    assert isinstance(primary.do(StandbyOp.BEGIN, other="http://s:2379"), tuple), "it may follow"


def test_a_cluster_with_data_of_its_own_is_not_overwritten() -> None:
    member = Member()
    member.put(b"a")
    assert member.do(StandbyOp.BEGIN) == HOLDS_DATA
    member.do(StandbyOp.RETIRE, is_forced=True)
    assert isinstance(member.do(StandbyOp.BEGIN), tuple)
    assert member.machine.state.kv.revision == 1


def test_watches_end_on_a_member_that_got_the_other_history_as_a_snapshot() -> None:
    """It never applied the entries that end them on the others."""
    for steps, is_over in (
        ([], False),
        ([StandbyOp.HAND_OVER], False),
        ([StandbyOp.RETIRE], True),
        ([StandbyOp.RETIRE, StandbyOp.BEGIN], True),
        ([StandbyOp.RETIRE, StandbyOp.BEGIN, StandbyOp.COMPLETE], True),
        ([StandbyOp.RETIRE, StandbyOp.BEGIN, StandbyOp.COMPLETE, StandbyOp.PROMOTE], True),
    ):
        lagging, other = Member(), Member()
        for member in (lagging, other):
            member.put(b"a")
        for op in steps:
            number = other.machine.state.standby.number
            is_forced = op in (StandbyOp.RETIRE, StandbyOp.PROMOTE)
            result = other.do(op, number=number, is_forced=is_forced, revision=5)
            assert isinstance(result, tuple), (op, result)
        lagging.machine.replace(other.machine)
        assert lagging.machine.local.must_end_watches == is_over, steps


def test_watches_end_on_a_member_that_missed_a_second_promotion_at_the_same_revision() -> None:
    """Two rehearsals beside an idle primary."""
    primary = Member()
    primary.put(b"a")
    lagging, other = following(primary), following(primary)
    for member in (lagging, other):
        member.do(StandbyOp.PROMOTE, is_forced=True)
        member.put(b"given up")
    other.do(StandbyOp.RETIRE, is_forced=True)
    following(primary, other).do(StandbyOp.PROMOTE, is_forced=True)
    assert other.machine.state.standby.promoted_at == lagging.machine.state.standby.promoted_at
    lagging.machine.local.must_end_watches = False
    lagging.machine.replace(other.machine)
    assert lagging.machine.local.must_end_watches


@pytest.mark.parametrize("seed", range(20))
def test_a_scrub_reads_the_rows_that_it_was_asked_of_or_none(seed: int) -> None:
    """A member that catches up begins it many entries later; for other rows it would be stopped."""
    chance, primary = random.Random(seed), Member()
    standby = following(primary)
    expected: dict[int, int] = {}
    for _ in range(30):
        step = chance.choice(("write", "write", "scrub", "copy", "snapshot"))
        if step == "scrub":
            standby.apply(bytes((CommandKind.SCRUB,)))
            assert standby.machine.local.scrub[0] == standby.index
            expected[standby.index] = standby.hash()
        elif step == "write":
            primary.put(b"a", chance.randbytes(4))
            repeat(standby, primary, standby.machine.state.kv.revision)
        else:  # the primary was restored, and has gone on from there
            primary = Member()
            for _ in range(chance.randrange(8)):
                primary.put(b"a", chance.randbytes(4))
            if step == "copy":
                following(primary, standby)
            else:
                standby.machine.replace(following(primary).machine)
        index, revision = standby.machine.local.scrub
        assert not index or standby.hash(revision) == expected[index]


def test_watches_go_on_through_a_snapshot_of_the_same_history() -> None:
    primary = Member()
    lagging, other = following(primary), following(primary)
    primary.put(b"a")
    repeat(other, primary, 1)
    other.do(StandbyOp.PROMOTE, is_forced=True)
    lagging.machine.local.must_end_watches = False
    lagging.machine.replace(other.machine)
    assert not lagging.machine.local.must_end_watches
