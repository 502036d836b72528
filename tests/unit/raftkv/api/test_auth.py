"""Rights that change under a request: nothing is answered or applied on rights that are gone."""

from __future__ import annotations

import base64
from collections.abc import Callable
from typing import Any, TypeVar

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire import messages_lock as ml
from etcdwire.errors import AUTH_OLD_REVISION, NO_PASSWORD_USER, PERMISSION_DENIED, ApiError, Code
from etcdwire.own_services import standby as ms
from etcdwire.protobuf import decode, encode
from raftkv.api.access import Caller
from raftkv.api.pages.http import HttpRequest
from raftkv.api.v3.watch import WatchStream
from raftkv.api.waiters import ReadyWaiter
from raftkv.auth.passwords import hash_password
from raftkv.auth.state import AuthOp
from raftkv.replica.codecs.commands import CommandKind, encode_as_user, encode_auth
from raftkv.values import Index, MemberId
from tests.kit.one_member import Answer, HttpAnswer, OneMember, Stream

ROOT = Caller("", "root")
USER = Caller("", "u")
PUT_K1 = bytes((CommandKind.PUT,)) + encode(m.PutRequest(b"k1", b"v"))


M = TypeVar("M", bound=OneMember)


def secured(kind: type[M] = OneMember) -> M:  # type: ignore[assignment]
    member = kind()
    must = member.must
    for name in ("root", "u"):
        must("UserAdd", ma.AuthUserAddRequest(name, "p"), ma.HeaderOnly)
    must("UserGrantRole", ma.AuthUserGrantRoleRequest("root", "root"), ma.HeaderOnly)
    must("RoleAdd", ma.AuthRoleAddRequest("r"), ma.HeaderOnly)
    must("UserGrantRole", ma.AuthUserGrantRoleRequest("u", "r"), ma.HeaderOnly)
    grant = ma.AuthRoleGrantPermissionRequest("r", ma.Permission(2, b"k", b"l"))
    must("RoleGrantPermission", grant, ma.HeaderOnly)
    must("AuthEnable", ma.Nothing(), ma.HeaderOnly)
    return member


def change(member: OneMember, op: AuthOp, request: ma.Message) -> None:
    """A change of the auth state that another member proposed."""
    revision = member.machine.state.auth.revision
    member.apply(encode_as_user("root", revision, encode_auth(op, encode(request))))


def test_permission_revoked_before_apply_voids_the_write() -> None:
    member = secured()
    member.before_apply = lambda: change(
        member, AuthOp.USER_REVOKE_ROLE, ma.AuthUserRevokeRoleRequest("u", "r")
    )
    answer = member.call("Put", m.PutRequest(b"k", b"v"), USER)
    assert answer.error is not None
    assert answer.error.code == Code.PERMISSION_DENIED
    assert member.machine.state.kv.latest(b"k") is None


def test_unrelated_auth_change_does_not_fail_a_call() -> None:
    member = secured()
    member.before_apply = lambda: change(member, AuthOp.ROLE_ADD, ma.AuthRoleAddRequest("other"))
    member.must("Put", m.PutRequest(b"k", b"v"), m.PutResponse, USER)
    assert member.machine.state.kv.revision == 2


def test_a_command_without_a_user_is_void_once_auth_is_on() -> None:
    member = secured()
    result = member.apply(bytes((CommandKind.PUT,)) + encode(m.PutRequest(b"k", b"v")))
    assert getattr(result, "message", "") == "etcdserver: user name is empty"
    assert member.machine.state.kv.revision == 1


def test_the_last_change_of_users_may_switch_auth_off() -> None:
    member = secured()
    member.must("AuthDisable", ma.Nothing(), ma.HeaderOnly, ROOT)
    member.must("Put", m.PutRequest(b"z", b"v"), m.PutResponse)


def login(member: OneMember, name: str, password: str) -> str:
    request = ma.AuthenticateRequest(name, password)
    return member.must("Authenticate", request, ma.AuthenticateResponse).token


def test_password_change_ends_tokens_and_is_logged_only_as_a_hash() -> None:
    member = secured()
    seen: list[bytes] = []
    apply = member.apply
    member.apply = lambda command: (seen.append(command), apply(command))[1]  # type: ignore[func-returns-value, method-assign]
    token = Caller(login(member, "u", "p"))
    member.must("Put", m.PutRequest(b"k", b"v"), m.PutResponse, token)
    new = ma.AuthUserChangePasswordRequest("u", "another secret")
    member.must("UserChangePassword", new, ma.HeaderOnly, ROOT)
    answer = member.call("Put", m.PutRequest(b"k", b"v"), token)
    assert answer.error is not None
    assert answer.error.code == Code.UNAUTHENTICATED
    assert login(member, "u", "another secret")
    assert not any(b"another secret" in command for command in seen)


def test_a_password_changed_during_a_login_is_checked_again() -> None:
    member = secured()
    member.before_apply = lambda: change(
        member,
        AuthOp.USER_CHANGE_PASSWORD,
        ma.AuthUserChangePasswordRequest("u", hashedPassword="$2a$04$nothing"),
    )
    answer = member.call("Authenticate", ma.AuthenticateRequest("u", "p"))
    assert answer.error is not None
    assert "authentication failed" in answer.error.message


def test_call_waits_until_its_login_is_applied() -> None:
    member = secured()
    ahead = Caller(f"text.{member.applied_index + 5}")
    answer = member.call("Put", m.PutRequest(b"k", b"v"), ahead)
    assert answer.error is None
    assert answer.body is None
    member.run_later()
    assert answer.body is None
    member.machine.local.tokens.assign(ahead.token, "u")
    member.run_later()
    assert answer.body is not None


def test_token_of_an_unapplied_login_is_eventually_refused() -> None:
    member = secured()
    answer = member.call("Put", m.PutRequest(b"k", b"v"), Caller(f"t.{1 << 60}"))
    while member.later:
        member.run_later()
    assert answer.error is not None
    assert answer.error.code == Code.UNAUTHENTICATED


class LaggingMember(OneMember):
    """Applies the news when somebody asks for a linearizable read."""

    news: tuple[AuthOp, ma.Message] | None = None

    def read(self, waiter: ReadyWaiter) -> None:
        if self.news is not None:
            change(self, *self.news)
            self.news = None
        super().read(waiter)


def lagging() -> LaggingMember:
    member = secured(LaggingMember)
    change(member, AuthOp.USER_REVOKE_ROLE, ma.AuthUserRevokeRoleRequest("u", "r"))
    member.news = (AuthOp.USER_GRANT_ROLE, ma.AuthUserGrantRoleRequest("u", "r"))
    return member


def test_lagging_member_honours_a_new_permission() -> None:
    member = lagging()
    assert member.call("Put", m.PutRequest(b"k", b"v"), USER).error is None
    watch, stream = watching(lagging(), USER)
    watch.receive(encode(m.WatchRequest(create_request=m.WatchCreateRequest(b"k"))))
    answers = [decode(m.WatchResponse, data) for data in stream.sent]
    assert [(a.watch_id, a.created, a.canceled) for a in answers] == [
        (0, True, False),
        (1, True, False),
    ]


def watching(member: OneMember, caller: Caller) -> tuple[WatchStream, Stream]:
    stream = Stream()
    watch = WatchStream(member.api.watch, stream, caller)  # type: ignore[arg-type]
    watch.receive(encode(m.WatchRequest(create_request=m.WatchCreateRequest(b"k"))))
    return watch, stream


def test_events_of_a_cancelled_watch_are_not_sent_to_the_next_one_with_its_id() -> None:
    """The requests wait for a read round, which ends while events are on their way."""
    member = secured()
    rounds: list[ReadyWaiter] = []
    member.read = rounds.append  # type: ignore[method-assign]
    watch, stream = watching(member, USER)
    for request in (
        m.WatchRequest(create_request=m.WatchCreateRequest(b"k1", watch_id=5)),
        m.WatchRequest(create_request=m.WatchCreateRequest(b"refused")),
        m.WatchRequest(cancel_request=m.WatchCancelRequest(5)),
        m.WatchRequest(create_request=m.WatchCreateRequest(b"k2", watch_id=5)),
    ):
        watch.receive(encode(request))
    member.apply(encode_as_user("u", member.machine.state.auth.revision, PUT_K1))
    rounds.pop().ready()
    member.deliver()
    answers = [decode(m.WatchResponse, data) for data in stream.sent]
    of_five = [(a.created, a.canceled, len(a.events)) for a in answers if a.watch_id == 5]
    created, event, cancelled = (True, False, 0), (False, False, 1), (False, True, 0)
    assert of_five == [created, event, cancelled, created]


def test_a_watch_outlives_its_token_but_not_its_right() -> None:
    member = secured()
    token = Caller(login(member, "u", "p"))
    watch, stream = watching(member, token)
    member.now_ms += 10_000_000
    assert member.logins.user_of(token.token) is None
    watch.watches.recheck()
    assert len(stream.sent) == 1
    change(member, AuthOp.USER_REVOKE_ROLE, ma.AuthUserRevokeRoleRequest("u", "r"))
    watch.watches.recheck()
    last = decode(m.WatchResponse, stream.sent[-1])
    assert last.canceled
    text = "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
    assert last.cancel_reason == text  # etcd's, to the letter


def test_watch_gets_no_events_after_a_revocation() -> None:
    """A member that catches up applies both in one turn."""
    member = secured()
    watch, stream = watching(member, USER)
    change(member, AuthOp.USER_REVOKE_ROLE, ma.AuthUserRevokeRoleRequest("u", "r"))
    put = bytes((CommandKind.PUT,)) + encode(m.PutRequest(b"k", b"secret"))
    member.apply(encode_as_user("root", member.machine.state.auth.revision, put))
    watch.watches.recheck()
    member.deliver()
    answers = [decode(m.WatchResponse, data) for data in stream.sent]
    assert [(a.created, a.canceled, a.events) for a in answers] == [
        (True, False, []),
        (False, True, []),
    ]


def test_a_watch_from_before_auth_ends_when_auth_is_switched_on() -> None:
    member = secured()
    member.must("AuthDisable", ma.Nothing(), ma.HeaderOnly, ROOT)
    anonymous, gone = watching(member, Caller())
    known, stays = watching(member, USER)
    member.must("AuthEnable", ma.Nothing(), ma.HeaderOnly)
    for watch in (anonymous, known):
        watch.watches.recheck()
    assert decode(m.WatchResponse, gone.sent[-1]).canceled
    assert len(stays.sent) == 1


def test_an_expired_token_is_unauthenticated_for_calls_and_watches() -> None:
    member = secured()
    token = Caller(login(member, "u", "p"))
    member.logins.user_of(token.token)
    member.now_ms += 10_000_000
    member.applied_index = Index(1000)
    answer = member.call("Range", m.RangeRequest(b"k"), token)
    assert answer.error is not None
    assert answer.error.code == Code.UNAUTHENTICATED
    _, stream = watching(member, token)
    assert decode(m.WatchResponse, stream.sent[-1]).cancel_reason == (
        "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
    )


def test_streamed_range_waits_until_its_login_is_applied() -> None:
    member = secured()
    stream = Stream()
    caller = Caller(f"token.{member.applied_index + 1}", "")
    member.service("KV").range_stream(stream, caller).receive(encode(m.RangeRequest(b"k")))  # type: ignore[arg-type]
    member.run_later()
    assert stream.error is None
    member.apply(bytes((CommandKind.PUT,)) + encode(m.PutRequest(b"k", b"v")))
    member.run_later()
    assert stream.error is not None
    assert stream.error.message == "etcdserver: invalid auth token"


def lock(member: OneMember, lease: int) -> Answer:
    member.must("LeaseGrant", m.LeaseGrantRequest(100, lease), m.LeaseGrantResponse, USER)
    return member.call("Lock", ml.LockRequest(b"k", lease), USER)


REVOCATIONS: list[tuple[AuthOp, ma.Message]] = [
    (AuthOp.USER_REVOKE_ROLE, ma.AuthUserRevokeRoleRequest("u", "r")),
    (AuthOp.USER_DELETE, ma.AuthUserNameRequest("u")),
]


@pytest.mark.parametrize("news", REVOCATIONS)
def test_streamed_range_checks_permissions_after_its_barrier(
    news: tuple[AuthOp, ma.Message],
) -> None:
    member = secured(LaggingMember)
    member.news = news
    stream = Stream()
    member.service("KV").range_stream(stream, USER).receive(encode(m.RangeRequest(b"k")))  # type: ignore[arg-type]
    assert not stream.sent
    assert stream.error == PERMISSION_DENIED


@pytest.mark.parametrize("news", REVOCATIONS)
def test_v2_quorum_read_checks_permissions_after_its_barrier(
    news: tuple[AuthOp, ma.Message],
) -> None:
    member = secured(LaggingMember)
    grant = ma.AuthRoleGrantPermissionRequest("r", ma.Permission(2, b"\0", b"\0"))
    change(member, AuthOp.ROLE_GRANT_PERMISSION, grant)
    member.machine.state.tree.set("/k", "v", 0, 0, is_dir=False)

    def ask() -> HttpAnswer:
        answer = HttpAnswer()
        request = HttpRequest("GET", "/v2/keys/k", "quorum=true", {}, b"", common_name="u")
        member.api.http.v2.handle(request, answer)  # type: ignore[arg-type]
        return answer

    assert ask().status == 200
    member.news = news
    assert ask().status == 401


@pytest.mark.parametrize("news", [*REVOCATIONS, None])
def test_lock_waiter_is_authorized_again_before_it_wins(
    news: tuple[AuthOp, ma.Message] | None,
) -> None:
    member = secured()
    first, waiting = lock(member, 1), lock(member, 2)
    assert first.body is not None
    if news is not None:
        change(member, *news)
    else:
        change(member, AuthOp.ROLE_ADD, ma.AuthRoleAddRequest("other"))
    held = decode(ml.LockResponse, first.body).key
    member.must("Unlock", ml.UnlockRequest(held), ml.UnlockResponse, ROOT)
    member.deliver()
    assert waiting.error == (None if news is None else PERMISSION_DENIED)
    assert (waiting.body is not None) == (news is None)


def test_cancelled_lock_waiter_leaves_the_queue_after_an_auth_change() -> None:
    member = secured()
    _, waiting = lock(member, 1), lock(member, 2)
    change(member, AuthOp.ROLE_ADD, ma.AuthRoleAddRequest("other"))
    assert waiting.closed is not None
    waiting.closed()
    found = member.must("Range", m.RangeRequest(b"k/", b"k0"), m.RangeResponse, ROOT)
    assert len(found.kvs) == 1


def test_retries_for_auth_changes_are_limited() -> None:
    """A read is repeated ten times; what it rests on the last time is outdated as well."""

    class RestlessMember(OneMember):
        is_restless = False

        def read(self, waiter: ReadyWaiter) -> None:
            if self.is_restless:
                change(self, AuthOp.ROLE_ADD, ma.AuthRoleAddRequest(f"{self.applied_index}"))
            super().read(waiter)

    member = secured(RestlessMember)
    member.is_restless = True
    assert member.call("Range", m.RangeRequest(b"k"), USER).error == AUTH_OLD_REVISION
    member.is_restless = False
    assert member.call("Range", m.RangeRequest(b"k"), USER).error is None


def test_a_write_of_v2_with_a_password_that_is_changed_while_it_is_checked() -> None:
    member = secured()
    basic = {b"authorization": b"Basic " + base64.b64encode(b"root:p")}
    member.holds_aside = True

    def put(headers: dict[bytes, bytes]) -> HttpAnswer:
        answer = HttpAnswer()
        headers = {**headers, b"content-type": b"application/x-www-form-urlencoded"}
        request = HttpRequest("PUT", "/v2/keys/k", "", headers, b"value=v")
        member.api.http.v2.handle(request, answer)  # type: ignore[arg-type]
        return answer

    answer = put(basic)
    hashed = hash_password("another", 4)
    changed = ma.AuthUserChangePasswordRequest("root", hashedPassword=hashed)
    change(member, AuthOp.USER_CHANGE_PASSWORD, changed)
    member.run_held_aside()
    assert answer.status == 401
    answer = put({b"authorization": b"Basic " + base64.b64encode(b"root:another")})
    member.run_held_aside()
    assert answer.status == 201


@pytest.mark.parametrize(
    "news", [None, (AuthOp.USER_REVOKE_ROLE, ma.AuthUserRevokeRoleRequest("u", "root"))]
)
@pytest.mark.parametrize("version", [2, 3])
def test_former_root_cannot_change_members(
    version: int, news: tuple[AuthOp, ma.Message] | None
) -> None:
    """The log does not check these changes, so a member that lags has to ask before."""

    class Changed(LaggingMember):
        changes_count = 0

        def change_membership(self, change: Any, waiter: ReadyWaiter) -> None:
            self.changes_count += 1
            super().change_membership(change, waiter)

    member = secured(Changed)
    change(member, AuthOp.USER_GRANT_ROLE, ma.AuthUserGrantRoleRequest("u", "root"))
    member.news = news
    if version == 3:
        answer = member.call("MemberAdd", m.MemberAddRequest(["http://h:1"]), USER)
        assert answer.error == (PERMISSION_DENIED if news else None)
    else:
        reply = HttpAnswer()
        headers = {b"content-type": b"application/json"}
        body = b'{"peerURLs":["http://h:1"]}'
        request = HttpRequest("POST", "/v2/members", "", headers, body, common_name="u")
        member.api.http.v2.handle(request, reply)  # type: ignore[arg-type]
        assert reply.status == (401 if news else 201)
    assert member.changes_count == (not news)


@pytest.mark.parametrize("password", ["secret", None])
def test_a_password_is_changed_to_a_given_hash_or_to_none(password: str | None) -> None:
    """Never to the empty one, which would let everybody in."""
    member = secured()
    hashed = hash_password(password, 4) if password else ""
    request = ma.AuthUserChangePasswordRequest("u", "", base64.b64encode(hashed.encode()).decode())
    member.must("UserChangePassword", request, ma.HeaderOnly, ROOT)
    for tried in ("", "p", "secret"):
        answer = member.call("Authenticate", ma.AuthenticateRequest("u", tried))
        assert (answer.error is None) == (tried == password)


def test_invalid_password_hash_is_refused() -> None:
    member = secured()
    request = ma.AuthUserChangePasswordRequest("u", "", "zz")
    assert member.call("UserChangePassword", request, ROOT).error == NO_PASSWORD_USER
    assert login(member, "u", "p")


def test_user_without_a_password_cannot_use_v2_basic_auth() -> None:
    member = secured()
    options = ma.UserAddOptions(no_password=True)
    member.must(
        "UserAdd", ma.AuthUserAddRequest("by-certificate", "", options), ma.HeaderOnly, ROOT
    )
    grant = ma.AuthUserGrantRoleRequest("by-certificate", "root")
    member.must("UserGrantRole", grant, ma.HeaderOnly, ROOT)
    request = ma.AuthUserChangePasswordRequest("by-certificate", "p")
    member.must("UserChangePassword", request, ma.HeaderOnly, ROOT)
    answer = HttpAnswer()
    headers = {b"authorization": b"Basic " + base64.b64encode(b"by-certificate:p")}
    member.api.http.v2.handle(HttpRequest("GET", "/v2/keys/", "", headers, b""), answer)  # type: ignore[arg-type]
    assert answer.status == 401


def test_only_root_can_announce_a_standby() -> None:
    """It raises the cluster's level, and no former version reads the data from then on."""

    class Followed(OneMember):
        is_followed = False

        def expect_standby(self) -> None:
            self.is_followed = True

    member = secured(Followed)
    request = ms.StandbyStatusRequest(is_standby=True)
    for caller, expected in (
        (Caller(), False),
        (Caller("bad"), False),
        (USER, False),
        (ROOT, True),
    ):
        assert member.call("StandbyStatus", request, caller).error is None
        assert member.is_followed == expected
    without_users = Followed()
    assert without_users.call("StandbyStatus", request).error is None
    assert without_users.is_followed


@pytest.mark.parametrize(
    ("name", "request_"),
    [
        ("MemberAdd", m.MemberAddRequest(["http://h:1"])),
        ("MoveLeader", m.MoveLeaderRequest(2)),
        ("Defragment", m.DefragmentRequest()),
        ("Promote", ms.PromoteRequest()),
        ("Rehearse", ms.RehearseRequest()),
    ],
)
def test_applied_call_is_not_retried_after_an_auth_change(name: str, request_: ma.Message) -> None:
    """The second time it is refused: the member is there, or the standby has taken over."""

    class Busy(OneMember):
        count = 0

        def note(self) -> None:
            self.count += 1
            change(self, AuthOp.ROLE_ADD, ma.AuthRoleAddRequest(f"{self.applied_index}"))

        def change_membership(self, change: Any, waiter: ReadyWaiter) -> None:
            self.note()
            super().change_membership(change, waiter)

        def transfer_leadership(self, to: MemberId, waiter: ReadyWaiter) -> None:
            self.note()
            super().transfer_leadership(to, waiter)

        def defragment(self, done: Callable[[ApiError | None], None]) -> None:
            self.note()
            super().defragment(done)

        def switch_over(
            self, done: Callable[[ApiError | float], None], *, is_rehearsal: bool = False
        ) -> None:
            del is_rehearsal
            self.note()
            done(0.5)

    member = secured(Busy)
    assert member.call(name, request_, ROOT).error is None
    assert member.count == 1


@pytest.mark.parametrize(
    ("method", "kind"), [("UserAdd", ma.AuthUserAddRequest), ("RoleAdd", ma.AuthRoleAddRequest)]
)
def test_a_name_that_etcd_cannot_store_is_refused(method: str, kind: Any) -> None:
    member, longest = OneMember(), "\xe9" * 16_384
    member.must(method, kind(longest), ma.HeaderOnly)
    error = member.call(method, kind(longest + "x")).error
    assert error is not None
    assert error.code == Code.INVALID_ARGUMENT
