"""Metrics that need more than a counter."""

from __future__ import annotations

import re
from typing import Any

from etcdwire import messages as m
from etcdwire.protobuf import encode
from raftkv.api.access import Caller
from raftkv.api.measures.metrics import render
from raftkv.api.v3.watch import WatchStream
from raftkv.replica.codecs.commands import CommandV2, MethodV2, encode_expire, encode_v2
from tests.kit.one_member import OneMember, Stream


def read(member: Any, name: str) -> int:
    found = re.search(
        rf"^{name} (\d+)$", render(member.api.http.metric_sources).decode(), re.MULTILINE
    )
    assert found is not None
    return int(found[1])


def test_expired_keys_of_v2() -> None:
    member = OneMember()
    for name in "ab":
        member.apply(encode_v2(CommandV2(MethodV2.SET, f"/{name}", expires_ms=5, now_ms=1)))
    assert read(member, "etcd_debugging_store_expires_total") == 0
    member.apply(encode_expire(6))
    assert read(member, "etcd_debugging_store_expires_total") == 2


def test_unread_events_count_as_pending() -> None:
    member, stream = OneMember(), Stream()
    watch = WatchStream(member.api.watch, stream, Caller())  # type: ignore[arg-type]
    watch.receive(encode(m.WatchRequest(create_request=m.WatchCreateRequest(b"k"))))
    name = "etcd_debugging_mvcc_pending_events_total"
    stream.is_read = False
    for _ in range(20):
        member.must("Put", m.PutRequest(b"k", b"v" * 900_000), m.PutResponse)
        member.deliver_once()
    assert 5 < read(member, name) < 20
    stream.is_read = True
    member.deliver()
    assert read(member, name) == 0
