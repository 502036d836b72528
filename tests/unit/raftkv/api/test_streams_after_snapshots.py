"""What waits at a member that is sent the whole state, whatever has happened meanwhile."""

from __future__ import annotations

from typing import Any

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire import messages_lock as ml
from etcdwire.protobuf import encode
from raftkv.api.access import Caller
from raftkv.api.v3.lock import Observation
from raftkv.api.v3.watch import WatchStream
from raftkv.replica.state.standby import COPY_INCOMPLETE, Phase
from tests.kit.one_member import OneMember, Stream

ROOT, USER = Caller("", "root"), Caller("", "u")
ASKED = {
    Observation: ml.LeaderRequest(b"e"),
    WatchStream: m.WatchRequest(m.WatchCreateRequest(b"e/", b"e0")),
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
    machine, seen = member.machine, member.machine.kv.revision
    machine.replace(leader.machine)
    watchers: Any = machine.hub.take_all(seen)
    for watcher in watchers:
        watcher.stream.catch_up_later(watcher)
    for stream in list(member.watch_streams):
        stream.recheck()
    member.deliver()


def open_stream(member: Any, kind: Any) -> Stream:
    stream = Stream()
    kind(member, stream, USER).receive(encode(ASKED[kind]))
    return stream


@pytest.mark.parametrize("is_revoked", [False, True])
@pytest.mark.parametrize("kind", ASKED)
def test_a_value_is_shown_by_the_rights_that_came_with_it(kind: type, is_revoked: bool) -> None:
    member, leader = secured(), secured()
    stream = open_stream(member, kind)
    if is_revoked:
        leader.must("RoleDelete", ma.AuthRoleRequest("r"), ma.HeaderOnly, ROOT)
    leader.must("Put", m.PutRequest(b"e/1", b"secret"), m.PutResponse, ROOT)
    install(member, leader)
    assert (b"secret" in b"".join(stream.sent)) != is_revoked


def test_an_observer_of_a_standby_that_is_being_filled_again() -> None:
    member, leader = secured(), secured()
    stream = open_stream(member, Observation)
    leader.machine.standby.phase = Phase.COPYING
    install(member, leader)
    assert stream.error == COPY_INCOMPLETE
