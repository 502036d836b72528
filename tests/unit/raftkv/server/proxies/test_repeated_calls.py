"""A read that the gRPC proxy repeats is answered by the second member alone."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from etcdwire import messages as m
from etcdwire.http.grpc import frame
from etcdwire.http.http2_client import ClientStream
from etcdwire.http.http2_head import Head
from etcdwire.protobuf import encode
from raftkv.proxy.namespace import Namespace
from raftkv.server.proxies import grpc

RANGE = b"/etcdserverpb.KV/Range"


@pytest.mark.parametrize(
    ("path", "answer"),
    [
        (RANGE, m.RangeResponse(kvs=[m.KeyValue(b"n/k", value=b"x" * 60)], count=1)),
        (b"/etcdserverpb.Cluster/MemberList", m.MemberListResponse(members=[m.Member(1)])),
    ],
)
def test_an_answer_that_breaks_off_anywhere_leaves_no_trace(path: bytes, answer: Any) -> None:
    whole = frame(encode(answer))
    expected = passed_on(path, b"", whole)
    assert expected
    for size in range(1, len(whole)):
        assert passed_on(path, whole[:size], whole) == expected, size


def passed_on(path: bytes, first: bytes, second: bytes) -> list[bytes]:
    proxy: Any = SimpleNamespace(
        namespace=Namespace(b"n/"),
        directory=SimpleNamespace(endpoints=("a", "b")),
        options=SimpleNamespace(advertised="proxy"),
    )
    connection = Mock(pending_bytes=lambda: 0, policy=SimpleNamespace(streams_max=10))
    codec = grpc.ProxiedCalls(connection, proxy, Mock())
    codec.session = session = Mock(pending_bytes=lambda _: 0)
    codec._link = link = Mock()
    codec.on_open(1, Head(b"POST", path, {}))
    call = link.start.call_args.args[0]
    call.answered(ClientStream(0, data=bytearray(first)))
    call.lost(was_sent=True)
    call.answered(ClientStream(0, data=bytearray(second), is_ended=True))
    return [sent.args[1] for sent in session.send_data.call_args_list]
