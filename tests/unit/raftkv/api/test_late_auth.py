"""A member that hears only during a call that auth is on, or that its caller is root no more."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast
from unittest.mock import Mock

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire.errors import AUTH_OLD_REVISION, PERMISSION_DENIED, USER_EMPTY
from etcdwire.own_services import standby as ms
from etcdwire.own_services.usage import USAGE_PATH, UsageRequest
from etcdwire.protobuf import Message, encode
from raftkv.api.access import Caller, Level
from raftkv.api.pages.http import HttpRequest
from raftkv.api.services import UNARY_BY_PATH
from raftkv.api.v3.snapshot import SnapshotStream
from raftkv.api.waiters import ReadyWaiter
from raftkv.auth.state import AuthOp
from raftkv.replica.members.levels import LEVEL
from raftkv.store import limits
from raftkv.values import Member, MemberId, Membership
from tests.kit.one_member import METHODS, HttpAnswer, Laggard, Stream
from tests.unit.raftkv.api.test_auth import ROOT, USER, change, secured

OTHER = 5
REQUESTS: dict[str, Message] = {
    "MemberAdd": m.MemberAddRequest(["http://h:1"]),
    "MemberUpdate": m.MemberUpdateRequest(OTHER, ["http://h:1"]),
    "MoveLeader": m.MoveLeaderRequest(OTHER),
    "Promote": ms.PromoteRequest(force=True),
    "UserAdd": ma.AuthUserAddRequest("new", "p"),
}
"""Where the empty one is refused anyway, or goes another way."""
OWN_STATE = {"HashKV", "Hash", "Downgrade", "Defragment", "Audit", "Samples", "Requests"}
"""These concern one member, and show no keys."""
FOR_STANDBYS = {"Changes", "Grants"}
"""These answer from what one member has, and ask nobody."""


class OneOfTwo(Laggard):
    """Counts the changes of membership that it is asked for."""

    changes_count = 0
    give: Callable[[Any], None]

    @property
    def membership(self) -> Membership:
        ids = (self.member_id, MemberId(OTHER))
        return Membership({i: Member(i, "m", (f"http://p{i}:1",)) for i in ids}, level=LEVEL)

    def change_membership(self, change: Any, waiter: ReadyWaiter) -> None:
        self.changes_count += 1

    def export_snapshot(self, deliver: Callable[[Any], None]) -> Callable[[], None]:
        self.give = deliver
        return lambda: None


def laggard() -> OneOfTwo:
    """Auth is on, as this member learns when it asks the others for anything."""
    member = secured(OneOfTwo)
    change(member, AuthOp.DISABLE, ma.Nothing())
    member.service("Cluster").settings.strict_reconfig = False
    member.news = lambda one: change(one, AuthOp.ENABLE, ma.Nothing())
    return member


@pytest.mark.parametrize(
    "name",
    sorted(
        {n for n, one in METHODS.items() if one.level is Level.ROOT} - OWN_STATE - FOR_STANDBYS
    ),
)
def test_anonymous_caller_cannot_act_as_root(name: str) -> None:
    answer = laggard().call(name, REQUESTS.get(name) or METHODS[name].request())
    assert answer.error in (AUTH_OLD_REVISION, USER_EMPTY)


@pytest.mark.parametrize(("method", "rest"), [("POST", ""), ("PUT", "/5"), ("DELETE", "/5")])
def test_anonymous_caller_cannot_change_members_over_v2(method: str, rest: str) -> None:
    member, reply = laggard(), HttpAnswer()
    headers, body = {b"content-type": b"application/json"}, b'{"peerURLs":["http://h:1"]}'
    request = HttpRequest(method, f"/v2/members{rest}", "", headers, body)
    member.api.http.v2.handle(request, cast(Any, reply))
    assert (reply.status, member.changes_count) == (401, 0)


def test_anonymous_caller_sees_no_key_names(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "USAGE_STEP_ROWS", 1)
    member = laggard()
    member.news = None
    for key in (b"a", b"b", b"c"):
        member.must("Put", m.PutRequest(key), m.PutResponse)
    answer = member.call_bytes(UNARY_BY_PATH[USAGE_PATH], encode(UsageRequest()), Caller())
    change(member, AuthOp.ENABLE, ma.Nothing())
    member.deliver()
    assert answer.error == AUTH_OLD_REVISION


@pytest.mark.parametrize("caller", [ROOT, USER, Caller()])
@pytest.mark.parametrize("was_on", [True, False])
def test_snapshot_requires_root_after_the_export(was_on: bool, caller: Caller) -> None:
    member, stream = laggard(), Stream()
    change(member, AuthOp.USER_GRANT_ROLE, ma.AuthUserGrantRoleRequest("u", "root"))
    if was_on and caller.common_name:
        member.catch_up()
    SnapshotStream(member.service("Maintenance"), stream, caller).receive(b"")
    member.catch_up()
    change(member, AuthOp.USER_REVOKE_ROLE, ma.AuthUserRevokeRoleRequest("u", "root"))
    file = Mock(size_bytes=6, next_chunk=Mock(side_effect=[b"secret", None]))
    member.give(file)
    member.deliver()
    assert stream.error == (None if caller == ROOT else PERMISSION_DENIED)
    assert bool(stream.sent) == (caller == ROOT)
    assert file.close.called


@pytest.mark.parametrize("changed", ["root", "u"])
def test_snapshot_is_refused_after_a_password_change(changed: str) -> None:
    member, stream = laggard(), Stream()
    member.catch_up()
    member.machine.local.tokens.assign("token", "root")
    SnapshotStream(member.service("Maintenance"), stream, Caller("token")).receive(b"")
    change(member, AuthOp.USER_CHANGE_PASSWORD, ma.AuthUserChangePasswordRequest(changed))
    member.give(Mock(size_bytes=0, next_chunk=lambda: None))
    assert (stream.error == PERMISSION_DENIED) == (changed == "root")
