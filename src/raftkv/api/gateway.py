"""The JSON gateway: the same methods as gRPC, called with JSON over plain HTTP."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from http.client import responses
from typing import Any, Final
from weakref import ref

from etcdwire import messages as m
from etcdwire.data_classes import changeable
from etcdwire.errors import HTTP_STATUS, ApiError, Code, too_large
from etcdwire.http.grpc import parse_timeout
from etcdwire.limits import GRPC_OVERHEAD_BYTES
from etcdwire.protobuf import Message, decode, encode
from etcdwire.texts.json_v3 import (
    DocumentSplitter,
    DocumentTooLargeError,
    JsonError,
    dump_key_values,
    dump_value,
    dumps,
    loads,
    to_json,
)
from raftkv.api.calls import BodyWriter, BufferedBody, LongCall
from raftkv.api.dispatch import DEADLINE_EXCEEDED, Client, Dispatcher, OpenCall
from raftkv.api.large_json import translate
from raftkv.api.measures.counters import Outcome
from raftkv.api.pages.http import (
    JSON,
    AcceptSocket,
    HttpReply,
    HttpRequest,
    find_body_limit,
    method_not_allowed,
    respond_error,
)
from raftkv.api.scheduler import Scheduler, Timer
from raftkv.api.services import BY_GATEWAY, Streamed
from raftkv.api.settings import Limits
from raftkv.store.host import StoreHost

_TOKEN_COOKIE: Final = re.compile(rb"(?:^|;) *token=([^; ]+)")


@changeable
class Gateway:
    """Translates between JSON and the dispatcher."""

    dispatcher: Dispatcher
    scheduler: Scheduler
    limits: Limits
    host: StoreHost

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
        """Serve one request for a path of ``BY_GATEWAY``."""
        if request.accept_socket is not None:
            self._serve_socket(request, request.accept_socket)
            return
        if request.method != "POST":
            method_not_allowed(reply, "POST")
            return
        method = BY_GATEWAY[request.path]
        dispatcher, client = (
            self.dispatcher,
            Client(id(reply), request.common_name, request.remote),
        )
        if isinstance(method, Streamed):
            self._serve_stream(client, method, request, reply)
            return
        try:
            timeout_s = _read_timeout(request)
            message = self.to_protobuf(method.request, request.body)
        except ApiError as error:
            _JsonCall(reply, method.response, dispatcher.count(method.path), self.host).fail(error)
            return
        call = _JsonCall(
            reply, method.response, dispatcher.count(method.path, len(message)), self.host
        )
        if timeout_s is not None:
            call.set_deadline(self.scheduler, timeout_s)
        dispatcher.call(client, method, request.headers, [(call, message, None)])

    def to_protobuf(self, kind: type[Message], document: bytes) -> bytes:
        """Encode a JSON request as gRPC would carry it.

        Raises:
            ApiError: it is malformed, or gRPC would refuse its size.
        """
        try:
            message = encode(loads(kind, document, self.limits.fields_max))
        except JsonError as error:
            raise ApiError(Code.INVALID_ARGUMENT, str(error)) from None
        limit_bytes = self.limits.max_request_bytes + GRPC_OVERHEAD_BYTES
        if len(message) > limit_bytes:
            raise too_large(len(message), limit_bytes)
        return message

    def _serve_socket(self, request: HttpRequest, accept: AcceptSocket) -> None:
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
        method = BY_GATEWAY[request.path]
        if isinstance(method, Streamed) and not method.takes_one:
            self.handle(asked, reply)
        else:
            unserved = [replace(asked, feed=None)]  # the feed must not refer to itself: see ADR 17

            def take(message: bytes) -> None:
                if unserved:
                    self.handle(replace(unserved.pop(), body=message), reply)

            feed.on_piece = take

    def _serve_stream(
        self, client: Client, method: Streamed, request: HttpRequest, reply: HttpReply
    ) -> None:
        """Pass on each JSON document of the body when it is whole."""
        stream = _JsonStream(reply, method.response, self.dispatcher.count(method.path), self.host)
        try:
            timeout_s = _read_timeout(request)
        except ApiError as error:
            stream.refusal = error
            stream.finish(error)
            return
        if timeout_s is not None:
            stream.set_deadline(self.scheduler, timeout_s)
        call = self.dispatcher.open(client, method, request.headers, stream)
        if call is None:
            return
        if method.is_endless:
            reply.on_close(call.close)
        documents = _Documents(self, method, stream, call)
        if method.takes_one:
            documents.pass_on(request.body)
        elif request.feed is None:
            documents.take(request.body)
            documents.end()
        else:
            request.feed.on_piece, request.feed.on_end = documents.take, documents.end


def _read_timeout(request: HttpRequest) -> float | None:
    """Return the seconds in ``Grpc-Timeout``.

    Raises:
        ApiError: the header is malformed.
    """
    text = request.headers.get(b"grpc-timeout")
    if not text:
        return None
    timeout_s = parse_timeout(text)
    if timeout_s is None:
        raise ApiError(Code.INVALID_ARGUMENT, f"invalid grpc-timeout: {text.decode('latin-1')}")
    return timeout_s or None  # as in etcd, 0 is no deadline


def _nothing() -> None:
    """It does not matter any more that the caller went away."""


class _Counted:
    """A call that reports its end once.

    HTTP/1.1 does not tell every handler that its client has left. A call that is dropped without a
    response therefore counts as cancelled.
    """

    __slots__ = ("__weakref__", "_is_counted", "_timer", "outcome")

    def __init__(self, outcome: Outcome) -> None:
        self.outcome = outcome
        self._is_counted = False
        self._timer: Timer | None = None

    def set_deadline(self, scheduler: Scheduler, timeout_s: float) -> None:
        """The timer does not keep the call alive after its client has left."""
        self._timer = scheduler.call_later(timeout_s, partial(_expire, ref(self)))

    def expire(self) -> None:
        """End the call at its deadline."""
        raise NotImplementedError

    def count_end(self, code: Code = Code.OK) -> None:
        if self._is_counted:
            return
        self._is_counted = True
        if self._timer is not None:
            self._timer.cancel()
        if code is Code.OK:
            self.outcome.succeed()
        else:
            self.outcome.fail(code)

    def __del__(self) -> None:
        self.count_end(Code.CANCELLED)


def _expire(find_call: Callable[[], _Counted | None]) -> None:
    call = find_call()
    if call is not None:
        call.expire()


class _JsonCall(_Counted):
    """A unary call whose answer is JSON."""

    __slots__ = ("_give_up", "_has_begun", "_host", "_is_waiting", "_reply", "_response")
    identity: Final = None

    def __init__(
        self, reply: HttpReply, response: type[Message], outcome: Outcome, host: StoreHost
    ) -> None:
        super().__init__(outcome)
        self._reply, self._host = reply, host
        self._response = response
        self._is_waiting = False
        self._has_begun = False
        self._give_up: Callable[[], None] | None = None
        """Tells the handler of a call with a deadline that nobody waits any more."""

    def expire(self) -> None:
        give_up, self._give_up = self._give_up, None
        if self._has_begun:
            self.count_end(Code.DEADLINE_EXCEEDED)
            self._reply.abort()
        else:
            self.fail(DEADLINE_EXCEEDED)
        if give_up is not None:
            give_up()

    def count_end(self, code: Code = Code.OK) -> None:
        self._give_up = None  # it refers to this call (ADR 17)
        super().count_end(code)

    def _leave(self, callback: Callable[[], None]) -> None:
        self._give_up = None
        callback()

    def on_close(self, callback: Callable[[], None] | None) -> None:
        """See ``calls.Call``.

        What merely takes long is answered all the same: a client of HTTP/1.1 that has closed its
        half of the connection may still listen.
        """
        if callback is not None and not self._reply.is_open:
            callback()
            return
        if self._timer is not None:
            self._give_up = callback
        if callback is not None and not isinstance(callback, LongCall):
            self._is_waiting = True
            self._reply.on_close(partial(self._leave, callback))
        elif self._is_waiting:
            self._reply.on_close(_nothing)

    def begin(self, length: int) -> BodyWriter | None:
        if self._is_counted:  # its deadline has passed
            return None
        if self._response is not m.RangeResponse:
            return BufferedBody(self)
        self.outcome.totals.sent_bytes += length
        self._has_begun = True
        return _JsonRange(self._reply, self.count_end)

    def ok(self, body: bytes) -> None:
        if self._is_counted:
            return
        self.outcome.totals.sent_bytes += len(body)
        self.count_end()
        self._reply.respond(200, (JSON,), translate(self._response, body, self._host.on_progress))

    def fail(self, error: ApiError) -> None:
        if not self._is_counted:
            self.count_end(error.code)
            respond_error(self._reply, error)


class _JsonRange:
    """A RangeResponse in pieces, each of them whole fields, as one JSON document."""

    __slots__ = ("_count_end", "_has_keys", "_reply", "pending_bytes")

    def __init__(self, reply: HttpReply, count_end: Callable[[Code], None]) -> None:
        self._count_end = count_end
        self._reply = reply
        self.pending_bytes = reply.pending_bytes
        self._has_keys = False
        reply.start(200, (JSON,))

    @property
    def is_open(self) -> bool:
        return self._reply.is_open

    def send(self, piece: bytes) -> None:
        """The header, some of the keys, or what follows them."""
        response = decode(m.RangeResponse, piece)
        if response.header is not None:
            self._reply.send(b'{"header":' + dumps(response.header))
        elif response.kvs:
            self._reply.send(b"," if self._has_keys else b',"kvs":[')
            self._reply.send(dump_key_values(response.kvs))
            self._has_keys = True
        else:
            self._end_keys()
            self._reply.send(b"".join(b',"%s":%s' % (name.encode(), dump_value(value))
                                      for name, value in to_json(response).items()))  # fmt: skip

    def finish(self) -> None:
        self._end_keys()
        self._count_end(Code.OK)
        self._reply.send(b"}")
        self._reply.finish()

    def abort(self) -> None:
        """Hang up: the document is not whole."""
        self._count_end(Code.UNAVAILABLE)
        self._reply.abort()

    def _end_keys(self) -> None:
        if self._has_keys:
            self._has_keys = False
            self._reply.send(b"]")


class _JsonStream(_Counted):
    """A streamed answer (``calls.OutStream``): one ``{"result": ...}`` document a line."""

    def __init__(
        self, reply: HttpReply, response: type[Message], outcome: Outcome, host: StoreHost
    ) -> None:
        super().__init__(outcome)
        self._reply, self._host = reply, host
        self._response = response
        self.pending_bytes = reply.pending_bytes
        self._has_started = False
        self.refusal: ApiError | None = None
        """Why a request is malformed. If that is the first answer, it has the form of a unary one."""

    @property
    def is_open(self) -> bool:
        return self._reply.is_open

    def send(self, body: bytes) -> None:
        totals = self.outcome.totals
        totals.sent += 1
        totals.sent_bytes += len(body)
        result = translate(self._response, body, self._host.on_progress)
        self._send_line(200, b'{"result":%b}' % result)

    def send_framed(self, data: bytes) -> int:
        self.send(data[5:])
        return self.pending_bytes()

    def send_all(self, bodies: list[bytes]) -> None:
        for body in bodies:
            self.send(body)

    def finish(self, error: ApiError | None = None) -> None:
        """End the answer. An error before the first message sets the HTTP status too."""
        if not self.is_open:
            return
        self.count_end(Code.OK if error is None else error.code)
        if error is not None and error is self.refusal and not self._has_started:
            respond_error(self._reply, error)
            return
        if error is not None:
            text = json.dumps(_stream_error_body(error), separators=(",", ":"))
            self._send_line(HTTP_STATUS[error.code], text.encode())
        elif not self._has_started:
            self._reply.start(200, (JSON,))
        self._reply.finish()

    def expire(self) -> None:
        self.finish(DEADLINE_EXCEEDED)

    def _send_line(self, status: int, document: bytes) -> None:
        if not self._has_started:
            self._has_started = True
            self._reply.start(status, (JSON,))
        self._reply.send(document + b"\n")


def _stream_error_body(error: ApiError) -> dict[str, Any]:
    """A stream's error with the fields of etcd 3.4 and of 3.6; lua-resty-etcd reads ``http_code``."""
    status = HTTP_STATUS[error.code]
    fields = {"code": int(error.code), "message": error.message}
    older = {
        "grpc_code": int(error.code),
        "http_code": status,
        "http_status": responses.get(status, ""),
    }
    return {"error": fields | older, **fields}


class _Documents:
    """The requests of one streaming call."""

    def __init__(
        self, gateway: Gateway, method: Streamed, stream: _JsonStream, call: OpenCall
    ) -> None:
        self._gateway = gateway
        self._kind = method.request
        self._stream = stream
        self._call = call
        self._splitter = DocumentSplitter(find_body_limit(gateway.limits.max_request_bytes, "/v3"))

    def take(self, piece: bytes) -> None:
        if not self._is_reading:
            return
        try:
            for document in self._splitter.feed(piece):
                self.pass_on(document)
        except JsonError as error:
            for document in error.documents:
                self.pass_on(document)
            if isinstance(error, DocumentTooLargeError):
                self._refuse(too_large(error.size_bytes, error.limit_bytes))
            else:
                self._refuse(ApiError(Code.INVALID_ARGUMENT, str(error)))

    @property
    def _is_reading(self) -> bool:
        return self._stream.is_open and self._stream.refusal is None

    def pass_on(self, document: bytes) -> None:
        if not self._is_reading:
            return
        try:
            message = self._gateway.to_protobuf(self._kind, document)
        except ApiError as error:
            self._refuse(error)
            return
        totals = self._stream.outcome.totals
        totals.received += 1
        totals.received_bytes += len(message)
        self._call.receive(message)

    def end(self) -> None:
        if self._splitter.is_between:
            self._call.half_close()
        else:
            self._refuse(ApiError(Code.INVALID_ARGUMENT, "unexpected EOF"))

    def _refuse(self, error: ApiError) -> None:
        if self._is_reading:
            self._stream.refusal = error
            self._call.refuse(error)
            if not self._stream.is_open:
                self._call.close()
