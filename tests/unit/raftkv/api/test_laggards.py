"""A member that lags behind a change of rights answers as one that knows of it."""

from __future__ import annotations

import base64
from typing import Any, cast

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire import messages_lock as ml
from etcdwire.protobuf import Message
from raftkv.api.access import ATTEMPTS_MAX, Caller
from raftkv.api.pages.http import HttpRequest
from raftkv.auth.passwords import hash_password
from raftkv.auth.state import AuthOp
from raftkv.auth.v2_state import V2AuthOp
from tests.kit.one_member import Change, HttpAnswer, Laggard, OneMember
from tests.unit.raftkv.api.test_auth import ROOT, USER, change, secured


def of_v3(op: AuthOp, request: Message) -> Change:
    return lambda member: change(member, op, request)


def of_v2(op: V2AuthOp, **body: object) -> Change:
    return lambda member: member.machine.state.v2_auth.apply(op, body)


def log_in(member: OneMember) -> None:
    member.machine.local.tokens.assign("token", "u")


ALL_KEYS = ma.Permission(2, b"\0", b"\0")
GIVE = of_v3(AuthOp.ROLE_GRANT_PERMISSION, ma.AuthRoleGrantPermissionRequest("r", ALL_KEYS))
TAKE = of_v3(AuthOp.USER_REVOKE_ROLE, ma.AuthUserRevokeRoleRequest("u", "r"))
DELETE = of_v3(AuthOp.USER_DELETE, ma.AuthUserNameRequest("u"))
ENABLE, DISABLE = of_v3(AuthOp.ENABLE, ma.Nothing()), of_v3(AuthOp.DISABLE, ma.Nothing())
HASHED = hash_password("new", 4)
PASSWORD = of_v3(AuthOp.USER_CHANGE_PASSWORD, ma.AuthUserChangePasswordRequest("u", "", HASHED))
STORIES: dict[str, list[Change]] = {
    "a right": [GIVE],
    "no role": [GIVE, TAKE],
    "no user": [GIVE, DELETE],
    "no auth": [DISABLE],
}
"""The last change is the news."""
V2_ON = [
    DISABLE,
    of_v2(V2AuthOp.PUT_USER, user="root", password=HASHED),
    of_v2(V2AuthOp.PUT_ROLE, role="guest", permissions={"kv": {"read": ["/open"]}}),
    of_v2(V2AuthOp.ENABLE),
]
V2_USER = of_v2(V2AuthOp.PUT_USER, user="u", password=HASHED)
V2_STORIES: dict[str, list[Change]] = {
    **STORIES,
    "auth": [GIVE, DISABLE, ENABLE],
    "a password": [GIVE, PASSWORD],
    "a login": [GIVE, log_in],
    "a user of v2": [
        *V2_ON,
        of_v2(V2AuthOp.PUT_USER, user="u", password=HASHED, roles=["root"]),
    ],
    "a role of v2": [*V2_ON, V2_USER, of_v2(V2AuthOp.PUT_USER, user="u", grant=["root"])],
    "no auth of v2": [*V2_ON, of_v2(V2AuthOp.DISABLE)],
}
GET = m.RangeRequest(b"z")
REQUESTS: list[tuple[str, Message]] = [
    ("Range", GET),
    ("Put", m.PutRequest(b"z")),
    ("DeleteRange", m.DeleteRangeRequest(b"z")),
    ("Txn", m.TxnRequest([], [m.RequestOp(request_range=GET)])),
    ("Txn", m.TxnRequest([], [m.RequestOp(request_range=m.RangeRequest(b"z", revision=99))])),
    ("Compact", m.CompactionRequest(2)),
    ("LeaseRevoke", m.LeaseRevokeRequest(5)),
    ("LeaseTimeToLive", m.LeaseTimeToLiveRequest(5, keys=True)),
    ("LeaseLeases", m.LeaseLeasesRequest()),
    ("Lock", ml.LockRequest(b"z", 5)),
    ("Leader", ml.LeaderRequest(b"z")),
    ("UserGet", ma.AuthUserNameRequest("u")),
    ("RoleGet", ma.AuthRoleRequest("r")),
]
SENDERS: dict[str, tuple[str, bytes]] = {
    "certificate": ("u", b""),
    "password": ("", b"Basic " + base64.b64encode(b"u:new")),
    "token": ("", b"token"),
    "nobody": ("", b""),
}


def make_pair(story: list[Change]) -> list[Laggard]:
    """One member that has yet to hear the last change, and one that has."""
    members = [secured(Laggard), secured(Laggard)]
    for member in members:
        member.must("LeaseGrant", m.LeaseGrantRequest(100, 5), m.LeaseGrantResponse, ROOT)
        member.must("Put", m.PutRequest(b"z", b"v", 5), m.PutResponse, ROOT)
        for done in story[:-1]:
            done(member)
        member.news = story[-1]
    members[1].catch_up()
    return members


@pytest.mark.parametrize("story", STORIES)
@pytest.mark.parametrize(("name", "asked"), REQUESTS)
def test_calls_of_version_3(story: str, name: str, asked: Message) -> None:
    late, right = (member.call(name, asked, USER) for member in make_pair(STORIES[story]))
    assert (late.error, late.body) == (right.error, right.body)


def test_a_call_that_has_waited_for_its_login_is_still_repeated() -> None:
    member = secured(Laggard)
    caller = Caller(f"text.{member.applied_index + 1}")
    answer = member.call("Put", m.PutRequest(b"k"), caller)
    for _ in range(ATTEMPTS_MAX):
        member.run_later()
    member.machine.local.tokens.assign(caller.token, "u")
    member.news = GIVE
    member.run_later()
    assert answer.body is not None


@pytest.mark.parametrize("story", V2_STORIES)
@pytest.mark.parametrize("sender", SENDERS)
@pytest.mark.parametrize(
    ("method", "path", "query"),
    [
        ("GET", "/v2/keys/", "quorum=true"),
        ("PUT", "/v2/keys/k", "value=v"),
        ("GET", "/v2/auth/users", ""),
        ("DELETE", "/v2/auth/users/other", ""),
    ],
)
def test_requests_of_version_2(
    story: str, sender: str, method: str, path: str, query: str
) -> None:
    name, login = SENDERS[sender]
    answers = []
    for member in make_pair(V2_STORIES[story]):
        headers = {b"authorization": login} if login else {}
        answers.append(HttpAnswer())
        request = HttpRequest(method, path, query, headers, b"", name)
        member.api.http.v2.handle(request, cast(Any, answers[-1]))
    assert answers[0] == answers[1]
