"""A refused request is forgotten: errors that all requests share must not keep what they met."""

from __future__ import annotations

import gc
import weakref
from typing import Any

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire.protobuf import Message
from raftkv.api.access import Caller
from raftkv.api.pages.http import HttpRequest
from tests.kit.one_member import METHODS, HttpAnswer, OneMember


@pytest.mark.parametrize(
    ("name", "request_"),
    [
        ("Put", m.PutRequest(b"", b"v")),
        ("Put", m.PutRequest(b"k", b"v", lease=7)),
        ("Range", m.RangeRequest(b"k", revision=99)),
        ("Txn", m.TxnRequest(success=[m.RequestOp(request_put=m.PutRequest(b"k", lease=7))])),
        ("Compact", m.CompactionRequest(99)),
        ("LeaseRevoke", m.LeaseRevokeRequest(7)),
        ("UserGet", ma.AuthUserNameRequest("nobody")),
        ("RoleDelete", ma.AuthRoleRequest("none")),
        ("AuthEnable", ma.Nothing()),
    ],
)
def test_refusal_leaks_no_memory(name: str, request_: Message) -> None:
    member = OneMember()
    assert member.call(name, request_).error is not None
    gone = weakref.ref(member)
    del member
    gc.collect()
    assert gone() is None


def test_malformed_message_is_refused_on_a_retry() -> None:
    """It is decoded only once this member knows the login."""
    member = OneMember()
    member.machine.state.auth.enabled = True
    answer = member.call_bytes(METHODS["Put"], b"\xff\xff", Caller("ahead.99"))
    member.machine.state.auth.enabled = False
    member.deliver()
    assert answer.error is not None
    assert answer.error.message.startswith("grpc: error unmarshalling request")


@pytest.mark.parametrize(
    ("path", "query", "body"),
    [
        ("/v2/keys/k", "ttl=" + "9" * 5000, b""),
        ("/v2/keys/k", "prevIndex=" + "9" * 5000, b""),
        ("/v3/kv/put", "", b"[" * 600 + rb'"\ud800"' + b"]" * 600),
        ("/v3/maintenance/downgrade", "", b'{"version":"3.%b"}' % (b"9" * 5000)),
    ],
    ids=["ttl", "index", "nested", "version"],
)
def test_what_is_beyond_python_s_own_limits_is_refused(path: str, query: str, body: bytes) -> None:
    member: Any = OneMember()
    answer: Any = HttpAnswer()
    member.api.http.handle(HttpRequest("POST", path, query, {}, body), answer)
    assert answer.status == 400
