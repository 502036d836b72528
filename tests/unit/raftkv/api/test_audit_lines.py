"""Lines of the audit log: every method has one, none has a value or a password."""

from __future__ import annotations

import base64
import itertools
import json
from dataclasses import fields
from typing import get_type_hints

import pytest

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.errors import PERMISSION_DENIED, TIMEOUT, ApiError
from etcdwire.hot import HeaderEncoder
from etcdwire.protobuf import decode, encode
from raftkv.api.access import Caller
from raftkv.api.audit.lines import (
    LEASE_EXPIRE,
    NO_SENDER,
    AuditedRequest,
    AuditFilter,
    AuditLines,
    Sender,
)
from raftkv.api.calls import BufferedBody
from raftkv.api.pages.http import HttpRequest
from raftkv.api.services import UNARY
from raftkv.replica.codecs.commands import encode_lease_expire
from tests.kit.one_member import METHODS, Answer, OneMember

KV = b"/etcdserverpb.KV/"
SECRET_FIELDS = ("value", "password", "hashedPassword")


class Sink:
    def __init__(self, *, reads: bool = False) -> None:
        self.reads = reads
        self.requests: list[AuditedRequest] = []

    def note(self, request: AuditedRequest) -> None:
        self.requests.append(request)

    def lines(self, wanted: AuditFilter | None = None) -> list[dict]:
        maker = AuditLines(wanted or AuditFilter())
        texts = [maker.line(request) for request in self.requests]
        return [json.loads(line) for line in "".join(texts).split("\n") if line]


class Gathering:
    """A call that takes its answer in pieces."""

    def begin(self, length: int) -> BufferedBody:
        return BufferedBody(self)

    def ok(self, body: bytes) -> None:
        pass


class Reply:
    is_open = True

    def __init__(self) -> None:
        self.status = 0

    def respond(self, status, headers, body) -> None:
        self.status = status

    def start(self, status, headers) -> None:
        self.status = status

    def send(self, piece) -> None: ...
    def finish(self) -> None: ...
    def abort(self) -> None: ...
    def pending_bytes(self) -> int:
        return 0

    def on_close(self, callback) -> None: ...


@pytest.fixture
def host() -> OneMember:
    host = OneMember()
    host.api.auditor.sink = Sink()
    return host


def call(host: OneMember, path: str, body: str, method: str = "POST") -> None:
    request = HttpRequest(method, path, "", {}, body.encode(), "ann", "10.0.0.1:5")
    host.api.http.handle(request, Reply())


@pytest.mark.parametrize("method", UNARY, ids=lambda method: method.path.decode())
def test_no_line_has_a_secret(method) -> None:
    message = method.request()
    for number, field in enumerate(fields(message)):
        hint = str(get_type_hints(type(message)).get(field.name))
        if "bytes" in hint or "str" in hint:
            text = "S3CRET" if field.name in SECRET_FIELDS else f"text{number}"
            plain_text = text.encode() if "bytes" in hint else text
            setattr(message, field.name, [plain_text] if "list" in hint else plain_text)
    request = AuditedRequest(method.path, encode(message), Sender("ann", "10.0.0.1:5"), 1.0)
    line = AuditLines(AuditFilter(reads=True)).line(request)
    assert "S3CRET" not in line
    if line:
        found = json.loads(line)
        assert found["user"] == "ann"
        assert found["method"] == method.path.decode().rpartition("/")[2]


def test_txn_line_lists_its_changes(host: OneMember) -> None:
    call(host, "/v3/kv/put", '{"key":"YQ==","value":"eA=="}')
    put = '{"requestPut":{"key":"Yg==","value":"eA=="}}'
    delete = '{"requestDeleteRange":{"key":"YQ==","range_end":"Yg=="}}'
    inner = f'{{"requestTxn":{{"success":[{put}]}}}}'
    call(host, "/v3/kv/txn", f'{{"success":[{delete},{inner}],"failure":[{put}]}}')
    first, second = host.api.auditor.sink.lines()
    assert (first["key"], first["keys"], first["revision"]) == ("a", 1, 2)
    assert second["changes"] == [
        {"method": "DeleteRange", "key": "a", "range_end": "b"},
        {"method": "Put", "key": "b"},
    ]
    assert (second["succeeded"], second["keys"], second["revision"]) == (True, 2, 3)


@pytest.mark.parametrize("key", [b"app/a", b'"\n\\', "ü".encode(), b"\xff"])
def test_usual_transactions_have_the_same_lines_as_others(host: OneMember, key: bytes) -> None:
    put = m.RequestOp(request_put=m.PutRequest(key, b"v"))
    refused = m.RequestOp(request_put=m.PutRequest(key, b"v", lease=7))
    delete = m.RequestOp(request_delete_range=m.DeleteRangeRequest(key))
    read = m.RequestOp(request_range=m.RangeRequest(b"other"))
    other = m.RequestOp(request_put=m.PutRequest(b"app/other", b"v"))
    branches = ([], [put], [read, put], [refused], [delete], [read], [put, other])
    for then, otherwise, version in itertools.product(branches, branches, (0, 1)):
        guard = m.Compare(m.CompareResult.EQUAL, m.CompareTarget.VERSION, b"no", version=version)
        asked = encode(m.TxnRequest([guard], then, otherwise))
        host.call_bytes(METHODS["Txn"], asked, Caller(), Answer())
        host.run_later()
    filters = AuditFilter(), AuditFilter(prefixes=(b"app/",))
    quick = [host.api.auditor.sink.lines(wanted) for wanted in filters]
    assert len(quick[0]) == 90
    for request in host.api.auditor.sink.requests:
        assert request.usual is not None
        request.usual = None
    assert quick == [host.api.auditor.sink.lines(wanted) for wanted in filters]


def test_reads_are_logged_on_request_only(host: OneMember) -> None:
    compare = '{"success":[{"requestRange":{"key":"YQ=="}}]}'
    for reads, expected in ((False, []), (True, ["Range", "Txn"])):
        host.api.auditor.sink = Sink(reads=reads)
        call(host, "/v3/kv/range", '{"key":"YQ=="}')
        call(host, "/v3/kv/txn", compare)
        assert [line["method"] for line in host.api.auditor.sink.lines()] == expected


def test_range_line_has_the_key_count(host: OneMember) -> None:
    for key in ("YQ==", "Yg=="):
        call(host, "/v3/kv/put", f'{{"key":"{key}"}}')
    host.api.auditor.sink = Sink(reads=True)
    call(host, "/v3/kv/range", '{"key":"AA==","range_end":"AA=="}')
    (line,) = host.api.auditor.sink.lines()
    assert (line["key"], line["range_end"], line["keys"]) == ("\0", "\0", 2)


def test_chunked_range_line_has_the_revision(host: OneMember) -> None:
    host.api.auditor.sink = Sink(reads=True)
    asked = encode(m.RangeRequest(b"a"))
    body = host.audit(Gathering(), KV + b"Range", asked, NO_SENDER).begin(0)
    body.send(HeaderEncoder(1, 2).encode(7, 1))
    body.send(encode(m.RangeResponse(kvs=[m.KeyValue(b"a")])))
    body.finish()
    (line,) = host.api.auditor.sink.lines()
    assert (line["revision"], line["keys"]) == (7, 1)


def test_refused_request_is_logged_with_its_error(host: OneMember) -> None:
    call(host, "/v3/kv/put", '{"value":"eA=="}')
    call(host, "/v3/lease/revoke", '{"ID":"7"}')
    first, second = host.api.auditor.sink.lines()
    assert (first["result"], first["keys"]) == ("etcdserver: key is not provided", 0)
    assert second["result"] == "etcdserver: requested lease not found"


def test_refused_txn_line_lists_its_intended_writes() -> None:
    """Also one that met its time limit: it may have been carried out."""
    put = m.RequestOp(request_put=m.PutRequest(b"a", b"S3CRET"))
    delete = m.RequestOp(request_delete_range=m.DeleteRangeRequest(b"b", b"c"))
    inner = m.RequestOp(request_txn=m.TxnRequest(failure=[delete, put]))
    message = encode(m.TxnRequest(success=[put], failure=[inner]))
    request = AuditedRequest(KV + b"Txn", message, NO_SENDER, 1.0)
    request.error = "etcdserver: permission denied"
    found = json.loads(AuditLines(AuditFilter(prefixes=(b"b",))).line(request))
    assert found["changes"] == [
        {"method": "Put", "key": "a"},
        {"method": "DeleteRange", "key": "b", "range_end": "c"},
    ]
    assert found["keys"] == 0


def test_revocation_line_lists_the_deleted_keys(host: OneMember) -> None:
    call(host, "/v3/lease/grant", '{"TTL":"60","ID":"171"}')
    call(host, "/v3/kv/put", '{"key":"/w==","lease":"171"}')
    call(host, "/v3/lease/revoke", '{"ID":"171"}')
    *_, last = host.api.auditor.sink.lines()
    assert last["leases"] == ["00000000000000ab"]
    assert last["changes"] == [{"method": "DeleteRange", "key_base64": "/w=="}]


@pytest.mark.parametrize("count", [1, 1500])
@pytest.mark.parametrize("error", [TIMEOUT, PERMISSION_DENIED])
def test_timed_out_revocation_lists_the_attached_keys(
    host: OneMember, error: ApiError, count: int
) -> None:
    host.call("LeaseGrant", m.LeaseGrantRequest(60, 7))
    for number in range(count):
        host.call("Put", m.PutRequest(b"k%d" % number, lease=7))
    host.api.auditor.sink = Sink()
    path, message = METHODS["LeaseRevoke"].path, encode(m.LeaseRevokeRequest(7))
    host.audit(Answer(), path, message, NO_SENDER).fail(error)
    lines = host.api.auditor.sink.lines()
    assert {(line["result"], line.get("keys", 0)) for line in lines} == {(error.message, 0)}
    named = sum(len(line.get("changes", ())) for line in lines)
    assert named == (count if error is TIMEOUT else 0)


@pytest.mark.parametrize(
    ("name", "kind"), [("Lock", ml.LockRequest), ("Campaign", ml.CampaignRequest)]
)
def test_cancelled_lock_request_is_logged(host: OneMember, name: str, kind: type) -> None:
    """Its key was written, and is deleted again."""
    for lease in (7, 8):
        host.call("LeaseGrant", m.LeaseGrantRequest(60, lease))
    host.call(name, kind(b"l", 7))
    host.api.auditor.sink = Sink()
    method, message, answer = METHODS[name], encode(kind(b"l", 8)), Answer()
    host.call_bytes(method, message, Caller(), answer)
    host.run_later()
    assert not host.api.auditor.sink.lines()
    answer.closed()
    (line,) = host.api.auditor.sink.lines()
    assert (line["key"], line["range_end"], line["result"]) == ("l/", "l0", "the caller gave up")


@pytest.mark.parametrize(
    ("path", "body", "counts"),
    [
        ("/v3/lock/unlock", '{"key":"YQ=="}', [1, 0]),
        ("/v3/election/resign", '{"leader":{"key":"YQ==","rev":2}}', [1, 0]),
        ("/v3/election/resign", '{"leader":{"key":"Yg=="}}', [0, 0]),
    ],
)
def test_release_line_shows_whether_the_key_existed(
    host: OneMember, path: str, body: str, counts: list[int]
) -> None:
    call(host, "/v3/kv/put", '{"key":"YQ=="}')
    for _ in counts:
        call(host, path, body)
    assert [line["keys"] for line in host.api.auditor.sink.lines()[1:]] == counts


def test_an_expiry_names_each_key_once_and_only_if_it_deleted_it(host: OneMember) -> None:
    host.must("LeaseGrant", m.LeaseGrantRequest(60, 7), m.LeaseGrantResponse)
    keys = [b"%04d" % number for number in range(2500)]
    for key in (b"moved", *keys[1:]):
        host.must("Put", m.PutRequest(key, b"", 7), m.PutResponse)
    void, due = (encode_lease_expire(term, [7]) for term in (host.term + 1, host.term))
    host.must("Put", m.PutRequest(b"moved"), m.PutResponse)
    host.must("Put", m.PutRequest(keys[0], b"", 7), m.PutResponse)
    host.api.auditor.log_expired(*map(host.apply, (void, due, due, due)))
    lines = [line for line in host.api.auditor.sink.lines() if line["method"] == "LeaseExpire"]
    assert [change["key"].encode() for line in lines for change in line["changes"]] == keys


def test_an_expiry_names_only_the_leases_that_it_ended(host: OneMember) -> None:
    for lease in (7, 8):
        host.must("LeaseGrant", m.LeaseGrantRequest(60, lease), m.LeaseGrantResponse)
    host.must("LeaseRevoke", m.LeaseRevokeRequest(7), m.LeaseRevokeResponse)
    for named in ([7, 8], [7, 8], []):
        host.api.auditor.log_expired(host.apply(encode_lease_expire(host.term, named)))
    lines = [line for line in host.api.auditor.sink.lines() if line["method"] == "LeaseExpire"]
    assert [line["leases"] for line in lines] == [["0000000000000008"]]


def ask_as(host: OneMember, login: bytes, method: str, path: str, body: bytes = b"") -> tuple:
    """User and result of a request that comes with ann's certificate, and this login."""
    request = HttpRequest(method, path, "", {b"authorization": login}, body, "ann", "10.0.0.1:5")
    host.api.http.handle(request, Reply())
    line = host.api.auditor.sink.lines()[-1]
    return line["user"], line["result"]


def basic(pair: bytes) -> bytes:
    return b"Basic " + base64.b64encode(pair)


def test_unchecked_login_does_not_hide_the_certificate_name(host: OneMember) -> None:
    assert ask_as(host, basic(b"bob:wrong"), "PUT", "/v2/keys/a") == ("ann", "ok")
    assert ask_as(host, b"stale.5", "POST", "/v3/kv/put", b'{"key":"YQ=="}') == ("ann", "ok")


def test_a_login_of_version_2_names_its_user_where_it_is_checked(host: OneMember) -> None:
    host.api.auditor.sink = Sink(reads=True)
    call(host, "/v2/auth/users/root", '{"user":"root","password":"right"}', "PUT")
    call(host, "/v2/auth/enable", "", "PUT")
    assert ask_as(host, basic(b"root:right"), "PUT", "/v2/keys/a") == ("root", "ok")
    assert ask_as(host, basic(b"root:wrong"), "PUT", "/v2/keys/a") == ("root", "HTTP 401")
    assert ask_as(host, basic(b"root:wrong"), "GET", "/v2/auth/enable") == ("ann", "ok")


def test_v2_changes_are_logged(host: OneMember) -> None:
    call(host, "/v2/keys/a", "value=S3CRET", "PUT")
    call(host, "/v2/keys/a", "", "GET")
    call(host, "/v2/keys/none", "", "DELETE")
    assert [(line["method"], line["result"]) for line in host.api.auditor.sink.lines()] == [
        ("PUT /v2/keys/a", "ok"),
        ("DELETE /v2/keys/none", "HTTP 404"),
    ]


@pytest.mark.parametrize(
    ("wanted", "expected"),
    [
        (AuditFilter(prefixes=(b"app/",)), ["Put app/a", "DeleteRange app", "Compact "]),
        (
            AuditFilter(excluded_prefixes=(b"app/",)),
            ["Put other", "DeleteRange app", "Compact "],
        ),
        (AuditFilter(prefixes=(b"app/",), excluded_prefixes=(b"app/a",)),
         ["DeleteRange app", "Compact "]),
        (AuditFilter(users=frozenset({"bob"})), []),
        (AuditFilter(excluded_users=frozenset({"ann"})), []),
    ],
)  # fmt: skip
def test_filters(wanted: AuditFilter, expected: list[str]) -> None:
    sink = Sink()
    ann = Sender("ann", "")
    for path, message in (
        (b"Put", m.PutRequest(b"app/a", b"x")),
        (b"Put", m.PutRequest(b"other", b"x")),
        (b"DeleteRange", m.DeleteRangeRequest(b"app", b"apq")),
        (b"Compact", m.CompactionRequest(3)),
    ):
        sink.note(AuditedRequest(KV + path, encode(message), ann, 1.0))
    found = [f"{line['method']} {line.get('key', '')}" for line in sink.lines(wanted)]
    assert found == expected


@pytest.mark.parametrize(
    "key", [b"app", b"app/a", b'"\n\\', "ü\ufffd".encode(), b"\xff", b"k" * 128]
)
def test_successful_put_has_the_general_description(key: bytes) -> None:
    message = encode(m.PutRequest(key, b"S3CRET"))
    general, quick = (AuditedRequest(KV + b"Put", message, NO_SENDER, 1.0) for _ in range(2))
    quick.answer = encode(m.PutResponse(m.ResponseHeader(1, 2, 1 << 40, 4)))
    for wanted in (
        AuditFilter(),
        AuditFilter(prefixes=(b"app/", b"\xff")),
        AuditFilter(excluded_prefixes=(b"app/", b"\xff")),
        AuditFilter(prefixes=(b"app",), excluded_prefixes=(b"app/a",)),
        AuditFilter(users=frozenset({"ann"})),
    ):
        expected = AuditLines(wanted).line(general)
        expected = expected.replace(',"result"', f',"revision":{1 << 40},"result"')
        assert AuditLines(wanted).line(quick) == expected


def test_long_keys_and_damaged_requests() -> None:
    sink = Sink()
    for message in (encode(m.PutRequest(b"k" * 300, b"S3CRET")), b"\x0a\xff", b"\x12\x01", b""):
        sink.note(AuditedRequest(KV + b"Put", message, NO_SENDER, 1.0))
        sink.note(AuditedRequest(KV + b"Txn", message, NO_SENDER, 1.0))
    keys = [line["key"] for line in sink.lines() if line["method"] == "Put"]
    assert keys == ["k" * 300, "", "", ""]


def test_line_has_the_response_revision(host: OneMember) -> None:
    sink = Sink()
    for revision in (1, 127, 128, 1 << 40):
        request = AuditedRequest(KV + b"Put", b"\x0a\x01a", NO_SENDER, 1.0)
        request.answer = HeaderEncoder(1, 2).encode(revision, 3)
        assert decode(m.PutResponse, request.answer).header.revision == revision
        sink.note(request)
    assert [line["revision"] for line in sink.lines()] == [1, 127, 128, 1 << 40]


@pytest.mark.parametrize("count", [25, 2500])
def test_no_key_of_an_ended_lease_is_left_out(count: int) -> None:
    keys = [b"k%d" % number for number in range(count)]
    request = AuditedRequest(LEASE_EXPIRE, b"7", NO_SENDER, 0.0)
    request.deleted = keys
    lines = [json.loads(one) for one in AuditLines(AuditFilter()).line(request).splitlines()]
    assert [change["key"].encode() for line in lines for change in line["changes"]] == keys
    assert sum(line["keys"] for line in lines) == count
    assert all(line["leases"] == ["0000000000000007"] for line in lines)


def test_no_write_of_a_transaction_is_left_out() -> None:
    member = OneMember()
    puts = [m.RequestOp(request_put=m.PutRequest(b"k%d" % number)) for number in range(100)]
    asked = m.TxnRequest(success=puts)
    request = AuditedRequest(KV + b"Txn", encode(asked), NO_SENDER, 0.0)
    request.answer = encode(member.must("Txn", asked, m.TxnResponse))
    (line,) = [json.loads(AuditLines(AuditFilter()).line(request))]
    assert [change["key"] for change in line["changes"]] == [f"k{number}" for number in range(100)]


@pytest.mark.parametrize(("number", "names"), [(1, ("NOSPACE", "WRITE")), (7, ("7", "7"))])
def test_alarms_and_permissions_have_their_kind(
    host: OneMember, number: int, names: tuple
) -> None:
    grant = {"name": "r", "perm": {"permType": number, "key": "YQ=="}}
    call(host, "/v3/maintenance/alarm", json.dumps({"action": 2, "alarm": number}))
    call(host, "/v3/auth/role/grant", json.dumps(grant))
    ended, granted = host.api.auditor.sink.lines()
    assert (ended["alarm"], granted["permission"]) == names
