"""A worker's codecs: they read requests and leave their meaning to the member."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from etcdwire.errors import TIMEOUT, Code
from etcdwire.http import frames, grpc, http2
from etcdwire.http.grpc import RESPONSE_HEADERS, TRAILERS_OK
from etcdwire.http.http2_head import Delivery, Head
from etcdwire.limits import GRPC_OVERHEAD_BYTES
from etcdwire.usual_txn import read_usual_txn
from raftkv.api.pages.http import Feed, HttpReply, HttpRequest, find_body_limit, streams_body
from raftkv.server import limits
from raftkv.server.protocols.deadlines import Deadlines
from raftkv.server.protocols.http1 import Http1Codec
from raftkv.server.sockets.connection import Connection
from raftkv.server.workers import frames as f
from raftkv.server.workers.link import Link
from raftkv.server.workers.settings import WorkerSettings

_KEY: Final = 0x0A
_SERIALIZABLE: Final = b"\x38\x01"
_LIMIT_OF_ONE: Final = b"\x18\x01"
"""Kubernetes sets it when it reads one key, where it changes nothing."""
_OPTIONS: Final = _SERIALIZABLE, _LIMIT_OF_ONE, _LIMIT_OF_ONE + _SERIALIZABLE
REPORT_INTERVAL_S: Final = 0.01
"""How often a client that is slow to take its answers is looked at."""


class Untaken:
    """Answers in pieces: how much of them the client has not taken."""

    def __init__(
        self, connection: Connection, link: Link, number: int, pending: Callable[[int], int]
    ) -> None:
        """``pending``: what is left of one request's answer."""
        self._connection = connection
        self._link = link
        self._number = number
        self._pending = pending
        self._sizes: dict[int, int] = {}
        self._is_looking = False

    def note(self, request: int, size: int) -> None:
        """The member sent so many bytes."""
        self._sizes[request] = total = self._sizes.get(request, 0) + size
        if total >= limits.REPORTED_BYTES and not self._is_looking:
            self._is_looking = True
            self._connection.loop.call_soon(self._look)

    def forget(self, request: int) -> None:
        """The answer is over."""
        self._sizes.pop(request, None)

    def close(self) -> None:
        """The connection is gone: let go of its codec (ADR 17)."""
        self._sizes.clear()
        self._pending = lambda _: 0

    def _look(self) -> None:
        self._is_looking = False
        for request, size in list(self._sizes.items()):
            if size >= limits.REPORTED_BYTES:
                left = min(self._pending(request), size)
                if size > left:
                    taken = (size - left).to_bytes(4, "little")
                    self._link.send(f.pack(f.TAKEN, 0, self._number, request, 4) + taken)
                    self._sizes[request] = left
                if left >= limits.REPORTED_BYTES and not self._is_looking:
                    self._is_looking = True
                    self._connection.loop.call_later(REPORT_INTERVAL_S, self._look)


class Gathering:
    """Calls that need nothing special, until the turn ends."""

    def __init__(self, link: Link, settings: WorkerSettings) -> None:
        self._link = link
        self._settings = settings
        self._items: dict[int, list[object]] = {}
        link.gather = self.write

    def take(self, kind: int, connection: int, slot: int, request: int, message: bytes) -> bool:
        """Queue a call with those of its method; False if its response may need several steps."""
        txn = None
        if kind == f.RANGES:
            size = len(message) - 2
            if size < 1 or message[0] != _KEY or not 0 < message[1] < 128:
                return False
            if size != message[1] and message[2 + message[1] :] not in _OPTIONS:
                return False
        elif kind == f.TXNS:
            txn = read_usual_txn(message, self._settings.max_txn_ops)
            if txn is None:
                return False
        items = self._items.get(kind)
        if items is None:
            items = self._items[kind] = []
            self._link.touch()
        items += (connection, slot, request, message, txn)
        return True

    def cancel(self, connection: int, request: int) -> None:
        """Drop a call whose client has given up already."""
        for items in self._items.values():
            for at in range(0, len(items), 5):
                if items[at] == connection and items[at + 2] == request:
                    del items[at : at + 5]
                    return

    def write(self) -> None:
        """End the frames of this turn."""
        if self._items:
            items, self._items = self._items, {}
            for kind, values in items.items():
                self._link.output.append(f.pack_values(kind, 0, 0, *values))


class RelayedCalls:
    """Requests over HTTP/2 (``http2_codec.RequestHandler``)."""

    def __init__(
        self,
        connection: Connection,
        link: Link,
        number: int,
        settings: WorkerSettings,
        gathering: Gathering,
        on_close: Callable[[int], None],
    ) -> None:
        self._connection = connection
        self._gathering = gathering
        self._on_close = on_close
        self._link = link
        self._number = number
        self._settings = settings
        self._slots: dict[Head, int] = {}
        self._untaken = Untaken(connection, link, number, self._pending_bytes)
        self.messages_count = 0
        self.handled_count = 0

    def begin(self, session: http2.ServerSession) -> None:
        """See ``RequestHandler``."""
        self._session = session
        self._deadlines = Deadlines(self._connection.loop, session.streams, self._on_deadline)

    def close(self) -> None:
        """The connection is gone."""
        self._deadlines.close()
        self._untaken.close()
        self._session.close()
        self._on_close(self._number)

    def end_read(self) -> None:
        """``Gathering`` sends the calls at the end of the turn."""

    def drain(self) -> None:
        """The member says goodbye."""

    def abort(self) -> None:
        """The member cannot go on with this connection."""
        self._connection.abort()

    # --- requests, for the member -----------------------------------------------------------

    def classify(self, head: Head) -> None:
        """Find how its body is delivered."""
        if head.headers.get(b"content-type", b"").startswith(b"application/grpc"):
            is_streamed = head.path not in self._settings.unary_methods
            head.route = None if grpc.MAX_AGE in head.headers else f.GATHERED.get(head.path)
        else:
            target = head.path.decode("latin-1").partition("?")[0]
            is_streamed = streams_body(head.method.decode("latin-1"), target)
        head.delivery = Delivery.STREAMED if is_streamed else Delivery.WHOLE

    def body_limit(self, head: Head) -> int:
        """JSON is longer than what is in it."""
        if head.route or head.headers.get(b"content-type", b"").startswith(b"application/grpc"):
            return self._settings.max_request_bytes + GRPC_OVERHEAD_BYTES + grpc.PREFIX_BYTES
        return find_body_limit(self._settings.max_request_bytes, head.path.decode("latin-1"))

    def on_request(self, stream_id: int, head: Head, body: bytes) -> None:
        """A whole request."""
        kind = head.route
        if isinstance(kind, int) and self._gather(kind, stream_id, head, body):
            return
        slot, link = self._slot_of(head), self._link
        link.output += (f.pack(f.CALL, slot, self._number, stream_id, len(body)), body)
        link.touch()

    def _gather(self, kind: int, stream_id: int, head: Head, body: bytes) -> bool:
        """Pass a call on with others if that is possible."""
        size = len(body) - 5
        if not 0 < size <= self._settings.max_request_bytes:
            return False
        if body[0] or int.from_bytes(body[1:5], "big") != size:
            return False
        slot = self._slot_of(head.untimed or head)  # the deadline is kept here
        if not self._gathering.take(kind, self._number, slot, stream_id, body[5:]):
            return False
        timeout = head.headers.get(b"grpc-timeout")
        if timeout is not None:
            timeout_s = grpc.parse_timeout(timeout)
            if timeout_s is not None:
                self._deadlines.add(stream_id, timeout_s)
        return True

    def _on_deadline(self, stream_id: int) -> None:
        """As the member does with other calls: see ``http2_calls``."""
        stream = self._session.streams[stream_id]
        if stream.pending is None:
            self.refuse(stream_id, TIMEOUT.code, TIMEOUT.message)
        else:  # the response has begun, and flow control holds back the rest
            is_read = stream.head.route == f.RANGES
            self._session.reset(stream_id, frames.CANCEL if is_read else frames.INTERNAL_ERROR)
            self._connection.touch()

    def _slot_of(self, head: Head) -> int:
        slot = self._slots.get(head)
        return self._show(head) if slot is None else slot

    def _show(self, head: Head) -> int:
        """Tell the member these headers, in place of the oldest ones."""
        slots = self._slots
        slot = len(slots)
        if slot == f.SLOTS:
            self._gathering.write()  # these calls still have the headers that go
            slot = slots.pop(next(iter(slots)))
        slots[head] = slot
        values = (head.method, head.path, head.headers, self._session.header_list_bytes)
        self._link.output.append(f.pack_values(f.HEAD, self._number, 0, *values, slot=slot))
        return slot

    def on_too_large(self, stream_id: int, head: Head, size_bytes: int) -> None:
        """A body above the limit."""
        self._send(f.TOO_LARGE, stream_id, size_bytes.to_bytes(8, "little"), self._slot_of(head))

    def on_open(self, stream_id: int, head: Head) -> None:
        """A streamed request begins."""
        self._send(f.STREAM, stream_id, slot=self._slot_of(head))

    def on_data(self, stream_id: int, data: bytes) -> None:
        """A piece of a streamed request."""
        self.messages_count += 1
        self._send(f.DATA, stream_id, data)

    def on_end(self, stream_id: int) -> None:
        """The client has sent all of it."""
        self._send(f.END, stream_id)

    def on_reset(self, stream_id: int) -> None:
        """The client gave a request up."""
        self._gathering.cancel(self._number, stream_id)
        self._untaken.forget(stream_id)
        self._send(f.RESET, stream_id)

    def _send(self, kind: int, stream_id: int, body: bytes = b"", slot: int = 0) -> None:
        self._link.output += (f.pack(kind, slot, self._number, stream_id, len(body)), body)
        self._link.touch()

    # --- answers, from the member -----------------------------------------------------------

    def answer(self, stream_id: int, message: bytes) -> None:
        """Answer a call that was passed on with others."""
        self._session.send_whole(stream_id, RESPONSE_HEADERS, grpc.frame(message), TRAILERS_OK)
        self._connection.touch()

    def refuse(self, stream_id: int, code: Code, text: str) -> None:
        """Answer it with an error."""
        session = self._session
        block = grpc.trailers_only(code, text, session.header_list_bytes)
        session.end(stream_id, block)
        self._connection.touch()

    def take(self, kind: int, slot: int, stream_id: int, body: bytes) -> None:  # noqa: ARG002
        """Take a frame of the member."""
        session = self._session
        if kind == f.ANSWER:
            session.send_whole(stream_id, RESPONSE_HEADERS, body, TRAILERS_OK)
        elif kind == f.DATA:
            self._untaken.note(stream_id, len(body))
            session.send_data(stream_id, body)
        elif kind == f.WHOLE:
            session.send_whole(stream_id, *f.load_values(body))
        elif kind == f.BEGIN:
            if stream_id in session.streams:
                session.send_head(stream_id, body)
        elif kind == f.END:
            self._untaken.forget(stream_id)
            session.end(stream_id, body)
        elif kind == f.RESET:
            self._untaken.forget(stream_id)
            session.reset(stream_id, int.from_bytes(body, "big"))
        elif kind == f.REFUSAL:
            code, text = f.load_values(body)
            self.refuse(stream_id, Code(code), text)
        elif kind == f.GOAWAY:
            session.goaway(*f.load_values(body))
        self._connection.touch()

    def _pending_bytes(self, stream_id: int) -> int:
        return self._session.pending_bytes(stream_id) + self._connection.pending_bytes()


class RelayedHttp1(Http1Codec):
    """Requests over HTTP/1.1."""

    def __init__(
        self,
        connection: Connection,
        link: Link,
        number: int,
        settings: WorkerSettings,
        on_close: Callable[[int], None],
    ) -> None:
        super().__init__(connection, settings.max_request_bytes, self._pass_on)
        self._on_close = on_close
        self._link = link
        self._number = number
        self._request_id = 0
        self._asked: HttpRequest | None = None
        self._answer: HttpReply | None = None
        self._untaken = Untaken(connection, link, number, lambda _: self.pending_bytes())

    def _pass_on(self, request: HttpRequest, reply: HttpReply) -> None:
        self._request_id += 1
        self._asked, self._answer = request, reply
        values = (
            request.method, request.path, request.query, request.headers, request.body,
            request.feed is not None,
        )  # fmt: skip
        may_be_socket = int(request.accept_socket is not None)
        self._link.send(
            f.pack_values(f.REQUEST, self._number, self._request_id, *values, slot=may_be_socket)
        )
        if request.feed is not None:
            self._follow(request.feed)

    def _follow(self, feed: Feed) -> None:
        """Pass on the pieces of a body."""
        feed.on_piece = partial(self._send, f.DATA)
        feed.on_end = partial(self._send, f.END)

    def _send(self, kind: int, body: bytes = b"") -> None:
        self._link.send(f.pack(kind, 0, self._number, self._request_id, len(body)) + body)

    def take(self, kind: int, slot: int, request_id: int, body: bytes) -> None:  # noqa: ARG002
        """Take a frame of the member."""
        reply = self._answer
        if reply is None or request_id != self._request_id:
            return  # the client has gone on
        if kind == f.DATA:
            self._untaken.note(request_id, len(body))
            reply.send(body)
        elif kind == f.WHOLE:
            self._answer = None
            reply.respond(*f.load_values(body))
        elif kind == f.BEGIN:
            reply.start(*f.load_values(body))
        elif kind == f.END:
            self._answer = None
            reply.finish()
        elif kind == f.RESET:
            self._answer = None
            reply.abort()
        elif kind == f.WAIT:
            reply.on_close(_nothing)
        elif kind == f.SOCKET:
            assert self._asked is not None
            assert self._asked.accept_socket is not None
            feed, self._answer = self._asked.accept_socket(body)
            self._follow(feed)

    def abort(self) -> None:
        """The member cannot go on with this connection."""
        self._connection.abort()

    def end_reply(self, *, keep_alive: bool) -> None:
        """The answer is out; the member hears of one that it did not end."""
        self._untaken.forget(self._request_id)
        if self._answer is not None:
            self._answer = None
            self._send(f.RESET)
        super().end_reply(keep_alive=keep_alive)

    def close(self) -> None:
        """The connection is gone."""
        self._asked = self._answer = None
        self._untaken.close()
        self._plane = lambda _request, _reply: None  # it was a method of this codec
        super().close()
        self._on_close(self._number)


def _nothing() -> None:
    """The end of the connection is reported as such."""
