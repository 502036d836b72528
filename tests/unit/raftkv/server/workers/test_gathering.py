"""Which calls a worker passes on together, and which go alone."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from etcdwire import messages as m
from etcdwire.http import grpc
from etcdwire.http.hpack import HeaderBlock
from etcdwire.http.http2_head import Head, HeadReader
from etcdwire.protobuf import Message, encode
from raftkv.api.services import UNARY_BY_PATH
from raftkv.server.workers import frames as f
from raftkv.server.workers.relays import Gathering, RelayedCalls
from tests.kit.stored_member import SteppedLoop

PUT = m.RequestOp(request_put=m.PutRequest(b"a", b"1"))
GET = m.RequestOp(request_range=m.RangeRequest(b"a"))


class Link:
    def __init__(self) -> None:
        self.output: list[bytes] = []
        self.gather = lambda: None

    def touch(self) -> None:
        pass


@pytest.mark.parametrize(
    ("kind", "message", "expected"),
    [
        (f.PUTS, m.PutRequest(b"a", b"1"), f.PUTS),
        (f.PUTS, m.PutRequest(b"a", b"1", lease=7), f.PUTS),
        (f.PUTS, m.PutRequest(b"a", b"1", prev_kv=True), f.PUTS),
        (f.PUTS, m.PutRequest(b"", b"1"), f.PUTS),
        (f.RANGES, m.RangeRequest(b"a"), f.RANGES),
        (f.RANGES, m.RangeRequest(b"a", serializable=True), f.RANGES),
        (f.RANGES, m.RangeRequest(b"a", b"b"), 0),
        (f.RANGES, m.RangeRequest(b"a", limit=1), f.RANGES),
        (f.RANGES, m.RangeRequest(b"a", limit=1, serializable=True), f.RANGES),
        (f.RANGES, m.RangeRequest(b"a", limit=1, revision=1), 0),
        (f.RANGES, m.RangeRequest(b"a", b"b", limit=1), 0),
        (f.RANGES, m.RangeRequest(), 0),
        (f.TXNS, m.TxnRequest(success=[PUT, GET]), f.TXNS),
        (f.TXNS, m.TxnRequest(success=[GET]), 0),
        (f.TXNS, m.TxnRequest(success=[PUT, GET, GET]), 0),
    ],
)
def test_only_short_calls_are_gathered(kind: int, message: Message, expected: int) -> None:
    link = Link()
    gathering = Gathering(cast(Any, link), cast(Any, SimpleNamespace(max_txn_ops=2)))
    data = encode(message)
    assert gathering.take(kind, 5, 2, 9, data) == bool(expected)
    link.gather()
    if not expected:
        assert link.output == []
        return
    found = []
    reader = f.Reader()
    reader.feed(b"".join(link.output))
    reader.read(lambda *frame: found.append(frame))
    ((found_kind, _, _, _, body),) = found
    assert found_kind == expected
    connection, slot, request, passed_on, txn = f.load_values(body)
    assert (connection, slot, request, passed_on) == (5, 2, 9, data)
    assert (txn is not None) == (kind == f.TXNS)


def relay_to(link: Link) -> RelayedCalls:
    connection: Any = SimpleNamespace(loop=SteppedLoop())
    settings = SimpleNamespace(
        max_request_bytes=1 << 20, unary_methods=UNARY_BY_PATH, max_txn_ops=128
    )
    gathering = Gathering(cast(Any, link), cast(Any, settings))
    calls = RelayedCalls(connection, cast(Any, link), 1, cast(Any, settings), gathering, print)
    calls.begin(cast(Any, SimpleNamespace(header_list_bytes=0, streams={})))
    return calls


def test_calls_with_different_deadlines_share_a_frame() -> None:
    """etcd's client for Go sends the time that is left with each call."""
    link, heads = Link(), HeadReader()
    calls = relay_to(link)
    common = (b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/etcdserverpb.KV/Put")
    for number in range(3 * f.SLOTS):
        fields = (b"content-type", b"application/grpc"), (b"grpc-timeout", b"%dS" % (9 + number))
        head = heads.read(HeaderBlock(common + fields), calls.classify)
        calls.on_request(2 * number + 1, head, grpc.frame(encode(PUT.request_put)))
    link.gather()
    kinds = []
    reader = f.Reader()
    reader.feed(b"".join(link.output))
    reader.read(lambda kind, *_: kinds.append(kind))
    assert kinds == [f.HEAD, f.PUTS]


def test_calls_keep_their_headers_when_others_take_the_slots() -> None:
    """Requests of many users may come over one connection, through a proxy."""
    link = Link()
    calls = relay_to(link)
    count = 3 * f.SLOTS
    for number in range(count):
        head = Head(
            b"POST",
            b"/etcdserverpb.KV/Put",
            {b"content-type": b"application/grpc", b"token": b"%d" % number},
        )
        calls.classify(head)
        message = encode(m.PutRequest(b"a", b"%d" % number))
        calls.on_request(2 * number + 1, head, grpc.frame(message))
    link.gather()
    tokens: dict[int, bytes] = {}
    seen = []

    def take(kind: int, slot: int, _: int, __: int, body: bytes) -> None:
        if kind == f.HEAD:
            tokens[slot] = f.load_values(body)[2][b"token"]
        else:
            values = iter(f.load_values(body))
            for _, place, _, message, _ in zip(*[values] * 5, strict=True):
                assert message.endswith(tokens[place])
                seen.append(message)

    reader = f.Reader()
    reader.feed(b"".join(link.output))
    while reader.read(take):
        pass
    assert len(seen) == count
