"""Locks and elections: who waits for whom, who gives up, whose lease ends."""

from __future__ import annotations

import pytest

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.hot import HeaderEncoder
from etcdwire.protobuf import decode, encode
from raftkv.api.access import Caller
from raftkv.api.v3.lock import PROMPT_MS, ObserveStream
from raftkv.api.waiters import ResultWaiter
from raftkv.replica.codecs.commands import encode_grant
from raftkv.replica.effects import Rejected, Rejection
from raftkv.replica.state.machine import Machine
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.store.index import NEWEST, Origin, Page, bounds_of
from raftkv.store.interfaces import NoRows
from raftkv.store.memory_index import MemoryIndex
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.v2.tree import TreeV2
from tests.kit.one_member import Answer, OneMember, Stream


def with_leases(count: int) -> OneMember:
    member = OneMember()
    for lease_id in range(1, count + 1):
        member.must("LeaseGrant", m.LeaseGrantRequest(100, lease_id), m.LeaseGrantResponse)
    return member


def lock(member: OneMember, lease: int, name: bytes = b"l") -> Answer:
    return member.call("Lock", ml.LockRequest(name, lease))


def holds(answer: Answer, lease: int) -> bool:
    if answer.body is None:
        return False
    return decode(ml.LockResponse, answer.body).key == b"l/%x" % lease


def test_lock_is_granted_in_arrival_order() -> None:
    member = with_leases(4)
    answers = {lease: lock(member, lease) for lease in (1, 2, 3, 4)}
    assert [holds(answers[lease], lease) for lease in answers] == [True, False, False, False]
    for lease in (1, 2, 3):
        member.must("Unlock", ml.UnlockRequest(b"l/%x" % lease), ml.UnlockResponse)
        member.deliver()
        assert [holds(answers[i], i) for i in answers] == [i <= lease + 1 for i in answers]


def test_ended_lease_passes_the_lock_on() -> None:
    member = with_leases(2)
    lock(member, 1)
    waiting = lock(member, 2)
    member.must("LeaseRevoke", m.LeaseRevokeRequest(1), m.LeaseRevokeResponse)
    member.deliver()
    assert holds(waiting, 2)


def test_waiter_with_an_ended_lease_gets_an_error() -> None:
    member = with_leases(2)
    lock(member, 1)
    waiting = lock(member, 2)
    member.must("LeaseRevoke", m.LeaseRevokeRequest(2), m.LeaseRevokeResponse)
    member.deliver()
    assert waiting.error is not None
    assert waiting.error.message == "mutex: session is expired"
    member.must("Unlock", ml.UnlockRequest(b"l/1"), ml.UnlockResponse)
    member.deliver()
    assert waiting.body is None


def test_cancelled_waiter_leaves_the_queue() -> None:
    member = with_leases(3)
    lock(member, 1)
    gone, next_one = lock(member, 2), lock(member, 3)
    assert gone.closed is not None
    gone.closed()
    member.deliver()
    assert member.machine.state.kv.latest(b"l/2") is None
    assert next_one.body is None
    member.must("Unlock", ml.UnlockRequest(b"l/1"), ml.UnlockResponse)
    member.deliver()
    assert holds(next_one, 3)
    assert not member.machine.local.hub.watchers_count


@pytest.mark.parametrize("trouble", ["none", "out of touch", "slow"])
def test_first_key_is_deleted_only_right_after_a_cancellation(trouble: str) -> None:
    """Else the caller may hold the lock by now, through another member."""
    member = with_leases(2)
    lock(member, 1)
    gone = lock(member, 2)

    def unlock() -> None:
        member.must("Unlock", ml.UnlockRequest(b"l/1"), ml.UnlockResponse)
        member.now_ms += 2 * PROMPT_MS * (trouble == "slow")

    member.before_apply = unlock
    member.was_recently_leaderless = trouble == "out of touch"
    assert gone.closed is not None
    gone.closed()
    member.deliver()
    assert (member.machine.state.kv.latest(b"l/2") is None) == (trouble == "none")
    assert not member.machine.local.hub.watchers_count


def test_partitioned_member_keeps_the_first_key(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    member = with_leases(2)
    lock(member, 1)
    waiting = lock(member, 2)
    member.must("Unlock", ml.UnlockRequest(b"l/1"), ml.UnlockResponse)
    member.was_recently_leaderless = True
    with monkeypatch.context() as patch:
        patch.setattr(member, "read", lambda one: one.rejected(Rejected([], Rejection.NO_LEADER)))
        member.deliver()
    assert waiting.error is not None
    assert member.machine.state.kv.latest(b"l/2") is not None


@pytest.mark.parametrize("method", ["Lock", "Campaign"])
@pytest.mark.parametrize("steps_before", [0, 1, 2])
@pytest.mark.parametrize("is_compacted", [False, True])
def test_late_cancellation_does_not_release_a_retried_lock(
    method: str, steps_before: int, monkeypatch: pytest.MonkeyPatch, *, is_compacted: bool
) -> None:
    """The deletion comes after so many commands of the second call, or after its answer."""
    member = with_leases(3)
    request = ml.LockRequest(b"l", 2) if method == "Lock" else ml.CampaignRequest(b"l", 2, b"v")
    lock(member, 1)
    gone, third = member.call(method, request), lock(member, 3)
    member.must("Unlock", ml.UnlockRequest(b"l/1"), ml.UnlockResponse)
    if is_compacted:
        member.must(
            "Compact", m.CompactionRequest(member.machine.state.kv.revision), m.CompactionResponse
        )
    commands: list[tuple[bytes, ResultWaiter]] = []
    monkeypatch.setattr(member, "propose", lambda *one: commands.append(one))
    assert gone.closed is not None
    gone.closed()
    deletion, _ = commands.pop()
    again = member.call(method, request)
    for step in range(5):
        if step == steps_before:
            member.apply(deletion)
        if commands:
            command, waiter = commands.pop(0)
            waiter.applied(member.apply(command))
    member.deliver()
    assert again.error is None
    assert (again.body is not None) != holds(third, 3)
    assert member.machine.state.kv.latest(b"l/2") is not None


def test_a_lock_is_answered_with_a_revision_at_which_it_was_held(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Clients fence with it. A member that lags applies the release before it answers."""
    member = with_leases(2)
    lock(member, 1)
    commands: list[tuple[bytes, ResultWaiter]] = []
    with monkeypatch.context() as lagging:
        lagging.setattr(member, "propose", lambda *one: commands.append(one))
        waiting = lock(member, 2)
    command, waiter = commands.pop()
    entered = member.apply(command)
    released = member.must("Unlock", ml.UnlockRequest(b"l/1"), ml.UnlockResponse)
    waiter.applied(entered)
    assert holds(waiting, 2)
    assert decode(ml.LockResponse, waiting.body or b"").header == released.header


@pytest.mark.parametrize("method", ["Unlock", "Proclaim", "Resign"])
def test_a_change_is_answered_with_its_own_revision(
    method: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A watch from the next one on then misses nothing."""
    member = with_leases(1)
    leader = member.must("Campaign", ml.CampaignRequest(b"l", 1, b"a"), ml.CampaignResponse).leader
    request = {
        "Unlock": ml.UnlockRequest(b"l/1"),
        "Proclaim": ml.ProclaimRequest(leader, b"b"),
        "Resign": ml.ResignRequest(leader),
    }[method]
    commands: list[tuple[bytes, ResultWaiter]] = []
    with monkeypatch.context() as lagging:
        lagging.setattr(member, "propose", lambda *one: commands.append(one))
        answer = member.call(method, request)
    command, waiter = commands.pop()
    result, changed_at = member.apply(command), member.machine.state.kv.revision
    member.must("Put", m.PutRequest(b"other"), m.PutResponse)
    waiter.applied(result)
    assert answer.body == HeaderEncoder(1, 2).encode(changed_at, member.term)


def test_a_lock_that_was_won_at_once_is_taken_again_without_a_write() -> None:
    member = with_leases(1)
    lock(member, 1)
    revision = member.machine.state.kv.revision
    assert holds(lock(member, 1), 1)
    assert member.machine.state.kv.revision == revision


def test_lock_without_a_lease_gets_one_for_a_minute() -> None:
    member = OneMember()
    answer = lock(member, 0)
    assert answer.body is not None
    (lease,) = member.machine.state.lessor.leases.values()
    assert lease.granted_s == 60
    assert decode(ml.LockResponse, answer.body).key == b"l/%x" % lease.lease_id


def test_a_lock_that_is_taken_again_keeps_what_its_holder_wrote() -> None:
    member = with_leases(1)
    assert holds(lock(member, 1), 1)
    member.must("Put", m.PutRequest(b"l/1", b"host 7", 1), m.PutResponse)
    assert holds(lock(member, 1), 1)
    row = member.machine.state.kv.latest(b"l/1")
    assert row is not None
    assert decode(m.KeyValue, row).value == b"host 7"


def test_a_candidate_that_resigned_meanwhile_does_not_come_back() -> None:
    member = with_leases(1)
    first = member.must("Campaign", ml.CampaignRequest(b"e", 1, b"a"), ml.CampaignResponse)

    def resign() -> None:
        member.must("Resign", ml.ResignRequest(first.leader), ml.ResignResponse)

    def resign_before_the_next() -> None:
        member.before_apply = resign

    member.before_apply = resign_before_the_next  # once its key was found
    again = member.call("Campaign", ml.CampaignRequest(b"e", 1, b"b"))
    assert again.error is not None
    assert again.error.message == "mutex: session is expired"
    assert member.machine.state.kv.latest(b"e/1") is None, "others would wait for it"


def test_observers_see_values_that_are_proclaimed_at_once() -> None:
    member = with_leases(1)
    stream = Stream()
    observation = ObserveStream(member.api.lock, stream, Caller())  # type: ignore[arg-type]
    observation.receive(encode(ml.LeaderRequest(b"e")))
    leader = member.must("Campaign", ml.CampaignRequest(b"e", 1, b"a"), ml.CampaignResponse).leader
    member.deliver()
    for value in (b"b", b"c", b"d"):
        member.must("Proclaim", ml.ProclaimRequest(leader, value), ml.ProclaimResponse)
    member.deliver()
    seen = [decode(ml.LeaderResponse, body).kv for body in stream.sent]
    assert [kv.value for kv in seen if kv is not None] == [b"a", b"b", b"c", b"d"]


def test_observers_see_every_leader_and_value() -> None:
    member = with_leases(2)
    stream = Stream()
    observation = ObserveStream(member.api.lock, stream, Caller())  # type: ignore[arg-type]
    observation.receive(encode(ml.LeaderRequest(b"e")))
    first = member.must("Campaign", ml.CampaignRequest(b"e", 1, b"a"), ml.CampaignResponse)
    member.deliver()
    second = member.call("Campaign", ml.CampaignRequest(b"e", 2, b"b"))
    member.must("Proclaim", ml.ProclaimRequest(first.leader, b"c"), ml.ProclaimResponse)
    member.deliver()
    member.must("Resign", ml.ResignRequest(first.leader), ml.ResignResponse)
    member.deliver()
    assert second.body is not None
    seen = [decode(ml.LeaderResponse, body).kv for body in stream.sent]
    assert [kv.value for kv in seen if kv is not None] == [b"a", b"c", b"b"]
    observation.close()
    assert not member.machine.local.hub.watchers_count


class CountingIndex(MemoryIndex):
    """Counts the keys that are looked through."""

    looked_count = 0

    def origins(self, key: bytes, range_end: bytes) -> list[Origin]:
        self.looked_count += self.count_at_most(*bounds_of(key, range_end))
        return super().origins(key, range_end)

    def page(self, key: bytes, range_end: bytes, revision: int, keys_max: int) -> Page:
        self.looked_count += min(keys_max, self.count_at_most(*bounds_of(key, range_end)))
        return super().page(key, range_end, revision, keys_max)

    def find(self, key: bytes, until: int = NEWEST) -> int:
        self.looked_count += 1
        return super().find(key, until)


class Batching(OneMember):
    """Applies all that was proposed before it answers any, as one step of a member does."""

    def __init__(self) -> None:
        super().__init__()
        self.store = KeyValueStore(NoRows())
        self.store.index = CountingIndex(self.store.rows)
        self.machine = Machine(ReplicatedState(self.store, TreeV2()))
        self.proposed: list[tuple[bytes, ResultWaiter]] = []

    def propose(self, command: bytes, waiter: ResultWaiter) -> None:
        self.proposed.append((command, waiter))

    def count_looked(self) -> int:
        """Come to rest; how many keys were looked through since the last time."""
        while self.proposed:
            batch, self.proposed = self.proposed, []
            for waiter, result in [(waiter, self.apply(command)) for command, waiter in batch]:
                waiter.applied(result)
            self.deliver()
        count, self.store.index.looked_count = self.store.index.looked_count, 0
        return count


def test_waiters_share_one_scan_of_the_queue() -> None:
    """Else its cost grows with the square: two thousand held a member up until another one led."""
    member, count = Batching(), 128
    for lease in range(1, count + 1):
        member.apply(encode_grant(lease, 100))
    calls = [
        member.call("Campaign", ml.CampaignRequest(b"e%d" % (lease % 2), lease, b"v"))
        for lease in range(1, count + 1)
    ]
    assert member.count_looked() <= 2 * count
    streams = [Stream() for _ in calls]
    for number, stream in enumerate(streams):
        observation = ObserveStream(member.api.lock, stream, Caller())  # type: ignore[arg-type]
        observation.receive(encode(ml.LeaderRequest(b"e%d" % (number % 2))))
    member.call("LeaseRevoke", m.LeaseRevokeRequest(1))
    assert member.count_looked() <= 2 * count
    assert [len(stream.sent) for stream in streams] == [1, 2] * (count // 2)
    for call in calls[3:]:
        assert call.closed is not None
        call.closed()
    assert member.count_looked() <= 10 * count
    assert member.store.index.live_count == 2
