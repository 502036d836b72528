"""Client connections that a worker process carries, as the member sees them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from etcdwire.errors import internal_error
from etcdwire.http.grpc import RESPONSE_HEADERS, TRAILERS_OK
from etcdwire.http.http2_head import Head
from raftkv.api.dispatch import Client, Dispatcher, Metadata
from raftkv.api.pages.http import Feed, Headers, HttpReply, HttpRequest
from raftkv.server.protocols.http2_calls import Http2Calls
from raftkv.server.sockets.connection import Plane
from raftkv.server.workers import frames as f
from raftkv.server.workers.link import Link

_LOG: Final = logging.getLogger("raftkv.workers")


class OpenRequest:
    """What the answering side asks of a request under way; one for all with the same headers."""

    __slots__ = ("head", "pending")

    def __init__(self, head: Head) -> None:
        self.head = head
        self.pending: Final = None
        """Answers that were given are the worker's business."""


class CarriedSession:
    """Answers to requests over HTTP/2 (``http2_carrier.Session``)."""

    __slots__ = ("_link", "_number", "_untaken", "header_list_bytes", "streams")

    def __init__(self, link: Link, number: int) -> None:
        self._link = link
        self._number = number
        self.streams: dict[int, OpenRequest] = {}
        self.header_list_bytes = 0
        self._untaken: dict[int, int] = {}
        """Bytes of answers in pieces that the client has not taken."""

    def send_whole(self, stream_id: int, before: bytes, payload: bytes, final: bytes) -> None:
        """Answer completely."""
        if self.streams.pop(stream_id, None) is None:
            return
        if before is RESPONSE_HEADERS and final is TRAILERS_OK:
            frame = f.pack(f.ANSWER, 0, self._number, stream_id, len(payload)) + payload
        else:
            frame = f.pack_values(f.WHOLE, self._number, stream_id, before, payload, final)
        self._link.send_whole(self._number, frame)

    def send_head(self, stream_id: int, block: bytes) -> None:
        """Send the response's header block."""
        self._link.end_shared()
        self._send(f.BEGIN, stream_id, block)

    def send_data(self, stream_id: int, payload: bytes) -> int:
        """Send a piece of the response's body; returns what ``pending_bytes`` does."""
        if stream_id not in self.streams or not payload:
            return 0
        untaken = self._untaken
        untaken[stream_id] = size = untaken.get(stream_id, 0) + len(payload)
        self._link.share(payload, self._number, stream_id)
        return size

    def end(self, stream_id: int, final: bytes = b"") -> None:
        """End the response."""
        if self.forget(stream_id):
            self._send(f.END, stream_id, final)

    def reset(self, stream_id: int, error_code: int) -> None:
        """Give up a stream."""
        if self.forget(stream_id):
            self._send(f.RESET, stream_id, error_code.to_bytes(4, "big"))

    def pending_bytes(self, stream_id: int) -> int:
        """Bytes that the client has not taken."""
        return self._untaken.get(stream_id, 0)

    def goaway(self, error_code: int, reason: str = "") -> None:
        """Announce the end of the connection."""
        self._link.output.append(f.pack_values(f.GOAWAY, self._number, 0, error_code, reason))

    def close(self) -> None:
        """The connection is gone."""
        self.streams.clear()
        self._untaken.clear()

    def note_taken(self, stream_id: int, size: int) -> None:
        """The client took this much."""
        if stream_id in self._untaken:
            self._untaken[stream_id] -= size

    def forget(self, stream_id: int) -> bool:
        """A request is over; whether it was under way."""
        self._untaken.pop(stream_id, None)
        return self.streams.pop(stream_id, None) is not None

    def _send(self, kind: int, stream_id: int, body: bytes) -> None:
        self._link.output += (f.pack(kind, 0, self._number, stream_id, len(body)), body)


class CarriedCalls:
    """A connection over HTTP/2 (``http2_calls.Caller``)."""

    def __init__(
        self,
        link: Link,
        number: int,
        loop: asyncio.AbstractEventLoop,
        dispatcher: Dispatcher,
        plane: Plane,
        names: tuple[str, str],
    ) -> None:
        """``names``: the common name of the client's certificate, and its address."""
        self.common_name, self.remote = names
        self.loop = loop
        self.touch = link.touch
        self._heads: dict[int, OpenRequest] = {}
        self._session = CarriedSession(link, number)
        self._calls = Http2Calls(self, dispatcher, plane, grpc=True)
        self._calls.begin(self._session)

    def take(self, kind: int, slot: int, stream_id: int, body: bytes) -> None:
        """Take a frame of the worker."""
        calls, session = self._calls, self._session
        if kind == f.CALL:
            session.streams[stream_id] = known = self._heads[slot]
            calls.on_request(stream_id, known.head, body)
            calls.end_read()
        elif kind == f.DATA:
            if stream_id in session.streams:
                calls.on_data(stream_id, body)
        elif kind == f.TAKEN:
            session.note_taken(stream_id, int.from_bytes(body, "little"))
        elif kind == f.HEAD:
            method, path, headers, session.header_list_bytes = f.load_values(body)
            head = Head(method, path, headers)
            calls.classify(head)
            self._heads[slot] = OpenRequest(head)
        elif kind == f.STREAM:
            session.streams[stream_id] = known = self._heads[slot]
            calls.on_open(stream_id, known.head)
        elif kind == f.END:
            if stream_id in session.streams:
                calls.on_end(stream_id)
        elif kind == f.RESET:
            if session.forget(stream_id):
                calls.on_reset(stream_id)
        elif kind == f.TOO_LARGE:
            session.streams[stream_id] = known = self._heads[slot]
            calls.on_too_large(stream_id, known.head, int.from_bytes(body, "little"))
        self.touch()

    def find_client(self, slot: int) -> tuple[Client, Metadata]:
        """Return this connection's client, and the metadata in a slot."""
        return self._calls.client, self._heads[slot].head.headers

    def postpone(self, work: Callable[[], None]) -> None:
        """Do this in the next turn; what comes meanwhile waits behind it."""
        self.loop.call_soon(self._catch_up, self._calls, work)

    def _catch_up(self, calls: Http2Calls, work: Callable[[], None]) -> None:
        calls.handled_count = 0
        work()
        self.touch()

    def pending_bytes(self) -> int:
        """Nothing but what the session counts."""
        return 0

    def drain(self) -> None:
        """Finish what is under way."""
        self._calls.drain()
        self.touch()

    def close(self) -> None:
        """The client is gone."""
        self._calls.close()
        del self._calls  # they refer to this connection: see ADR 17


class CarriedRequests:
    """A connection over HTTP/1.1: one request after the other."""

    def __init__(self, link: Link, number: int, plane: Plane, names: tuple[str, str]) -> None:
        self._link = link
        self._number = number
        self._plane = plane
        self._common_name, self._remote = names
        self._reply: CarriedReply | None = None

    def take(self, kind: int, slot: int, request_id: int, body: bytes) -> None:
        """Take a frame of the worker."""
        if kind == f.REQUEST:
            self._serve(request_id, body, may_be_socket=bool(slot))
            return
        reply = self._reply
        if reply is None or reply.request_id != request_id:
            return
        if kind == f.TAKEN:
            reply.untaken -= int.from_bytes(body, "little")
        elif kind == f.DATA:
            if reply.feed.on_piece is not None:
                reply.feed.on_piece(body)
        elif kind == f.END:
            if reply.feed.on_end is not None:
                reply.feed.on_end()
        elif kind == f.RESET:
            self.close()

    def _serve(self, request_id: int, body: bytes, *, may_be_socket: bool) -> None:
        self._reply = reply = CarriedReply(self._link, self._number, request_id)
        method, path, query, headers, data, is_fed = f.load_values(body)
        request = HttpRequest(
            method, path, query, headers, data,
            self._common_name, self._remote, feed=reply.feed if is_fed else None,
        )  # fmt: skip
        if may_be_socket:
            request.accept_socket = reply.accept_socket
        try:
            self._plane(request, reply)
        except Exception as error:  # noqa: BLE001 - our bug: this request fails, the member goes on
            _LOG.exception("%s %s failed", method, path)
            reply.respond(500, (), str(internal_error(error)).encode())

    def drain(self) -> None:
        """The worker does it."""

    def close(self) -> None:
        """The client is gone."""
        reply, self._reply = self._reply, None
        if reply is not None:
            reply.abandon()


class CarriedReply:
    """An answer over HTTP/1.1 (``api.pages.http.HttpReply``)."""

    def __init__(self, link: Link, number: int, request_id: int) -> None:
        self.request_id = request_id
        self.feed = Feed()
        self.untaken = 0
        self._link = link
        self._number = number
        self.is_open = True
        self._is_streaming = False
        self._on_close: Callable[[], None] | None = None

    def respond(self, status: int, headers: Headers, body: bytes) -> None:
        """Answer completely."""
        if self._end():
            frame = f.pack_values(f.WHOLE, self._number, self.request_id, status, headers, body)
            self._link.send_whole(self._number, frame)

    def start(self, status: int, headers: Headers) -> None:
        """Begin an answer in pieces."""
        self._is_streaming = True
        self._link.send(f.pack_values(f.BEGIN, self._number, self.request_id, status, headers))

    def send(self, piece: bytes) -> None:
        """Send a piece."""
        if self.is_open:
            self.untaken += len(piece)
            self._send(f.DATA, piece)

    def finish(self) -> None:
        """End an answer in pieces."""
        if self._end():
            self._send(f.END)

    def abort(self) -> None:
        """Give up an answer in pieces."""
        if self._end():
            self._send(f.RESET)

    def pending_bytes(self) -> int:
        """Bytes not yet taken by the client."""
        return self.untaken

    def on_close(self, callback: Callable[[], None]) -> None:
        """Remember the callback."""
        if self._on_close is None:
            self._send(f.WAIT)
        self._on_close = callback

    def accept_socket(self, protocol: bytes) -> tuple[Feed, HttpReply]:
        """See ``HttpRequest``: the same answer goes on as messages."""
        self._is_streaming = True
        self._send(f.SOCKET, protocol)
        return self.feed, self

    def abandon(self) -> None:
        """The client went away."""
        self._is_streaming = True  # whoever waits has to know
        self._end()

    def _end(self) -> bool:
        """Whether this is the end; handlers that stream want to know of each."""
        if not self.is_open:
            return False
        self.is_open = False
        self.feed.on_piece = self.feed.on_end = None  # they refer to this answer
        on_close, self._on_close = self._on_close, None
        if on_close is not None and self._is_streaming:
            on_close()
        return True

    def _send(self, kind: int, body: bytes = b"") -> None:
        self._link.send(f.pack(kind, 0, self._number, self.request_id, len(body)) + body)
