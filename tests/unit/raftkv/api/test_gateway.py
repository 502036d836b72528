"""Errors of the JSON gateway, as clients of any etcd read them."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest

from tests.kit.one_member import OneMember
from tests.unit.raftkv.server.protocols.test_http1 import Talk


def ask(path: str, body: bytes) -> tuple[int, Any]:
    """(status, document)."""
    talk = Talk(OneMember().api.http.handle)
    head = b"POST %s HTTP/1.0\r\nContent-Length: %d\r\n\r\n" % (path.encode(), len(body))
    head, _, answer = talk.say(head + body).partition(b"\r\n\r\n")
    return int(head.split()[1]), json.loads(answer)


@pytest.mark.parametrize(
    ("path", "body", "status", "code", "message"),
    [
        ("kv/put", b"{}", 400, 3, "etcdserver: key is not provided"),
        ("auth/enable", b"{}", 400, 9, "etcdserver: root user does not exist"),
        ("lease/revoke", b'{"ID": 7}', 404, 5, "etcdserver: requested lease not found"),
    ],
)
def test_error_has_the_old_and_new_json_fields(
    path: str, body: bytes, status: int, code: int, message: str
) -> None:
    found = ask(f"/v3/{path}", body)
    assert found == (status, {"code": code, "message": message, "error": message})


def test_stream_error_has_the_old_and_new_json_fields() -> None:
    _, found = ask("/v3/maintenance/snapshot", b"{}")
    expected = {"code": 14, "grpc_code": 14, "message": "there is no disk here"}
    assert expected.items() <= found["error"].items()


KEEP_ALIVE = b"POST /v3/lease/keepalive HTTP/1.1\r\nHost: x\r\n"


def renewed(answer: bytes) -> list[str]:
    """The leases that an answer names."""
    return re.findall(r'"ID":"(\d+)"', answer.decode())


def test_one_request_keeps_several_leases_alive() -> None:
    body = b'{"ID":1}\n{"ID":"2"}{"ID":3}'
    talk = Talk(OneMember().api.http.handle)
    answer = talk.say(KEEP_ALIVE + b"Content-Length: %d\r\n\r\n" % len(body) + body)
    assert renewed(answer) == ["1", "2", "3"]
    assert answer.endswith(b"\r\n0\r\n\r\n")


def test_each_keep_alive_is_answered_when_it_comes() -> None:
    talk = Talk(OneMember().api.http.handle)
    talk.say(KEEP_ALIVE + b"Transfer-Encoding: chunked\r\n\r\n")
    for lease in (b"1", b"2"):
        assert renewed(talk.say(b'8\r\n{"ID":%b}\r\n' % lease)) == [lease.decode()]
    assert talk.say(b"0\r\n\r\n") == b"0\r\n\r\n"


@pytest.mark.parametrize(
    ("body", "status"), [(b"", 200), (b'{"ID":"x"}', 400), (b'{"ID":7', 400), (b"[]", 400)]
)
def test_nothing_is_kept_alive_without_a_lease(body: bytes, status: int) -> None:
    talk = Talk(OneMember().api.http.handle)
    answer = talk.say(KEEP_ALIVE + b"Content-Length: %d\r\n\r\n" % len(body) + body)
    assert answer.startswith(b"HTTP/1.1 %d " % status)
    assert not renewed(answer)
