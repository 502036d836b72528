"""What load balancers ask."""

from __future__ import annotations

import json

import pytest

from etcdwire.errors import Code
from etcdwire.messages import AlarmType
from etcdwire.protobuf import decode, encode
from raftkv.api.access import Caller
from raftkv.api.v3 import health as grpc_health
from raftkv.api.v3.health import HealthCheckRequest, HealthCheckResponse, Status
from raftkv.values import NO_MEMBER
from tests.kit.one_member import OneMember, Stream
from tests.unit.raftkv.server.protocols.test_http1 import Talk


def ask(member: OneMember, line: str) -> tuple[int, bytes]:
    """(status, body)."""
    talk = Talk(member.api.http.handle)
    head, _, body = talk.say(f"{line} HTTP/1.0\r\n\r\n".encode()).partition(b"\r\n\r\n")
    return int(head.split()[1]), body


def test_haproxy_default_check_succeeds() -> None:
    assert ask(OneMember(), "OPTIONS /") == (200, b"")
    assert ask(OneMember(), "OPTIONS *") == (200, b"")


def test_serializable_health_needs_no_leader() -> None:
    member = OneMember()
    member.leader_id = NO_MEMBER
    assert ask(member, "GET /health")[0] == 503
    assert ask(member, "GET /health?serializable=false")[0] == 503
    status, body = ask(member, "GET /health?serializable=true")
    assert (status, json.loads(body)) == (200, {"health": "true"})


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/health", 503),
        ("/health?serializable=true", 503),
        ("/health?exclude=NOSPACE", 503),
        ("/health?exclude=NOSPACE&exclude=CORRUPT", 200),
        ("/readyz", 503),
        ("/readyz?exclude=data_corruption", 200),
        ("/readyz/data_corruption?exclude=data_corruption", 503),
        ("/livez", 200),
    ],
)
def test_health_can_exclude_alarms(path: str, status: int) -> None:
    member = OneMember()
    for kind in (AlarmType.NOSPACE, AlarmType.CORRUPT):
        member.machine.state.alarms.activate(member.member_id, kind)
    assert ask(member, f"GET {path}")[0] == status


def test_a_member_above_its_quota_is_not_healthy_before_its_alarm_comes() -> None:
    member = OneMember()
    member.is_full = True
    assert ask(member, "GET /health")[0] == 503
    assert ask(member, "GET /health?exclude=NOSPACE")[0] == 200


def test_learner_is_not_ready() -> None:
    member = OneMember()
    member.is_learner = True
    status, body = ask(member, "GET /readyz")
    assert (status, b"[-]non_learner failed: not supported for learner" in body) == (503, True)
    assert ask(member, "GET /readyz?exclude=non_learner")[0] == 200
    assert ask(member, "GET /livez")[0] == 200


def test_grpc_health_check() -> None:
    member = OneMember()
    answer = member.must("Check", HealthCheckRequest(), HealthCheckResponse)
    assert answer.status == Status.SERVING
    error = member.call("Check", HealthCheckRequest("etcdserverpb.KV")).error
    assert error is not None
    assert (error.code, error.message) == (Code.NOT_FOUND, "unknown service")


@pytest.mark.parametrize(("service", "status"), [("", 1), ("x", 3)])
def test_grpc_health_watch_stays_open(service: str, status: int) -> None:
    stream = Stream()
    grpc_health.HealthStream(OneMember(), stream, Caller()).receive(
        encode(HealthCheckRequest(service))
    )
    assert [decode(HealthCheckResponse, sent).status for sent in stream.sent] == [status]
    assert stream.is_open


def test_only_a_path_that_can_be_cleaned_is_redirected() -> None:
    assert ask(OneMember(), "GET /v2/keys/a/..")[0] == 301
    assert ask(OneMember(), "GET /v2/keys/a/..%0A")[0] == 404
