"""What waits at a member that is sent the whole state, whatever has happened meanwhile."""

from __future__ import annotations

from base64 import b64encode
from typing import Any

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire import messages_lock as ml
from etcdwire.own_services.usage import UsageRequest
from etcdwire.protobuf import encode
from raftkv.api.access import Caller
from raftkv.api.pages.http import HttpRequest
from raftkv.auth.passwords import hash_password
from raftkv.auth.v2_state import V2AuthOp
from raftkv.replica.state.standby import COPY_INCOMPLETE, Phase
from tests.kit.one_member import OBSERVE, WATCH, HttpAnswer, OneMember, Stream

ROOT, USER = Caller("", "root"), Caller("", "u")
ASKED = {
    OBSERVE: ml.LeaderRequest(b"e"),
    WATCH: m.WatchRequest(m.WatchCreateRequest(b"e/", b"e0")),
}


def secured() -> OneMember:
    member = OneMember()
    everything = ma.Permission(ma.PermissionType.READWRITE, b"\0", b"\0")
    for name, request in (
        ("UserAdd", ma.AuthUserAddRequest("root", "p")),
        ("UserGrantRole", ma.AuthUserGrantRoleRequest("root", "root")),
        ("UserAdd", ma.AuthUserAddRequest("u", "p")),
        ("RoleAdd", ma.AuthRoleAddRequest("r")),
        ("RoleGrantPermission", ma.AuthRoleGrantPermissionRequest("r", everything)),
        ("UserGrantRole", ma.AuthUserGrantRoleRequest("u", "r")),
        ("Put", m.PutRequest(b"e/1", b"known")),
        ("AuthEnable", ma.Nothing()),
    ):
        assert member.call(name, request).error is None
    return member


def install(member: OneMember, leader: OneMember) -> None:
    """In the driver's order."""
    machine, seen = member.machine, member.machine.state.kv.revision
    machine.replace(leader.machine)
    watchers: Any = machine.local.hub.take_all(seen)
    for watcher in watchers:
        watcher.stream.catch_up_later(watcher)
    member.subscribers.deliver()
    member.deliver()


def open_stream(member: Any, kind: Any) -> Stream:
    stream = Stream()
    member.open_stream(kind, stream, USER).receive(encode(ASKED[kind]))
    return stream


@pytest.mark.parametrize("is_revoked", [False, True])
@pytest.mark.parametrize("kind", ASKED)
def test_stream_uses_the_permissions_of_the_installed_snapshot(
    kind: type, is_revoked: bool
) -> None:
    member, leader = secured(), secured()
    stream = open_stream(member, kind)
    if is_revoked:
        leader.must("RoleDelete", ma.AuthRoleRequest("r"), ma.HeaderOnly, ROOT)
    leader.must("Put", m.PutRequest(b"e/1", b"secret"), m.PutResponse, ROOT)
    install(member, leader)
    assert (b"secret" in b"".join(stream.sent)) != is_revoked


def test_an_observer_of_a_standby_that_is_being_filled_again() -> None:
    member, leader = secured(), secured()
    stream = open_stream(member, OBSERVE)
    leader.machine.state.standby.phase = Phase.COPYING
    install(member, leader)
    assert stream.error == COPY_INCOMPLETE
    assert member.call("Keys", UsageRequest(), USER).error == COPY_INCOMPLETE


def secured_v2() -> OneMember:
    member = OneMember()
    password, reading = hash_password("p", 4), {"kv": {"read": ["/*"]}}
    for op, body in (
        (V2AuthOp.PUT_USER, {"user": "root", "password": password}),
        (V2AuthOp.PUT_ROLE, {"role": "r", "permissions": reading}),
        (V2AuthOp.PUT_USER, {"user": "u", "password": password, "roles": ["r"]}),
        (V2AuthOp.ENABLE, {}),
    ):
        member.machine.state.v2_auth.apply(op, body)
    return member


@pytest.mark.parametrize("is_revoked", [False, True])
@pytest.mark.parametrize("make", [secured, secured_v2])
def test_a_login_of_version_2_that_is_being_checked(make: Any, is_revoked: bool) -> None:
    member, leader = make(), make()
    member.holds_aside = True
    answer: Any = HttpAnswer()
    headers = {b"authorization": b"Basic " + b64encode(b"u:p")}
    member.api.http.handle(HttpRequest("GET", "/v2/keys/k", "", headers, b""), answer)
    if is_revoked and make is secured:
        change = ma.AuthUserChangePasswordRequest("u", "other")
        leader.must("UserChangePassword", change, ma.HeaderOnly, ROOT)
    elif is_revoked:
        leader.machine.state.v2_auth.apply(V2AuthOp.DELETE_USER, {"user": "u"})
    leader.machine.state.tree.set("/k", "secret", 0, 0, is_dir=False)
    install(member, leader)
    member.run_held_aside()
    assert answer.status == (401 if is_revoked else 200)
