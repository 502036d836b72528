"""What is fed with bytes, which errors it may raise, and inputs to begin from.

A target takes any bytes. It returns, or raises one of its declared errors; anything else is a
find. Where a parser has a writer, what was read is written and read again: it must be the same.
"""

from __future__ import annotations

import hashlib
import io
import struct
import tempfile
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.errors import Code, RequestError
from etcdwire.http import frames as f
from etcdwire.http import grpc
from etcdwire.http.hpack import Decoder, HpackError, encode_headers
from etcdwire.http.http2 import ServerSession
from etcdwire.http.http2_client import ClientSession
from etcdwire.messages_auth import AuthRoleGrantPermissionRequest
from etcdwire.protobuf import DecodeError, decode, encode
from etcdwire.texts import json_v3
from raftkv.api.access import Caller
from raftkv.api.pages.http import HttpReply, HttpRequest
from raftkv.api.services import RANGE_STREAM_PATH, UNARY
from raftkv.api.v2.keys import parse
from raftkv.auth.jwt import JwtTokens
from raftkv.backend.errors import CorruptionError
from raftkv.backend.schema import Table
from raftkv.backend.stream import read_rows
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.bbolt.reader import Database
from raftkv.bbolt.writer import write_database
from raftkv.log.errors import Corruption
from raftkv.log.record import RecordKind, RecordWriter, SegmentHead
from raftkv.log.segment import read_segment, segment_name
from raftkv.raft.messages import Append, AppendReply, Heartbeat
from raftkv.replica.codecs.peer_messages import FrameReader, PeerProtocolError, encode_frame
from raftkv.server.protocols.http1 import Http1Codec
from raftkv.store.v2.errors import V2Error
from raftkv.values import Entry, EntryKind, HardState, Index, MemberId, Term
from raftkvctl.keys.txn_text import InputError, read
from raftkvctl.options import UsageError
from tests.kit.one_member import METHODS, OBSERVE, WATCH, OneMember, Stream
from tests.unit.etcdwire.test_http2 import HELLO, POST, Recorder, data, headers

INPUT_BYTES_MAX = 4096
"""Of inputs to targets whose seeds are short."""


@dataclass(frozen=True)
class Target:
    """One parser."""

    run: Callable[[bytes], object]
    errors: tuple[type[Exception], ...]
    seeds: tuple[bytes, ...]


def _same(message: Any) -> None:
    text = encode(message)
    assert encode(decode(type(message), text)) == text


def _protobuf(raw: bytes) -> None:
    for kind in (m.TxnRequest, m.WatchRequest, m.RangeResponse, AuthRoleGrantPermissionRequest):
        try:
            _same(decode(kind, raw))
        except DecodeError:
            continue


def _json(raw: bytes) -> None:
    message = json_v3.loads(m.TxnRequest, raw)
    again = json_v3.loads(m.TxnRequest, json_v3.dumps(message))
    assert encode(again) == encode(message)


def _http2(raw: bytes) -> None:
    for streamed in (False, True):
        recorder = Recorder()
        recorder.streamed = streamed
        session = ServerSession(recorder)
        session.receive(HELLO)
        try:
            for at in range(0, len(raw), 97):
                session.receive(raw[at : at + 97])
        finally:
            session.goaway(f.NO_ERROR)
            assert sum(map(len, session.take_output())) < (2 << 20) + len(raw)
            told = [event[1] for event in recorder.events if event[0] in ("request", "too large")]
            assert len(told) == len(set(told))


def _http2_client(raw: bytes) -> None:
    session = ClientSession()
    session.request(POST, b"body", end=False)
    session.receive(f.build_settings({}) + raw)
    session.take_output()


def _hpack(raw: bytes) -> None:
    decoder = Decoder(1 << 14)
    for block in (raw, raw):
        fields = decoder.decode(block).headers
        assert sum(len(name) + len(value) + 32 for name, value in fields) <= 1 << 14


def _grpc(raw: bytes) -> None:
    reader = grpc.MessageReader(1 << 16)
    found = [part for at in range(0, len(raw), 13) for part in reader.feed(raw[at : at + 13])]
    whole = b"".join(map(grpc.frame, found))
    assert raw.startswith(whole)
    grpc.parse_timeout(raw[:16])
    grpc.decode_message_text(raw)


def _peer(raw: bytes) -> None:
    reader = FrameReader(1 << 20)
    for at in range(0, len(raw), 31):
        for message in reader.feed(raw[at : at + 31]):
            assert FrameReader().feed(encode_frame(message)) == [message]


def _in_file(raw: bytes, name: str, use: Callable[[Path], object]) -> None:
    with tempfile.TemporaryDirectory(dir=_SHARED) as directory:
        path = Path(directory) / name
        path.write_bytes(raw)
        use(path)


_SHARED = "/dev/shm" if Path("/dev/shm").is_dir() else None
_WAL = segment_name(1)


def _segment(raw: bytes) -> None:
    for is_last in (False, True):
        try:
            _in_file(raw, _WAL, lambda path: read_segment(path, is_last=is_last))  # noqa: B023
        except Corruption:
            continue


def _bbolt(raw: bytes) -> None:
    def use(path: Path) -> None:
        with Database(path) as database:
            for name in database.bucket_names():
                for _ in database.rows(name):
                    pass

    _in_file(raw, "db", use)


def _stream(raw: bytes) -> None:
    _in_file(raw, "stream", lambda path: list(read_rows(path)))


def _v2(raw: bytes) -> None:
    first, _, rest = raw.partition(b"\n")
    query, _, body = rest.partition(b"\n")
    form = {b"content-type": b"application/x-www-form-urlencoded"}
    path = "/v2/keys" + first.decode("utf-8", "surrogateescape")
    text = query.decode("utf-8", "surrogateescape")
    for method in ("GET", "PUT"):
        try:
            parse(HttpRequest(method, path, text, form, body if method == "PUT" else b""))
        except V2Error:
            continue


def _txn(raw: bytes) -> None:
    _same(read(io.StringIO(raw.decode("utf-8", "surrogateescape")), interactive=False))


STREAMS = (WATCH, b"/etcdserverpb.Lease/LeaseKeepAlive", RANGE_STREAM_PATH, OBSERVE)


def _calls(raw: bytes) -> None:
    """A sequence of (method, two bytes of length, message), all on one member.

    Messages of one streamed method are all of one call.
    """
    member: Any = OneMember()
    opened: dict[int, Any] = {}
    at = 0
    while at + 3 <= len(raw):
        end = at + 3 + int.from_bytes(raw[at + 1 : at + 3], "big")
        method, message = raw[at] % (len(UNARY) + len(STREAMS)), raw[at + 3 : end]
        with suppress(DecodeError):
            if method < len(UNARY):
                answer = member.call_bytes(UNARY[method], message, Caller())
                error = answer.error
                if error is not None and error.code is Code.INTERNAL:
                    assert "error unmarshalling" in error.message
            else:
                if method not in opened:
                    opened[method] = member.open_stream(
                        STREAMS[method - len(UNARY)], Stream(), Caller()
                    )
                with suppress(RequestError):  # the dispatcher ends the stream with it
                    opened[method].receive(message)
        member.deliver()
        at = end


def _call(method: str | type, request: m.Message) -> bytes:
    body = encode(request)
    number = (
        UNARY.index(METHODS[method])
        if isinstance(method, str)
        else len(UNARY) + STREAMS.index(method)
    )
    return bytes([number]) + len(body).to_bytes(2, "big") + body


class _Wire:
    """What a codec needs of its connection."""

    common_name = remote = ""
    is_abandoned = False

    def touch(self) -> None:
        """There is output."""

    def pending_bytes(self) -> int:
        """Nobody is slow here."""
        return 0


def _http1(raw: bytes) -> None:
    """All that is served over HTTP/1.1: v2, the JSON gateway, pages."""
    member: Any = OneMember()
    failures: list[Exception] = []

    def plane(request: HttpRequest, reply: HttpReply) -> None:
        try:
            member.api.http.handle(request, reply)
        except Exception as error:
            failures.append(error)
            raise

    wire: Any = _Wire()
    codec = Http1Codec(wire, member.limits.max_request_bytes, plane)
    for at in range(0, len(raw), 113):
        codec.receive(raw[at : at + 113])
    codec.take_output()
    codec.close()
    for failure in failures:
        raise failure


def _post(path: str, body: bytes, *, form: bool = False, chunked: bool = False) -> bytes:
    kind = b"application/x-www-form-urlencoded" if form else b"application/json"
    head = b"POST %s HTTP/1.1\r\nhost: x\r\ncontent-type: %s\r\n" % (path.encode(), kind)
    if chunked:
        return head + b"transfer-encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n" % (
            len(body),
            body,
        )
    return head + b"content-length: %d\r\n\r\n%s" % (len(body), body)


_SOCKET = (
    b"GET /v3/watch HTTP/1.1\nupgrade: websocket\nconnection: upgrade\n"
    b"sec-websocket-version: 13\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\n\n"
)
_TOKENS = JwtTokens("HS256", b"", b"k" * 32, 300)


def _jwt(raw: bytes) -> None:
    _TOKENS.verify(raw.decode("latin-1"), 1000.0)


def _bbolt_seed() -> bytes:
    file = io.BytesIO()
    rows = [(b"%03d" % number, b"v" * 20) for number in range(50)]
    write_database(file, [(b"key", rows), (b"meta", [])])
    return file.getvalue()


def _stream_seed() -> bytes:
    row = struct.pack(">BII", Table.V2, 3, 5) + b"keyvalue"
    body = b"RKVSNAP1" + row
    padding = -(len(body) + 11) % 512
    body += struct.pack(">BQH", 0xFF, 1, padding) + bytes(padding)
    return body + hashlib.sha256(body).digest()


def _segment_seed() -> bytes:
    writer = RecordWriter()
    writer.add_head(SegmentHead(1, 7, 8, 1))
    writer.add_position(RecordKind.START, 0, 0, ends_write=True)
    for index in range(1, 4):
        writer.add_entry(
            Entry(Term(1), Index(index), EntryKind.COMMANDS, b"x" * 9), ends_write=True
        )
    writer.add_hard_state(HardState(Term(1), MemberId(8), Index(3)), ends_write=True)
    return writer.take() + bytes(64)


_TXN = m.TxnRequest(
    compare=[m.Compare(key=b"a", target=m.CompareTarget.VERSION, version=3)],
    success=[m.RequestOp(request_put=m.PutRequest(b"a", b"b", lease=7))],
    failure=[m.RequestOp(request_range=m.RangeRequest(b"a", b"z", limit=5))],
)
_REQUEST = headers(1) + data(1, b"hello")
_APPEND = Append(
    Term(3), Index(7), Term(2), Index(6),
    (Entry(Term(3), Index(8), EntryKind.COMMANDS, b"data"),),
)  # fmt: skip

TARGETS: dict[str, Target] = {
    "protobuf": Target(_protobuf, (), (encode(_TXN), encode(m.RangeRequest(b"k", b"l", 9)))),
    "gateway-json": Target(_json, (json_v3.JsonError,), (json_v3.dumps(_TXN), b"{}")),
    "http2": Target(
        _http2,
        (f.ConnectionProtocolError,),
        (
            _REQUEST,
            headers(1, 0)[:-3] + f.build(f.CONTINUATION, 4, 1, b"abc"),
            f.build_settings({4: 10}) + f.build(f.WINDOW_UPDATE, 0, 0, b"\0\0\1\0") + _REQUEST,
            f.build(f.PING, 0, 0, bytes(8)) + f.build(f.GOAWAY, 0, 0, bytes(8)),
        ),
    ),
    "http2-client": Target(
        _http2_client,
        (f.ConnectionProtocolError,),
        (
            f.build(f.HEADERS, 4, 1, encode_headers(((b":status", b"200"),)))
            + f.build(f.DATA, 0, 1, grpc.frame(b"x"))
            + f.build(f.HEADERS, 5, 1, encode_headers(((b"grpc-status", b"0"),))),
            f.build(f.RST_STREAM, 0, 1, bytes(4)) + f.build(f.GOAWAY, 0, 0, bytes(8)),
        ),
    ),
    "hpack": Target(
        _hpack,
        (HpackError,),
        (encode_headers(POST), bytes.fromhex("828684410f7777772e6578616d706c652e636f6d"),
         bytes.fromhex("828684418cf1e3c2e5f23a6ba0ab90f4ff3fe11f")),
    ),
    "grpc": Target(_grpc, (grpc.FramingError,), (grpc.frame(b"abc") * 3, b"10S", b"a%20b%")),
    "peer-frames": Target(
        _peer,
        (PeerProtocolError,),
        tuple(
            map(
                encode_frame,
                (_APPEND, AppendReply(Term(3), Index(8)), Heartbeat(Term(3), Index(8), 1)),
            )
        ),
    ),
    "log-segment": Target(_segment, (), (_segment_seed(),)),
    "bbolt": Target(_bbolt, (DamagedDatabaseError,), (_bbolt_seed(),)),
    "member-snapshot": Target(_stream, (CorruptionError,), (_stream_seed(),)),
    "v2-request": Target(
        _v2, (), (b"/a/../b\nprevExist=true&ttl=5\nvalue=x%20y", b"/\nwait=true&waitIndex=7\n")
    ),
    "calls": Target(
        _calls,
        (),
        (
            _call("Put", m.PutRequest(b"a", b"b")) + _call("Txn", _TXN)
            + _call("Range", m.RangeRequest(b"a", b"z", sort_order=m.SortOrder.DESCEND)),
            _call("LeaseGrant", m.LeaseGrantRequest(60, 7)) + _call("Txn", _TXN)
            + _call("LeaseTimeToLive", m.LeaseTimeToLiveRequest(7, keys=True))
            + _call("LeaseRevoke", m.LeaseRevokeRequest(7)),
            _call("Lock", ml.LockRequest(b"l", 0)) + _call("Compact", m.CompactionRequest(1)),
            _call(WATCH, m.WatchRequest(m.WatchCreateRequest(b"a", b"z", 1)))
            + _call(OBSERVE, ml.LeaderRequest(b"a")) + _call("Put", m.PutRequest(b"a", b"b"))
            + _call(RANGE_STREAM_PATH, m.RangeRequest(b"a", b"z")),
        ),
    ),
    "http1": Target(
        _http1,
        (),
        (
            _post("/v2/keys/a?ttl=5", b"value=1", form=True) + _post("/v2/keys/a", b"value=2"),
            _post("/v3/kv/txn", json_v3.dumps(_TXN)) + _post("/v3/kv/range", b'{"key": "YQ=="}'),
            _post("/v3/watch", b'{"create_request": {"key": "YQ=="}}', chunked=True),
            b"GET /metrics HTTP/1.0\r\n\r\n",
            _post("/v2/keys/a", b"value=1", form=True).replace(b"host", b"upgrade: h2c\r\nhost"),
            _SOCKET + b"\x81\x82\0\0\0\0{}\x89\x80\0\0\0\0\x88\x80\0\0\0\0",
        ),
    ),
    "txn-text": Target(
        _txn,
        (InputError, UsageError),
        (b'mod("k") > "0"\nvalue("x") = "a\\"b"\n\nput k v\n\nget k --prefix\n', b"\n\n\n"),
    ),
    "jwt": Target(_jwt, (), (_TOKENS.sign("root", 7, "c", 999.0).encode(), b"a.b.c", b"W1tb" * 2000 + b".b.c")),
}  # fmt: skip


def load_corpus(name: str) -> list[bytes]:
    """The seeds of a target, and whatever was once a find."""
    folder = Path(__file__).parent / "corpus" / name
    kept = sorted(folder.iterdir()) if folder.is_dir() else []
    return [*TARGETS[name].seeds, *(path.read_bytes() for path in kept)]


def input_bytes_max(name: str) -> int:
    """How long inputs to a target may become: a database has at least its pages."""
    return max(INPUT_BYTES_MAX, 2 * max(map(len, TARGETS[name].seeds)))
