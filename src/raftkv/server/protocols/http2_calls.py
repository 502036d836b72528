"""Requests over HTTP/2: gRPC methods, and plain HTTP for clients that negotiated h2.

Frames are read by the connection's codec (``http2_codec``), or by a worker process that passes the
requests on (``server.workers``).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final, Protocol

from etcdwire.errors import TIMEOUT, ApiError, Code, internal_error, too_large
from etcdwire.http import frames, grpc
from etcdwire.http.hpack import encode_headers
from etcdwire.http.http2_head import Delivery, Head
from etcdwire.limits import GRPC_OVERHEAD_BYTES
from raftkv.api.dispatch import DEADLINE_EXCEEDED, Client, Dispatcher
from raftkv.api.measures.counters import MethodCounter, Outcome
from raftkv.api.pages.http import (
    TEXT,
    Feed,
    HttpRequest,
    find_body_limit,
    respond_error,
    split_target,
    streams_body,
)
from raftkv.api.services import RANGE_PATH, STREAMED, UNARY_BY_PATH, Streamed, Unary
from raftkv.api.v3.kv import KVService
from raftkv.server.protocols.deadlines import Deadlines
from raftkv.server.protocols.grpc_calls import StreamedCall, UnaryCall
from raftkv.server.protocols.http2_carrier import PlainReply, Session
from raftkv.server.sockets.connection import Plane

_LOG: Final = logging.getLogger("raftkv.http2")
_PLAIN: Final = object()
_UNCOUNTED: Final = MethodCounter(b"unknown/unknown", "unary")
"""Calls of methods that do not exist: names of a caller's choice make no series."""


class Caller(Protocol):
    """The connection that requests come by."""

    @property
    def common_name(self) -> str: ...

    @property
    def remote(self) -> str: ...

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """On which it runs."""

    def touch(self) -> None:
        """There is output."""

    def postpone(self, work: Callable[[], None]) -> None:
        """Do this in the next turn of the loop, and read nothing from the client until then."""

    def pending_bytes(self) -> int:
        """Bytes written but not taken by the kernel."""


class Http2Calls:
    """Implements ``http2_codec.RequestHandler``."""

    session: Session

    def __init__(
        self, connection: Caller, dispatcher: Dispatcher, plane: Plane, *, grpc: bool
    ) -> None:
        self._connection = connection
        self.touch, self.postpone = connection.touch, connection.postpone
        self.buffered_bytes = connection.pending_bytes
        self.dispatcher = dispatcher
        self._plane = plane
        self._serves_grpc = grpc
        self._streams: dict[int, StreamedCall] = {}
        self._closers: dict[int, Callable[[], None]] = {}
        self._feeds: dict[int, Feed] = {}
        self._whole_limit = dispatcher.limits.max_request_bytes + GRPC_OVERHEAD_BYTES
        self.client = Client(id(self), connection.common_name, connection.remote)
        self.expired: set[int] = set()
        """Unary calls that were answered for their timeout; what they wanted may still come."""
        self.begun: dict[int, Outcome] = {}
        """Unary calls whose answer is being sent in pieces, and where they are counted."""
        self._batch: list[tuple[UnaryCall, bytes, None]] = []
        self._batch_head: Head | None = None
        """What the calls in ``_batch`` share: their method and metadata, apart from the timeout."""
        self.messages_count = 0
        self.handled_count = 0

    def begin(self, session: Session) -> None:
        """Answer into this session from now on."""
        self.session = session
        self._deadlines = Deadlines(self._connection.loop, session.streams, self._on_deadline)

    def close(self) -> None:
        """The connection is gone."""
        self._deadlines.close()
        for stream_id in list(self._streams):
            self.on_reset(stream_id)
        for closer in list(self._closers.values()):
            closer()
        self._closers.clear()
        self._feeds.clear()
        self.session.close()

    def drain(self) -> None:
        """Say goodbye; unary calls are still answered, and the dispatcher ends the others."""
        self.session.goaway(frames.NO_ERROR, "server is shutting down")

    # --- Handler ----------------------------------------------------------------------------

    def classify(self, head: Head) -> None:
        """Find the route and how the body is delivered, once per kind of header block."""
        content_type = head.headers.get(b"content-type", b"")
        if self._serves_grpc and content_type.startswith(b"application/grpc"):
            method = UNARY_BY_PATH.get(head.path)
            if method is not None:
                age = head.headers.get(grpc.MAX_AGE) if method.path == RANGE_PATH else None
                if age is not None:
                    method = replace(method, handler=partial(KVService.range_within, max_age=age))
                head.route = method
            else:  # an unknown method may be a stream: it is refused before its request ends
                head.route = STREAMED.get(head.path)
                head.delivery = Delivery.STREAMED
        else:
            head.route = _PLAIN
            target = head.path.decode("latin-1").partition("?")[0]
            if streams_body(head.method.decode("latin-1"), target):
                head.delivery = Delivery.STREAMED

    def body_limit(self, head: Head) -> int:
        """JSON is longer than what is in it."""
        if head.route is _PLAIN:
            return find_body_limit(
                self.dispatcher.limits.max_request_bytes, head.path.decode("latin-1")
            )
        return self._whole_limit + grpc.PREFIX_BYTES

    def on_request(self, stream_id: int, head: Head, body: bytes) -> None:
        """A whole request: plain HTTP, or a unary call, which ``end_read`` dispatches."""
        method, shared = head.route, head.untimed or head
        if self._batch and shared is not self._batch_head:
            self.end_read()
        if not isinstance(method, Unary):
            self._on_plain(stream_id, head, body)
            return
        dispatcher, headers = self.dispatcher, head.headers
        message, size = body[5:], len(body) - 5
        if size < 0 or body[0] or int.from_bytes(body[1:5], "big") != size:
            try:
                encoding = headers.get(b"grpc-encoding", b"")
                message = grpc.unframe_one(body, encoding, self._whole_limit)
            except grpc.FramingError as error:
                failure = ApiError(error.code, str(error))
                UnaryCall(self, stream_id, dispatcher.count(method.path)).fail(failure)
                return
            size = len(message)
        if b"grpc-timeout" in headers:
            self._set_deadline(stream_id, head)
        call = UnaryCall(self, stream_id, dispatcher.count(method.path, size))
        self._batch.append((call, message, None))
        self._batch_head = shared
        if not method.takes_batch:
            self.end_read()

    def end_read(self) -> None:
        """Dispatch the consecutive calls of one method as a batch."""
        head = self._batch_head
        if head is not None:
            batch, self._batch, self._batch_head = self._batch, [], None
            assert isinstance(head.route, Unary)
            self.dispatcher.call(self.client, head.route, head.headers, batch)

    def _set_deadline(self, stream_id: int, head: Head) -> None:
        timeout_s = grpc.parse_timeout(head.headers[b"grpc-timeout"])
        if timeout_s is not None:
            self._deadlines.add(stream_id, timeout_s)

    def _on_deadline(self, stream_id: int) -> None:
        """Answer a call whose time is over; whether it was carried out is unknown.

        The client's clock may not say so yet. etcd's client for Go would then repeat a call, even a
        write, that ends as cancelled or with DEADLINE_EXCEEDED: none that may write ends so.
        """
        stream = self._streams.get(stream_id)
        if stream is not None:
            stream.finish(DEADLINE_EXCEEDED)
            return
        open_stream = self.session.streams[stream_id]
        if not isinstance(open_stream.head.route, Unary):
            return
        begun = self.begun.pop(stream_id, None)
        if begun is not None or open_stream.pending is not None:
            # The answer is on its way already; only ranges are answered in pieces.
            if begun is not None:
                begun.fail(Code.DEADLINE_EXCEEDED)
            is_read = begun is not None or open_stream.head.path == RANGE_PATH
            self.session.reset(stream_id, frames.CANCEL if is_read else frames.INTERNAL_ERROR)
            self.touch()
            return
        counter = self.dispatcher.counters[open_stream.head.path]
        UnaryCall(self, stream_id, counter).fail(TIMEOUT)
        self.expired.add(stream_id)
        closer = self._closers.pop(stream_id, None)
        if closer is not None:
            closer()  # it waited for others, and is forgotten

    def _refuse_method(self, stream_id: int, head: Head) -> None:
        service, _, method = head.path.decode("utf-8", "replace").lstrip("/").rpartition("/")
        text = (
            f"unknown method {method} for service {service}"
            if any(p.startswith(f"/{service}/".encode()) for p in UNARY_BY_PATH)
            else f"unknown service {service}"
        )
        UnaryCall(self, stream_id, _UNCOUNTED).fail(ApiError(Code.UNIMPLEMENTED, text))

    def on_too_large(self, stream_id: int, head: Head, size_bytes: int) -> None:
        """A body above the limit."""
        if head.route is _PLAIN and head.path.startswith(b"/v3"):
            error = too_large(size_bytes, self.body_limit(head))
            respond_error(PlainReply(self, stream_id, is_head=False), error)
            return
        if head.route is _PLAIN:
            self.session.send_whole(stream_id, encode_headers(((b":status", b"413"),)), b"", b"")
            return
        call = UnaryCall(self, stream_id, self.dispatcher.count(head.path))
        call.fail(too_large(size_bytes, self._whole_limit))

    def on_open(self, stream_id: int, head: Head) -> None:
        """A streamed call begins."""
        if head.route is _PLAIN:
            self._feeds[stream_id] = feed = Feed()
            self._on_plain(stream_id, head, b"", feed)
            return
        method = head.route
        if not isinstance(method, Streamed):
            self._refuse_method(stream_id, head)
            return
        encoding = head.headers.get(b"grpc-encoding", b"")
        messages = grpc.MessageReader(self._whole_limit, encoding)
        stream = StreamedCall(self, stream_id, messages, self.dispatcher.count(method.path))
        stream.takes_one = method.takes_one
        self._streams[stream_id] = stream
        if b"grpc-timeout" in head.headers:
            self._set_deadline(stream_id, head)
        stream.call = self.dispatcher.open(self.client, method, head.headers, stream)

    def on_data(self, stream_id: int, data: bytes) -> None:
        """A piece of a streamed call."""
        feed = self._feeds.get(stream_id)
        if feed is not None:
            if feed.on_piece is not None:
                feed.on_piece(data)
            return
        stream = self._streams.get(stream_id)
        if stream is not None:
            self.messages_count += stream.receive(data)

    def on_end(self, stream_id: int) -> None:
        """The client will send no more."""
        feed = self._feeds.pop(stream_id, None)
        if feed is not None and feed.on_end is not None:
            feed.on_end()
        stream = self._streams.get(stream_id)
        if stream is None:
            return
        stream.end()

    def on_reset(self, stream_id: int) -> None:
        """The client gave up. A call that arrived in the same read is not run."""
        for position, (call, _, _) in enumerate(self._batch):
            if call.stream_id == stream_id:
                del self._batch[position]
                call.fail(ApiError(Code.CANCELLED, "context canceled"))
                break
        self._feeds.pop(stream_id, None)
        stream = self._streams.pop(stream_id, None)
        if stream is not None:
            stream.cancel()
        begun = self.begun.pop(stream_id, None)
        if begun is not None:
            begun.fail(Code.CANCELLED)
        closer = self._closers.pop(stream_id, None)
        if closer is not None:
            closer()

    def forget(self, stream_id: int) -> None:
        """A streamed call ended."""
        self._streams.pop(stream_id, None)

    def pending_bytes(self, stream_id: int) -> int:
        """Bytes not yet taken, by flow control or by the kernel."""
        return self.session.pending_bytes(stream_id) + self.buffered_bytes()

    # --- plain HTTP over h2 -----------------------------------------------------------------

    def _on_plain(self, stream_id: int, head: Head, body: bytes, feed: Feed | None = None) -> None:
        reply = PlainReply(self, stream_id, is_head=head.method == b"HEAD")
        try:
            path, query = split_target(head.path.decode("latin-1"))
        except ValueError as malformed:
            reply.respond(400, (TEXT,), f"400 Bad Request: {malformed}\n".encode())
            return
        request = HttpRequest(
            head.method.decode("latin-1"),
            path,
            query,
            head.headers,
            body,
            self._connection.common_name,
            self._connection.remote,
            feed=feed,
        )
        try:
            self._plane(request, reply)
        except Exception as error:  # noqa: BLE001 - our bug: this request fails, the member goes on
            _LOG.exception("%s %s failed", request.method, request.path)
            reply.respond(500, (), str(internal_error(error)).encode())

    def set_closer(self, stream_id: int, closer: Callable[[], None]) -> None:
        """Call this when the client gives this stream up."""
        self._closers[stream_id] = closer

    def drop_closer(self, stream_id: int) -> None:
        """The stream ended in order."""
        self._closers.pop(stream_id, None)
        self._feeds.pop(stream_id, None)
