"""The JSON gateway: the same methods as gRPC, called with JSON over plain HTTP."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from etcdwire import messages as m
from etcdwire import messages_lock as ml
from etcdwire.errors import HTTP_STATUS, ApiError, Code
from etcdwire.protobuf import DecodeError, Message, decode, encode
from etcdwire.texts.json_v3 import DocumentSplitter, JsonError, dumps, loads, to_json
from raftkv.api.access import Level, admit, caller_of, dispatch
from raftkv.api.audit.calls import audit, audit_messages, sender_of
from raftkv.api.audit.lines import Sender
from raftkv.api.calls import BodyWriter, Call, GatheredBody, LongCall
from raftkv.api.host import Host
from raftkv.api.pages.http import (
    JSON,
    AcceptSocket,
    Feed,
    HttpReply,
    HttpRequest,
    method_not_allowed,
)
from raftkv.api.services import (
    KEEP_ALIVE_GATEWAY,
    OBSERVE_GATEWAY,
    OBSERVE_PATH,
    SNAPSHOT_GATEWAY,
    SNAPSHOT_PATH,
    UNARY_BY_GATEWAY,
    WATCH_GATEWAY,
    WATCH_PATH,
)
from raftkv.api.v3 import lease as v3_lease
from raftkv.api.v3 import snapshot as v3_snapshot
from raftkv.api.v3.lock import Observation
from raftkv.api.v3.watch import WatchStream

_TOKEN_COOKIE: Final = re.compile(rb"(?:^|;) *token=([^; ]+)")


def is_gateway_path(path: str) -> bool:
    """Whether the gateway knows this path."""
    return (
        path in UNARY_BY_GATEWAY
        or path in WATCH_GATEWAY
        or path in SNAPSHOT_GATEWAY
        or path in KEEP_ALIVE_GATEWAY
        or path in OBSERVE_GATEWAY
    )


def handle(host: Host, request: HttpRequest, reply: HttpReply) -> None:
    """Serve one gateway request."""
    if request.accept_socket is not None:
        _serve_socket(host, request, request.accept_socket)
        return
    if request.method != "POST":
        method_not_allowed(reply, "POST")
        return
    if request.path in WATCH_GATEWAY:
        _watch(host, request, reply)
        return
    if request.path in SNAPSHOT_GATEWAY:
        stream = _ResultStream(reply, m.SnapshotResponse)
        caller = caller_of(request.headers, request.common_name)

        def begin(_: bytes) -> None:
            admit(
                host,
                caller,
                Level.ROOT,
                lambda: v3_snapshot.snapshot(host, stream, caller),
                _JsonCall(reply, m.SnapshotResponse).fail,
            )

        audit_messages(host, begin, SNAPSHOT_PATH, _sender(host, request))(b"")
        return
    if request.path in OBSERVE_GATEWAY:
        _observe(host, request, reply)
        return
    if request.path in KEEP_ALIVE_GATEWAY:
        _keep_alive(host, request, reply)
        return
    method = UNARY_BY_GATEWAY[request.path]
    host.turns.client = id(reply)
    call: Call = _JsonCall(reply, method.response)
    try:
        message = encode(loads(method.request, request.body, host.limits.fields_max))
        if host.audit is not None:
            call = audit(host, call, method.path, message, _sender(host, request))
        if host.machine.auth.enabled:
            caller = caller_of(request.headers, request.common_name)
            dispatch(host, call, caller, method, message)
        else:
            method.handler(host, call, message)
    except JsonError as error:
        call.fail(ApiError(Code.INVALID_ARGUMENT, str(error)))
    except DecodeError as error:
        call.fail(ApiError(Code.INTERNAL, str(error)))
    except ApiError as error:
        call.fail(error)


def _sender(host: Host, request: HttpRequest) -> Sender:
    caller = caller_of(request.headers, request.common_name)
    return sender_of(host, caller, request.remote)


def _serve_socket(host: Host, request: HttpRequest, accept: AcceptSocket) -> None:
    """As etcd does, let any method be called over a WebSocket: one document is one message.

    A page cannot set headers there: it sends its token in a cookie named ``token``, or as the second
    of two protocols, the first of which is ``Bearer``.
    """
    scheme, _, token = request.headers.get(b"sec-websocket-protocol", b"").partition(b",")
    headers = dict(request.headers)
    cookie = _TOKEN_COOKIE.search(headers.get(b"cookie", b""))
    if cookie is not None:
        headers[b"authorization"] = cookie[1]
    elif scheme == b"Bearer":
        headers[b"authorization"] = token.strip()
    feed, reply = accept(scheme if scheme == b"Bearer" else b"")
    asked = replace(request, method="POST", headers=headers, feed=feed, accept_socket=None)
    if request.path in WATCH_GATEWAY:
        _watch(host, asked, reply)
    elif request.path in KEEP_ALIVE_GATEWAY:
        _keep_many_alive(host, asked, reply, feed)
    else:
        unserved = [replace(asked, feed=None)]  # the feed must not refer to itself: see ADR 17

        def take(message: bytes) -> None:
            if unserved:
                handle(host, replace(unserved.pop(), body=message), reply)

        feed.on_piece = take


def _keep_many_alive(host: Host, request: HttpRequest, reply: HttpReply, feed: Feed) -> None:
    """Keep-alives as they come."""
    stream = _ResultStream(reply, m.LeaseKeepAliveResponse)
    caller = caller_of(request.headers, request.common_name)
    keeping = v3_lease.KeepAliveStream(host, stream, caller)

    def take(message: bytes) -> None:
        try:
            keeping.receive(encode(loads(m.LeaseKeepAliveRequest, message)))
        except JsonError as error:
            stream.finish(ApiError(Code.INVALID_ARGUMENT, str(error)))

    feed.on_piece = take


def error_body(error: ApiError) -> dict[str, Any]:
    """An error as newer etcd writes it, with the field ``error`` that clients of etcd 3.4 read."""
    return {"error": error.message, "message": error.message, "code": int(error.code)}


def _nothing() -> None:
    """It does not matter any more that the caller went away."""


class _JsonCall:
    """A unary call whose answer is JSON."""

    __slots__ = ("_is_waiting", "_reply", "_response")
    identity: Final = None

    def __init__(self, reply: HttpReply, response: type[Message]) -> None:
        self._reply = reply
        self._response = response
        self._is_waiting = False

    def on_close(self, callback: Callable[[], None] | None) -> None:
        """See ``calls.Call``.

        What merely takes long is answered all the same: a client of HTTP/1.1 that has closed its
        half of the connection may still listen.
        """
        if callback is not None and not self._reply.is_open:
            callback()
        elif callback is not None and not isinstance(callback, LongCall):
            self._is_waiting = True
            self._reply.on_close(callback)
        elif self._is_waiting:
            self._reply.on_close(_nothing)

    def begin(self, length: int) -> BodyWriter:  # noqa: ARG002 - see ``Call``
        """See ``Call``."""
        return _JsonRange(self._reply) if self._response is m.RangeResponse else GatheredBody(self)

    def ok(self, body: bytes) -> None:
        """Answer with the message as JSON."""
        self._reply.respond(200, (JSON,), dumps(decode(self._response, body)))

    def fail(self, error: ApiError) -> None:
        """Answer with the error as JSON."""
        text = json.dumps(error_body(error), separators=(",", ":")).encode()
        self._reply.respond(HTTP_STATUS[error.code], (JSON,), text)


class _JsonRange:
    """A RangeResponse in pieces, each of them whole fields, as one JSON document."""

    __slots__ = ("_has_keys", "_reply")

    def __init__(self, reply: HttpReply) -> None:
        self._reply = reply
        self._has_keys = False
        reply.start(200, (JSON,))

    @property
    def is_open(self) -> bool:
        """Whether the client still listens."""
        return self._reply.is_open

    def pending_bytes(self) -> int:
        """Bytes not yet taken by the network."""
        return self._reply.pending_bytes()

    def send(self, piece: bytes) -> None:
        """The header, some of the keys, or what follows them."""
        fields = to_json(decode(m.RangeResponse, piece))
        if "header" in fields:
            self._reply.send(b'{"header":' + _compact(fields["header"]))
        elif "kvs" in fields:
            self._reply.send(b"," if self._has_keys else b',"kvs":[')
            self._reply.send(_compact(fields["kvs"])[1:-1])
            self._has_keys = True
        else:
            self._end_keys()
            self._reply.send(b"".join(b',"%s":%s' % (name.encode(), _compact(value))
                                      for name, value in fields.items()))  # fmt: skip

    def finish(self) -> None:
        """End the document."""
        self._end_keys()
        self._reply.send(b"}")
        self._reply.finish()

    def abort(self) -> None:
        """Hang up: the document is not whole."""
        self._reply.abort()

    def _end_keys(self) -> None:
        if self._has_keys:
            self._has_keys = False
            self._reply.send(b"]")


def _compact(document: object) -> bytes:
    return json.dumps(document, separators=(",", ":"), ensure_ascii=False).encode()


class _ResultStream:
    """A streamed answer: one ``{"result": ...}`` document a line."""

    def __init__(self, reply: HttpReply, response: type[Message]) -> None:
        self._reply = reply
        self._response = response
        self._started = False

    @property
    def is_open(self) -> bool:
        """Whether the client still listens."""
        return self._reply.is_open

    @property
    def has_started(self) -> bool:
        """Whether something was sent."""
        return self._started

    def send(self, body: bytes) -> None:
        """Send one message."""
        self._line({"result": to_json(decode(self._response, body))})

    def send_framed(self, data: bytes) -> int:
        """Send one."""
        self.send(data[5:])
        return self.pending_bytes()

    def send_all(self, bodies: list[bytes]) -> None:
        """Send several."""
        for body in bodies:
            self.send(body)

    def pending_bytes(self) -> int:
        """Bytes not yet taken by the network."""
        return self._reply.pending_bytes()

    def finish(self, error: ApiError | None = None) -> None:
        """End the answer, with an error document if there is one."""
        if error is not None:
            code = int(error.code)
            document = {"grpc_code": code, "code": code, "message": error.message}
            self._line({"error": document})
        self._reply.finish()

    def _line(self, document: dict[str, Any]) -> None:
        if not self._started:
            self._started = True
            self._reply.start(200, (JSON,))
        self._reply.send(json.dumps(document, separators=(",", ":")).encode() + b"\n")


def _observe(host: Host, request: HttpRequest, reply: HttpReply) -> None:
    """One LeaderRequest; answers follow until the client leaves."""
    try:
        data = encode(loads(ml.LeaderRequest, request.body))
    except JsonError as error:
        _JsonCall(reply, ml.LeaderResponse).fail(ApiError(Code.INVALID_ARGUMENT, str(error)))
        return
    caller = caller_of(request.headers, request.common_name)
    observation = Observation(host, _ResultStream(reply, ml.LeaderResponse), caller)
    reply.on_close(observation.close)
    audit_messages(host, observation.receive, OBSERVE_PATH, _sender(host, request))(data)


class _AnswerStream(_ResultStream):
    """One whose error is the answer, with its status, as long as nothing else was sent."""

    def finish(self, error: ApiError | None = None) -> None:
        if self.has_started:
            super().finish(error)
        elif error is not None:
            _JsonCall(self._reply, self._response).fail(error)
        else:
            self._reply.respond(200, (JSON,), b"")


def _keep_alive(host: Host, request: HttpRequest, reply: HttpReply) -> None:
    """Keep-alives, as they come; the answer ends with that to the last one."""
    stream = _AnswerStream(reply, m.LeaseKeepAliveResponse)
    keeping = v3_lease.KeepAliveStream(
        host, stream, caller_of(request.headers, request.common_name)
    )
    _read_documents(
        host,
        request,
        reply,
        m.LeaseKeepAliveRequest,
        keeping.receive,
        stream.finish,
        keeping.half_close,
    )


def _watch(host: Host, request: HttpRequest, reply: HttpReply) -> None:
    """WatchRequest documents, as they come; answers follow until the client leaves."""
    stream = _ResultStream(reply, m.WatchResponse)
    watch = WatchStream(host, stream, caller_of(request.headers, request.common_name))
    reply.on_close(watch.close)
    receive = audit_messages(host, watch.receive, WATCH_PATH, _sender(host, request))

    def refuse(error: ApiError) -> None:
        watch.close()
        if stream.has_started:
            stream.finish(error)
        else:
            _JsonCall(reply, m.WatchResponse).fail(error)

    _read_documents(host, request, reply, m.WatchRequest, receive, refuse)


def _read_documents(
    host: Host,
    request: HttpRequest,
    reply: HttpReply,
    kind: type[Message],
    receive: Callable[[bytes], None],
    refuse: Callable[[ApiError], None],
    end: Callable[[], None] = lambda: None,
) -> None:
    """Pass on each JSON document of a body when it is whole."""
    splitter = DocumentSplitter(host.limits.max_request_bytes)

    def take(piece: bytes) -> None:
        if not reply.is_open:
            return
        try:
            for document in splitter.feed(piece):
                receive(encode(loads(kind, document)))
        except JsonError as error:
            refuse(ApiError(Code.INVALID_ARGUMENT, str(error)))

    def finish() -> None:
        if splitter.is_between:
            end()
        elif reply.is_open:
            refuse(ApiError(Code.INVALID_ARGUMENT, "unexpected EOF"))

    if request.feed is None:
        take(request.body)
        finish()
    else:
        request.feed.on_piece = take
        request.feed.on_end = finish
