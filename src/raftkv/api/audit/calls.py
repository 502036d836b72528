"""Auditing of requests: wrappers that log a call when it ends."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.errors import ApiError, Code
from etcdwire.messages import LeaseRevokeRequest
from etcdwire.protobuf import DecodeError, decode
from etcdwire.usual_txn import UsualTxn, read_usual_txn
from raftkv.api.access import Caller
from raftkv.api.audit.lines import (
    LEASE_EXPIRE,
    NO_SENDER,
    AuditedRequest,
    AuditSink,
    Sender,
    count_rows,
    has_writes,
)
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import Batch, BodyWriter, Call, LongCall
from raftkv.api.logins import Logins
from raftkv.api.pages.http import Headers, HttpReply, HttpRequest
from raftkv.api.settings import Limits
from raftkv.api.v2 import access as v2_access
from raftkv.api.v2.keys import PREFIX
from raftkv.lease.lessor import Expired
from raftkv.replica.state.replicated import CurrentAuth, CurrentLessor
from raftkv.store.v2.tree import EventV2

_TXN: Final = b"/etcdserverpb.KV/Txn"
_RANGE: Final = b"/etcdserverpb.KV/Range"
_LEASE_REVOKE: Final = b"/etcdserverpb.Lease/LeaseRevoke"
_READS: Final = frozenset(
    f"/{service}/{name}".encode()
    for service, names in (
        ("etcdserverpb.KV", ("Range", "RangeStream")),
        ("etcdserverpb.Watch", ("Watch",)),
        ("etcdserverpb.Cluster", ("MemberList",)),
        ("etcdserverpb.Maintenance", ("Status", "Hash", "HashKV", "Snapshot")),
        ("etcdserverpb.Lease", ("LeaseTimeToLive", "LeaseLeases")),
        ("etcdserverpb.Auth", ("AuthStatus", "UserGet", "UserList", "RoleGet", "RoleList")),
        ("v3electionpb.Election", ("Leader", "Observe")),
        ("raftkv.Usage", ("Audit", "Keys", "Requests", "Samples", "Times")),
        ("raftkv.Standby", ("StandbyStatus", "Changes", "Grants", "Users", "Rehearse")),
    )
    for name in names
)
_V2_READS: Final = (b"GET ", b"HEAD ")
_UNLOGGED: Final = frozenset(
    {b"/grpc.health.v1.Health/Check", b"/grpc.health.v1.Health/Watch",
     b"/etcdserverpb.Lease/LeaseKeepAlive"}
)  # fmt: skip
"""They change nothing and tell nothing, many times a second."""
ASKED: Final = "asked"
"""The result of a stream: its line is made before anybody knows whether it is allowed."""


@changeable
class Auditor:
    """Passes finished requests to the sink, if there is one."""

    auth: CurrentAuth
    lessor: CurrentLessor
    logins: Logins
    barrier: ReadBarrier
    limits: Limits
    sink: AuditSink | None

    def find_sender(self, caller: Caller, remote: str) -> Sender:
        if not caller.token:
            return Sender(caller.common_name, remote)
        name = self.logins.user_of(caller.token)
        if name is None:  # perhaps this member has not applied the login yet
            return Sender(caller.common_name, remote, lambda: self.find_sender(caller, remote))
        return Sender(name, remote)

    def wrap_batch(self, path: bytes, batch: Batch, sender: Sender) -> Batch:
        """Wrap the calls that belong in the log, so that each is logged when it ends."""
        sink, began_s = self.sink, time.time()
        assert sink is not None
        wrapped: list[tuple[Call, bytes, UsualTxn | None]] = []
        for call, message, txn in batch:
            usual = (
                (txn or read_usual_txn(message, self.limits.max_txn_ops)) if path == _TXN else None
            )
            if usual is None and not is_logged(sink, path, message):
                wrapped.append((call, message, None))
                continue
            audited = _AuditedCall(path, message, sender, began_s)
            audited.usual, audited.sink, audited.call = usual, sink, call
            if path == _LEASE_REVOKE:
                audited.deleted = self._list_lease_keys(message)
            wrapped.append((audited, message, usual))
        return wrapped

    def wrap_stream(
        self, handle: Callable[[bytes], None], path: bytes, sender: Sender
    ) -> Callable[[bytes], None]:
        """Log each message of a streamed call as it comes."""
        sink = self.sink
        if sink is None or not is_logged(sink, path):
            return handle

        def note(request: AuditedRequest) -> None:
            request.find_user_again()
            sink.note(request)

        def receive(message: bytes) -> None:
            request = AuditedRequest(path, message, sender, time.time())
            request.error = ASKED
            request.find_user_again()
            if request.sender.find_again is not None and self.auth().enabled:
                self.barrier.catch_up(partial(note, request))
            else:
                sink.note(request)
            handle(message)

        return receive

    def _list_lease_keys(self, message: bytes) -> Sequence[bytes]:
        """Return the keys that a revocation may delete, in case its result stays unknown."""
        try:
            lease = self.lessor().leases.get(decode(LeaseRevokeRequest, message).ID)
        except DecodeError:
            return ()
        return tuple(lease.keys) if lease is not None else ()

    def wrap_v2_reply(self, request: HttpRequest, reply: HttpReply) -> HttpReply:
        """Wrap a reply, so that its request is logged."""
        sink = self.sink
        if sink is None or not (sink.reads or request.method not in ("GET", "HEAD")):
            return reply
        return _AuditedReply(sink, request, reply)

    def log_expired(self, *results: object) -> None:
        """Log the leases and v2 keys that these results have expired, and ignore other results."""
        sink = self.sink
        if sink is None:
            return
        for result in results:
            if isinstance(result, Expired) and result.lease_ids:
                text = " ".join(map(str, result.lease_ids)).encode()
                ended = AuditedRequest(LEASE_EXPIRE, text, NO_SENDER, time.time())
                ended.deleted = result.keys
                sink.note(ended)
            elif isinstance(result, list):
                for event in (one for one in result if isinstance(one, EventV2)):
                    path = f"EXPIRE {PREFIX}{event.node.key}".encode("utf-8", "surrogateescape")
                    sink.note(AuditedRequest(path, b"", NO_SENDER, time.time()))


def is_logged(sink: AuditSink, path: bytes, message: bytes = b"") -> bool:
    """Whether a request belongs into the log, apart from the filter's prefixes and users."""
    if path in _UNLOGGED:
        return False
    if sink.reads:
        return True
    if path == _TXN:
        return has_writes(message)
    return not (path in _READS or path.startswith(_V2_READS))


class _AuditedCall(AuditedRequest):
    """A ``Call`` that is also its own log record, which saves an allocation."""

    __slots__ = ("call", "sink")  # set by who makes it: that is cheaper than an __init__
    call: Call
    sink: AuditSink
    identity: Final = None

    def on_close(self, callback: Callable[[], None] | None) -> None:
        if isinstance(callback, LongCall):  # not wrapped: the gateway tells it by its type
            if self.path in _READS or self.path == _TXN:  # a change of users is answered anyway
                callback.on_gone = self._give_up
        elif callback is not None:
            callback = partial(self._give_up, callback)
        self.call.on_close(callback)

    def _give_up(self, then: Callable[[], None] | None = None) -> None:
        """Log a call that gets no answer, as its caller is gone."""
        if not self.error:
            self.error = "the caller gave up"
            self.end()
        if then is not None:
            then()

    def begin(self, length: int) -> BodyWriter | None:
        body = self.call.begin(length)
        if body is None:  # what repeats a call wraps this one, so it was refused
            self.error = "the answer was too large"
            self.end()
            return None
        return _AuditedBody(self, body)

    def ok(self, body: bytes) -> None:
        self.answer, self.error = body, ""
        self.end()
        self.call.ok(body)

    def fail(self, error: ApiError) -> None:
        self.error = error.message
        may_be_done = error.code == Code.UNAVAILABLE
        self.deleted = sorted(self.deleted) if may_be_done else ()
        self.end()
        self.call.fail(error)

    def end(self) -> None:
        """Log it."""
        self.ended_s = time.time()
        self.find_user_again()
        self.sink.note(self)


class _AuditedBody:
    """A ``BodyWriter`` that logs its call at the end."""

    __slots__ = ("_body", "_request", "pending_bytes")

    def __init__(self, request: _AuditedCall, body: BodyWriter) -> None:
        self._request = request
        self._body = body
        self.pending_bytes = body.pending_bytes

    @property
    def is_open(self) -> bool:
        """Whether the client still listens. Who hears that it does not calls nothing more."""
        is_open = self._body.is_open
        if not is_open:
            self._break_off()
        return is_open

    def send(self, piece: bytes) -> None:
        """Send a piece. Only those of a range consist of whole fields, the first of its header."""
        request = self._request
        if request.path == _RANGE:
            request.answer = request.answer or piece
            request.streamed_keys += count_rows(piece)
        request.streamed_bytes += len(piece)
        self._body.send(piece)

    def finish(self) -> None:
        self._request.end()
        self._body.finish()

    def abort(self) -> None:
        self._break_off()
        self._body.abort()

    def _break_off(self) -> None:
        """Log it once: the client may have read a part."""
        if not self._request.error:
            self._request.error = "the answer was not sent to its end"
            self._request.end()


class _AuditedReply:
    """An ``HttpReply`` that logs its v2 request."""

    def __init__(self, sink: AuditSink, request: HttpRequest, reply: HttpReply) -> None:
        self._sink = sink
        self._request = request
        self._reply = reply
        self._began_s = time.time()
        self.send = reply.send
        self.finish = reply.finish
        self.abort = reply.abort
        self.pending_bytes = reply.pending_bytes
        self.on_close = reply.on_close

    @property
    def is_open(self) -> bool:
        return self._reply.is_open

    def respond(self, status: int, headers: Headers, body: bytes) -> None:
        self._note(status)
        self._reply.respond(status, headers, body)

    def start(self, status: int, headers: Headers) -> None:
        self._note(status)
        self._reply.start(status, headers)

    def _note(self, status: int) -> None:
        """Log path and status: a body may hold values and passwords."""
        request = self._request
        path = f"{request.method} {request.path}".encode("utf-8", "surrogateescape")
        user = _find_user(request, status)
        noted = AuditedRequest(path, b"", Sender(user, request.remote), self._began_s)
        noted.ended_s = time.time()
        noted.error = "" if status < 400 else f"HTTP {status}"
        self._sink.note(noted)


def _find_user(request: HttpRequest, status: int) -> str:
    """Who sent a request of the v2 API. A name beside a password counts only if that was checked."""
    basic = v2_access.basic_of(request)
    is_refused = status >= 400 and not v2_access.is_open(request)
    user = request.common_name
    if request.identity is not None:
        user = request.identity.name
    elif basic is not None and (request.v2_revision is not None or is_refused):
        user = basic[0]
    # Version 2 takes any bytes for a name.
    return user.encode("utf-8", "surrogateescape").decode("utf-8", "backslashreplace")
