"""Which calls answer only after the leader has confirmed that this member's state is current.

A member that was frozen and wakes up still believes what it last knew: without that confirmation
its answers are stale.
"""

from __future__ import annotations

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire import messages_lock as ml
from etcdwire.errors import AUTH_OLD_REVISION, TIMEOUT
from etcdwire.protobuf import Message, decode, encode
from raftkv.api.access import Caller, Level
from raftkv.api.v3.lock import ObserveStream
from raftkv.api.waiters import ReadyWaiter
from raftkv.replica.effects import Rejected, Rejection
from raftkv.replica.state.standby import StandbyCommand, StandbyOp, encode_standby
from tests.kit.one_member import METHODS, Answer, OneMember, Stream

GUARD = m.Compare(target=m.CompareTarget.VERSION, key=b"k", version=0)
GET = m.RequestOp(request_range=m.RangeRequest(b"k"))
LOCAL_GET = m.RequestOp(request_range=m.RangeRequest(b"k", serializable=True))


class Unconfirmed(OneMember):
    """A member whose reads wait until the test confirms them."""

    def __init__(self) -> None:
        super().__init__()
        self.waiting: list[ReadyWaiter] = []

    def read(self, waiter: ReadyWaiter) -> None:
        self.waiting.append(waiter)

    def confirm(self) -> None:
        while self.waiting:
            self.waiting.pop(0).ready()


@pytest.mark.parametrize(
    ("name", "request_"),
    [
        ("Range", m.RangeRequest(b"k")),
        ("Txn", m.TxnRequest([GUARD])),
        ("Txn", m.TxnRequest()),
        ("Txn", m.TxnRequest([GUARD], [GET], [LOCAL_GET])),
        ("Txn", m.TxnRequest([], [m.RequestOp(request_txn=m.TxnRequest([GUARD]))])),
        ("Txn", m.TxnRequest([], [m.RequestOp(request_txn=m.TxnRequest([], [LOCAL_GET]))])),
        ("MemberList", m.MemberListRequest(linearizable=True)),
        ("Alarm", m.AlarmRequest()),
        ("LeaseLeases", m.LeaseLeasesRequest()),
        ("LeaseTimeToLive", m.LeaseTimeToLiveRequest(7)),
        ("AuthStatus", ma.Nothing()),
        ("Authenticate", ma.AuthenticateRequest("u", "p")),
        ("UserGet", ma.AuthUserNameRequest("u")),
        ("UserList", ma.Nothing()),
        ("RoleGet", ma.AuthRoleRequest("r")),
        ("RoleList", ma.Nothing()),
        ("Leader", ml.LeaderRequest(b"e")),
    ],
)
def test_a_read_waits_for_the_leader(name: str, request_: Message) -> None:
    member = Unconfirmed()
    answer = member.call(name, request_)
    assert answer.body is None
    assert answer.error is None
    member.confirm()
    assert (answer.body is None) != (answer.error is None)


@pytest.mark.parametrize(
    ("name", "request_"),
    [
        ("Range", m.RangeRequest(b"k", serializable=True)),
        ("Txn", m.TxnRequest([GUARD], [LOCAL_GET], [LOCAL_GET])),
        ("MemberList", m.MemberListRequest()),
        ("Status", m.StatusRequest()),
    ],
)
def test_serializable_read_needs_no_leader(name: str, request_: Message) -> None:
    member = Unconfirmed()
    assert member.call(name, request_).body is not None
    assert not member.waiting


def test_the_state_decides_whether_a_user_exists() -> None:
    """A member that lags would refuse to change the password of a user that was just added."""
    member = OneMember()

    def add_user() -> None:
        member.must("UserAdd", ma.AuthUserAddRequest("u", "old"), ma.HeaderOnly)

    member.before_apply = add_user
    member.must("UserChangePassword", ma.AuthUserChangePasswordRequest("u", "new"), ma.HeaderOnly)


def with_waiting_lock() -> tuple[Unconfirmed, Answer]:
    member = Unconfirmed()
    for lease in (1, 2):
        member.must("LeaseGrant", m.LeaseGrantRequest(100, lease), m.LeaseGrantResponse)
    member.must("Lock", ml.LockRequest(b"l", 1), ml.LockResponse)
    waiting = member.call("Lock", ml.LockRequest(b"l", 2))
    member.must("Unlock", ml.UnlockRequest(b"l/1"), ml.UnlockResponse)
    for delivery in member.machine.local.hub.take_deliveries():
        for stream, watch_ids in delivery.receivers:
            stream.deliver(delivery, watch_ids)  # type: ignore[attr-defined]
    member.run_later()
    assert waiting.body is None
    return member, waiting


def test_a_lock_whose_lease_ended_meanwhile_is_not_given() -> None:
    member, waiting = with_waiting_lock()
    member.must("LeaseRevoke", m.LeaseRevokeRequest(2), m.LeaseRevokeResponse)
    member.confirm()
    assert waiting.body is None
    assert waiting.error is not None
    assert waiting.error.message == "mutex: session is expired"


def test_refused_lock_waiter_leaves_the_queue() -> None:
    member, waiting = with_waiting_lock()
    member.waiting.pop().rejected(Rejected([], Rejection.LEADER_CHANGED))
    assert waiting.error == TIMEOUT
    assert member.machine.state.kv.latest(b"l/2") is None


def begin_copy(member: OneMember) -> None:
    for op in (StandbyOp.RETIRE, StandbyOp.BEGIN):
        member.apply(encode_standby(StandbyCommand(op, is_forced=True)))


@pytest.mark.parametrize("name", sorted(METHODS))
def test_a_call_is_answered_if_a_copy_has_begun_before_its_confirmation(name: str) -> None:
    method, member = METHODS[name], Unconfirmed()
    request = method.request()
    if hasattr(request, "key"):
        request.key = b"k"
    answer = member.call_bytes(method, encode(request), Caller())
    begin_copy(member)
    member.confirm()
    member.run_later()
    assert (answer.body is None) != (answer.error is None)


def test_lock_waiter_gets_an_error_during_a_leaderless_copy() -> None:
    member, waiting = with_waiting_lock()
    begin_copy(member)
    member.waiting.pop().rejected(Rejected([], Rejection.LEADER_CHANGED))
    assert waiting.error == TIMEOUT


def test_an_observer_is_first_sent_the_current_leader() -> None:
    member = Unconfirmed()
    stream = Stream()
    observation = ObserveStream(member.api.lock, stream, Caller())  # type: ignore[arg-type]
    observation.receive(encode(ml.LeaderRequest(b"e")))
    member.must("Put", m.PutRequest(b"e/1", b"new"), m.PutResponse)
    assert not stream.sent
    member.confirm()
    sent = [decode(ml.LeaderResponse, body) for body in stream.sent]
    assert [one.kv.value for one in sent if one.kv is not None] == [b"new"]


@pytest.mark.parametrize("name", sorted(METHODS))
def test_read_is_authorized_if_auth_was_enabled_meanwhile(name: str) -> None:
    """A member that lags does not know yet that auth was enabled."""
    method = METHODS[name]
    member = Unconfirmed()
    request = method.request()
    if hasattr(request, "key"):
        request.key = b"k"
    answer = member.call_bytes(method, encode(request), Caller())
    if answer.body is not None or answer.error is not None:
        assert not member.waiting, "it answers from what it has, or leaves the check to the log"
        return
    root = ma.AuthUserGrantRoleRequest("root", "root")
    member.must("UserAdd", ma.AuthUserAddRequest("root", "r"), ma.HeaderOnly)
    member.must("UserGrantRole", root, ma.HeaderOnly)
    member.must("AuthEnable", ma.Nothing(), ma.HeaderOnly)
    member.run_later()
    member.confirm()
    if method.level is Level.OPEN:
        assert answer.error != AUTH_OLD_REVISION
    else:
        assert answer.error == AUTH_OLD_REVISION
