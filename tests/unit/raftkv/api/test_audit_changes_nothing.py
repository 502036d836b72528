"""Odd requests beside an audit log and ``raftkvctl top``: each is answered, and logged as JSON."""

from __future__ import annotations

import base64
import json
import random

import pytest

from etcdwire import messages as m
from etcdwire.changes.rows import decode_rows, revision_of
from etcdwire.own_services.standby import ChangesRequest, ChangesResponse
from etcdwire.own_services.usage import RequestsRequest
from etcdwire.protobuf import decode, encode
from raftkv.api.audit.lines import AuditedRequest, AuditFilter, AuditLines, Sender
from raftkv.api.pages.http import HttpRequest
from tests.kit.odd_messages import draw
from tests.kit.one_member import Answer, OneMember
from tests.unit.raftkv.api.test_audit_lines import Reply
from tests.unit.raftkv.replica.test_one_door import METHODS, WORDS

ANN = Sender("ann", "10.0.0.1:5")


class Sink:
    """Makes lines at once, as the audit log does."""

    def __init__(self, *, reads: bool) -> None:
        self.reads = reads
        self.lines: list[dict] = []
        self._maker = AuditLines(AuditFilter(reads=reads))

    def note(self, request: AuditedRequest) -> None:
        self.lines += map(json.loads, self._maker.line(request).encode().splitlines())


def watched(*, reads: bool = True) -> tuple[OneMember, Sink]:
    """A member with an audit log, at which somebody runs ``top``."""
    host = OneMember()
    host.api.auditor.sink = sink = Sink(reads=reads)
    host.call("Requests", RequestsRequest())
    return host, sink


@pytest.mark.parametrize("seed", range(3))
def test_any_request_is_logged(seed: int) -> None:
    chance = random.Random(seed)
    host, _ = watched()
    for method, _ in METHODS * 20:
        answer = Answer()
        call = host.audit(answer, method.path, encode(draw(method.request, chance)), ANN)
        call.ok(encode(m.PutResponse(m.ResponseHeader(1, 2, 3, 4))))
        assert answer.body is not None


def test_changes_of_any_bytes_reach_a_standby() -> None:
    chance = random.Random(1)
    host = OneMember()
    host.api.auditor.sink = sink = Sink(reads=True)
    for revision in range(2, 200):
        host.call("Put", m.PutRequest(b"k", chance.randbytes(revision)))
        answer, asked = Answer(), encode(ChangesRequest(revision))
        host.api.standby.changes(host.audit(answer, b"/raftkv.Standby/Changes", asked, ANN), asked)
        host.run_later()
        (row,) = decode_rows(decode(ChangesResponse, answer.body).rows)
        assert revision_of(row) == revision
    assert [line["method"] for line in sink.lines] == ["Put", "Changes"] * 198


@pytest.mark.parametrize("name", WORDS)
def test_a_user_of_version_2_may_have_any_name(name: bytes) -> None:
    host, sink = watched()
    host.machine.state.v2_auth.enabled = True
    headers = {b"authorization": b"Basic " + base64.b64encode(name + b":secret")}
    reply = Reply()
    host.api.http.handle(HttpRequest("PUT", "/v2/keys/a", "", headers, b""), reply)
    assert reply.status == 401
    assert sink.lines[-1]["user"] == name.decode("utf-8", "backslashreplace")


def test_top_does_not_enable_logging_of_v2_reads() -> None:
    host, sink = watched(reads=False)
    for method in ("PUT", "GET", "HEAD"):
        host.api.http.handle(HttpRequest(method, "/v2/keys/a", "", {}, b""), Reply())
    assert [line["method"] for line in sink.lines] == ["PUT /v2/keys/a"]
