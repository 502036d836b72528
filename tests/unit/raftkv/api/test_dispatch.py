"""Every method behaves alike over every transport, under every condition that the dispatcher checks."""

from __future__ import annotations

import base64
import json
from dataclasses import dataclass, field

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from etcdwire import messages_lock as ml
from etcdwire.errors import HTTP_STATUS, Code
from etcdwire.http import grpc
from etcdwire.protobuf import encode
from etcdwire.texts.json_v3 import dumps
from kvclient.connections.connection import request_headers
from raftkv.api.access import Caller, Level
from raftkv.api.measures import metrics
from raftkv.api.services import STREAMED, UNARY, UNARY_BY_PATH
from raftkv.server.settings.client_policy import ClientPolicy
from raftkv.values import NO_MEMBER
from tests.kit.client_end import ClientEnd

PUT = UNARY_BY_PATH[b"/etcdserverpb.KV/Put"]
WATCH = STREAMED[b"/etcdserverpb.Watch/Watch"]
OBSERVE = STREAMED[b"/v3electionpb.Election/Observe"]
KEEP_ALIVE = STREAMED[b"/etcdserverpb.Lease/LeaseKeepAlive"]
LOCK = UNARY_BY_PATH[b"/v3lockpb.Lock/Lock"]
ROOT = Caller("", "root")
CASES = [
    pytest.param(method, transport, id=f"{method.path.decode()[1:]}-{transport}")
    for method in (*UNARY, *STREAMED.values())
    for transport in ("grpc", "json")
    if transport == "grpc" or method.gateway
]
ENDLESS = [
    pytest.param(method, transport, id=f"{method.path.decode()[1:]}-{transport}")
    for method in STREAMED.values()
    for transport in ("grpc", "json")
    if method.is_endless and (transport == "grpc" or method.gateway)
]
TRANSPORTS = pytest.mark.parametrize("transport", ["grpc", "json"])


@dataclass
class Member:
    """One member behind a real HTTP/2 connection."""

    end: ClientEnd = field(default_factory=lambda: ClientEnd(ClientPolicy(), speaks_http2=True))

    @property
    def host(self):
        return self.end.host

    def send(self, headers, body, *, end=True):
        session = self.end.session
        stream = session.streams[session.request(headers, body, end=end)]
        self.end.connection.data_received(session.take_output())
        self.end.loop.run(0.1)
        return stream

    def post(self, path, body, **metadata):
        headers = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", path.encode())]
        headers += [(b"grpc-metadata-" + k.encode(), v.encode()) for k, v in metadata.items()]
        return self.send(tuple(headers), body)

    def open(self, method, transport, request=None, **metadata):
        request = request or method.request()
        if transport == "json":
            return self.post(f"/v3{method.gateway}", dumps(request), **metadata)
        pairs = tuple((name.encode(), value.encode()) for name, value in metadata.items())
        headers = request_headers(b"http", b"x", method.path, pairs)
        return self.send(headers, grpc.frame(encode(request)))

    def send_body(self, method, transport, body, timeout=None):
        if transport == "grpc":
            headers = request_headers(b"http", b"x", method.path, ())
        else:
            path = f"/v3{method.gateway}".encode()
            headers = ((b":method", b"POST"), (b":scheme", b"http"), (b":path", path))
        if timeout is not None:
            self.host.scheduler.call_later = self.end.loop.call_later
            headers += ((b"grpc-timeout", timeout),)
        return self.send(headers, body)

    def call(self, method, transport, request=None, **metadata):
        """Return the call's gRPC code; None while it is open."""
        return code_of(self.open(method, transport, request, **metadata))

    def enable_auth(self):
        """Return the token of a user who may read and write the keys below `e/`."""
        must = self.host.must
        for name in ("root", "user"):
            must("UserAdd", ma.AuthUserAddRequest(name, "p"), ma.HeaderOnly)
            must("RoleAdd", ma.AuthRoleAddRequest(name), ma.HeaderOnly)
            must("UserGrantRole", ma.AuthUserGrantRoleRequest(name, name), ma.HeaderOnly)
        grant = ma.AuthRoleGrantPermissionRequest("user", ma.Permission(2, b"e/", b"e0"))
        must("RoleGrantPermission", grant, ma.HeaderOnly)
        must("AuthEnable", ma.Nothing(), ma.HeaderOnly)
        login = ma.AuthenticateRequest("user", "p")
        return must("Authenticate", login, ma.AuthenticateResponse).token

    def read_metric(self, name):
        lines = metrics.render(self.host.api.http.metric_sources).decode().splitlines()
        return next(int(line.split()[-1]) for line in lines if line.startswith(f"{name} "))


def serialize(request, transport):
    return grpc.frame(encode(request)) if transport == "grpc" else dumps(request)


def code_of(stream):
    if not stream.is_ended:
        return None
    if b"grpc-status" in stream.headers:
        return Code(int(stream.headers[b"grpc-status"]))
    return Code(json.loads(stream.data.splitlines()[-1]).get("code", 0))


@pytest.mark.parametrize(("method", "transport"), CASES)
def test_a_call_that_requires_a_leader_fails_at_once_without_one(method, transport):
    member = Member()
    member.host.leader_id = NO_MEMBER
    stream = member.open(method, transport, hasleader="true")
    assert code_of(stream) == Code.UNAVAILABLE
    if transport == "json":
        assert stream.headers[b":status"] == b"503"
        assert json.loads(stream.data)["message"] == "etcdserver: no leader"
    counter = member.host.metrics.methods[method.path]
    assert (counter.started, counter.ok, counter.failed) == (1, 0, {Code.UNAVAILABLE: 1})


@pytest.mark.parametrize(("method", "transport"), CASES)
def test_a_method_checks_the_permission_that_it_declares(method, transport):
    member = Member()
    token = member.enable_auth()
    if method is WATCH:  # as in etcd, the stream stays open and each watch is refused
        create = m.WatchRequest(m.WatchCreateRequest(b"k"))
        assert b"invalid auth token" in member.open(method, transport, create, token="x").data
        return
    request = m.RangeRequest(b"k") if method.request is m.RangeRequest else None
    unknown = member.call(method, transport, request, token="x")
    assert (unknown == Code.UNAUTHENTICATED) == (method.level is not Level.OPEN)
    if method.level is Level.ROOT:
        assert member.call(method, transport, token=token) == Code.PERMISSION_DENIED


@pytest.mark.parametrize(("method", "transport"), CASES)
def test_every_call_is_counted_once(method, transport):
    member = Member()
    member.call(method, transport)
    member.host.deliver_once()
    member.end.abort()
    counter = member.host.metrics.methods[method.path]
    member.host.later.clear()  # a long poll holds its call
    assert counter.started == counter.ok + sum(counter.failed.values()) == 1


@TRANSPORTS
def test_traffic_metrics_count_messages_and_nothing_else(transport):
    member = Member()
    request = m.PutRequest(b"key", b"value")
    for _ in range(5):
        assert member.call(PUT, transport, request) == Code.OK
    member.send(((b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/metrics")), b"")
    response = member.host.call("Put", request).body
    assert member.host.metrics.methods[PUT.path].ok == 5
    traffic = "etcd_network_client_grpc_{}_bytes_total"
    assert member.read_metric(traffic.format("received")) == 5 * len(encode(request))
    assert member.read_metric(traffic.format("sent")) == 5 * len(response)


@TRANSPORTS
def test_ranges_and_transactions_have_etcds_counters(transport):
    member = Member()
    member.call(UNARY_BY_PATH[b"/etcdserverpb.KV/Range"], transport, m.RangeRequest(b"k"))
    member.call(UNARY_BY_PATH[b"/etcdserverpb.KV/Txn"], transport)
    assert member.read_metric("etcd_mvcc_range_total") == 1
    assert member.read_metric("etcd_mvcc_txn_total") == 1


def test_a_stream_to_an_unknown_service_is_refused_before_it_ends():
    path = b"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
    stream = Member().send(request_headers(b"http", b"x", path, ()), grpc.frame(b""), end=False)
    assert code_of(stream) == Code.UNIMPLEMENTED


@TRANSPORTS
def test_observe_outlives_its_token_but_not_its_right(transport):
    member = Member()
    token = member.enable_auth()
    host = member.host
    stream = member.open(OBSERVE, transport, ml.LeaderRequest(b"e"), token=token)

    def change_users(name, request):
        host.must(name, request, ma.HeaderOnly, ROOT)
        host.subscribers.deliver()
        member.end.loop.run(0.1)

    host.now_ms += 24 * 3600 * 1000
    change_users("UserAdd", ma.AuthUserAddRequest("another", "p"))
    assert code_of(stream) is None
    change_users("UserRevokeRole", ma.AuthUserRevokeRoleRequest("user", "user"))
    assert code_of(stream) == Code.PERMISSION_DENIED


@pytest.mark.parametrize(
    ("size", "code"),
    [(15_000, Code.OK), (16_000, Code.INVALID_ARGUMENT), (600_000, Code.RESOURCE_EXHAUSTED)],
)
def test_json_has_the_size_limits_of_grpc_however_it_escapes(size, code):
    member = Member()
    member.host.limits.max_request_bytes = 15_728
    value = base64.b64encode((b"\xff" + bytes(2)) * (size // 3)).replace(b"/", rb"\/")
    stream = member.post("/v3/kv/put", b'{"key":"aw==","value":"%b"}' % value)
    assert code_of(stream) == code
    assert int(stream.headers[b":status"]) == HTTP_STATUS[code]


def test_a_json_stream_error_has_the_fields_that_lua_resty_etcd_reads():
    member = Member()
    stream = member.open(
        WATCH, "json", m.WatchRequest(m.WatchCreateRequest(b"k")), hasleader="true"
    )
    member.host.api.dispatcher.end_streams_needing_leader()
    member.end.loop.run(0.1)
    assert json.loads(stream.data.splitlines()[-1])["error"] == {
        "code": 14,
        "grpc_code": 14,
        "http_code": 503,
        "http_status": "Service Unavailable",
        "message": "etcdserver: no leader",
    }


@pytest.mark.parametrize(("method", "transport"), ENDLESS)
@pytest.mark.parametrize("end", ["deadline", "shutdown"])
def test_a_stream_ends_with_the_same_code(method, transport, end):
    member = Member()
    request = ml.LeaderRequest(b"e") if method is OBSERVE else method.request()
    stream = member.send_body(method, transport, serialize(request, transport), b"1S")
    assert code_of(stream) is None
    if end == "shutdown":
        member.host.api.dispatcher.stop()
    member.end.loop.run(1)
    code = Code.UNAVAILABLE if end == "shutdown" else Code.DEADLINE_EXCEEDED
    assert code_of(stream) == code
    assert member.host.metrics.methods[method.path].failed == {code: 1}


@pytest.mark.parametrize(("method", "transport"), ENDLESS)
def test_no_stream_starts_during_a_shutdown(method, transport):
    member = Member()
    member.host.api.dispatcher.stop()
    assert member.call(method, transport) == Code.UNAVAILABLE


@pytest.mark.parametrize(
    ("transport", "code"), [("grpc", Code.UNAVAILABLE), ("json", Code.DEADLINE_EXCEEDED)]
)
def test_a_lock_request_leaves_the_queue_at_its_deadline(transport, code):
    """Over gRPC the code differs, because etcd's Go client would repeat the call."""
    member = Member()
    host = member.host
    for lease in (1, 2):
        host.must("LeaseGrant", m.LeaseGrantRequest(60, lease), m.LeaseGrantResponse)
    assert member.call(LOCK, transport, ml.LockRequest(b"l", 1)) == Code.OK
    stream = member.send_body(
        LOCK, transport, serialize(ml.LockRequest(b"l", 2), transport), b"1S"
    )
    member.end.loop.run(0.8)
    assert code_of(stream) is None
    member.end.loop.run(0.2)
    assert code_of(stream) == code
    assert host.must("Range", m.RangeRequest(b"l/", b"l0"), m.RangeResponse).count == 1
    assert host.metrics.methods[LOCK.path].failed == {code: 1}


@pytest.mark.parametrize("method", [PUT, WATCH])
def test_json_refuses_a_malformed_timeout(method):
    stream = Member().send_body(method, "json", b"{}", b"soon")
    assert json.loads(stream.data)["message"] == "invalid grpc-timeout: soon"
    assert stream.headers[b":status"] == b"400"


@pytest.mark.parametrize(
    ("transport", "tail", "code"),
    [
        ("grpc", grpc.frame(b"\xff"), Code.INTERNAL),
        ("grpc", b"\x01" + bytes(4), Code.INTERNAL),
        ("grpc", b"\x00\x7f\x00\x00\x00", Code.RESOURCE_EXHAUSTED),
        ("json", b'{"ID":[}', Code.INVALID_ARGUMENT),
        ("json", b"}", Code.INVALID_ARGUMENT),
        ("json", b'{"ID', Code.INVALID_ARGUMENT),
    ],
)
def test_valid_messages_are_answered_before_a_malformed_one_ends_the_call(transport, tail, code):
    member = Member()
    host, asked = member.host, []
    ask_lease, host.ask_lease = host.ask_lease, lambda *question: asked.append(question)
    valid = serialize(m.LeaseKeepAliveRequest(7), transport)
    stream = member.send_body(KEEP_ALIVE, transport, 2 * valid + tail)
    for question in asked:  # the leader answers later
        ask_lease(*question)
    member.end.loop.run(0.1)
    assert code_of(stream) == code
    assert host.metrics.methods[KEEP_ALIVE.path].sent == 2


def test_calls_of_one_read_share_a_batch_only_with_the_same_credentials():
    member = Member()
    token, session = member.enable_auth().encode(), member.end.session
    propose, sizes, streams = member.host.propose_all, [], []

    def count_and_propose(commands, waiters):
        sizes.append(len(commands))
        propose(commands, waiters)

    member.host.propose_all = count_and_propose
    calls = (token, b"e/1"), (token, b"other"), (token, b"e/2"), (b"bad", b"e/3"), (token, b"e/4")
    for number, (credentials, key) in enumerate(calls):
        metadata = (b"token", credentials), (b"grpc-timeout", b"%dS" % (9 + number))
        headers = request_headers(b"http", b"x", PUT.path, metadata)
        body = serialize(m.PutRequest(key), "grpc")
        streams.append(session.streams[session.request(headers, body, end=True)])
    member.end.connection.data_received(session.take_output())
    member.end.loop.run(0.1)
    codes = [code_of(stream) for stream in streams]
    assert codes == [Code.OK, Code.PERMISSION_DENIED, Code.OK, Code.UNAUTHENTICATED, Code.OK]
    assert sizes == [2, 1]
