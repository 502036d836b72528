"""HTTP/1.1 on a connection: requests one after the other, answers whole or in pieces.

Offers to speak another protocol are not taken up, but for WebSockets where the API takes them: the
request is served as if there were none (RFC 9110, 7.8).
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import Final

from etcdwire.errors import ApiError, Code, UnavailableError, internal_error, too_large
from etcdwire.http.http1 import (
    CHUNKED,
    HEAD_BYTES_MAX,
    BodyReader,
    MessageRefusedError,
    RequestHead,
    check_beginning,
    find_head_end,
    read_head,
)
from etcdwire.http.websocket import accept_key
from raftkv.api.pages.http import (
    TEXT,
    Feed,
    Headers,
    HttpReply,
    HttpRequest,
    find_body_limit,
    respond_error,
    split_target,
    streams_body,
)
from raftkv.server.protocols.date_header import DateHeader
from raftkv.server.protocols.repeated_head import RepeatedHead, remember
from raftkv.server.protocols.websockets import SocketBody, SocketReply
from raftkv.server.sockets.connection import Connection, Plane

LATE_WAIT_S: Final = 1.0
"""A wait that begins when its client has closed its half lasts so long: a login is answered by then."""
_READS: Final = ("/kv/range", "/lease/timetolive", "/member/list", "/maintenance/status")
"""The JSON gateway takes these with POST."""
_NOT_RUN: Final = UnavailableError(
    Code.UNAVAILABLE,
    "raftkv: the request was not run, because it waited until its client closed the connection; "
    "send it again",
)
_DATE: Final = DateHeader(time.time)
_HEAD_END: Final = (b"", b"")
"""Joined to the lines of a head they end it."""
_LOG: Final = logging.getLogger("raftkv.http1")
_STATUS_LINES: Final = {
    status.value: f"HTTP/1.1 {status.value} {status.phrase}".encode() for status in HTTPStatus
}


class _CallRefusedError(MessageRefusedError):
    """A request for the JSON gateway is too large: it gets gRPC's error."""

    def __init__(self, reason: ApiError) -> None:
        super().__init__(413, reason.message)
        self.reason = reason


class Http1Codec:
    """Implements ``connection.Codec``."""

    def __init__(
        self, connection: Connection, max_request_bytes: int, plane: Plane, *, feeds: bool = True
    ) -> None:
        """``feeds``: whether the plane takes bodies piece by piece (``streams_body``)."""
        self._connection = connection
        self._feeds = feeds
        self._plane = plane
        self._max_request_bytes = max_request_bytes
        self._target = ""
        """Of the request that is being read."""
        self._output: list[bytes] = []
        self._reply: _Reply | SocketReply | None = None
        """The answer under way: what one request does is there when the next one is read."""
        self._rest = b""
        """What came and is not read yet."""
        self._is_holding = False
        """Whether nothing more is taken until the answer is out."""
        self._has_ended = False
        """The client will send no more, and listens."""
        self._is_reading = False
        """Whether the next request is read as soon as this one is answered."""
        self._is_due = False
        """Whether what is kept will be read in the next turn."""
        self._closing = False
        self._body: _Body | SocketBody | None = None
        """Of the request that still comes."""
        self._last: RequestHead | None = None
        """Of the last request, if it came whole and its head may be remembered."""
        self._repeated: RepeatedHead | None = None
        self.requests_count = 0

    # --- Codec ------------------------------------------------------------------------------

    def receive(self, data: bytes) -> None:
        """Take bytes: a request like the last one is served at once, all others are parsed."""
        if self._closing:
            return
        repeated = self._repeated
        if repeated is not None and self._reply is None:
            request = repeated.read(data)
            if request is not None:
                self.requests_count += 1
                self._serve(request.method, request.target, request.headers, request.body)
                return
        self._repeated = None
        if self._reply is not None and self._body is None:
            self._keep(data)
        elif self._rest or self._body is not None:
            self._read(self._rest + data)
        else:
            self._last, count = None, self.requests_count
            self._read(data)
            if self.requests_count == count + 1 and not self._rest:
                self._learn(data)

    def _learn(self, data: bytes) -> None:
        """What came was one request: the next one may have the same head."""
        last = self._last
        if last is not None:
            self._repeated = remember(data, last.headers, last.body_bytes)

    def take_output(self) -> list[bytes]:
        """Bytes to be written now."""
        output, self._output = self._output, []
        return output

    def end_input(self) -> bool:
        """Answer what was asked; a transport that pauses may say this again and again."""
        if self._has_ended:
            return True
        self._has_ended = True
        return self._is_due or self._answer_last()

    def _answer_last(self) -> bool:
        """Nothing more will come; False when no handler has to know.

        As in etcd a wait ends: a half-closed client cannot be distinguished from one that is gone. An
        answer that has an end of its own, such as a snapshot, goes on to it.
        """
        reply = self._reply
        if self._closing:
            return True
        if reply is None and (self._rest or self._body is not None):
            self._refuse(MessageRefusedError(400, "it ended before it was whole"))
        elif reply is None:
            self._closing = True
        elif reply.is_streaming:
            self._end_endless(reply)
        elif reply.is_waiting or self._body is not None:
            return False
        self._connection.touch()
        return True

    def note_wait(self, reply: _Reply | SocketReply) -> None:
        """An answer may take for ever from now on: the end of input may have come before."""
        if self._has_ended and not self._is_reading:
            self._connection.loop.call_later(LATE_WAIT_S, partial(self._end_late_wait, reply))

    def _end_late_wait(self, reply: _Reply | SocketReply) -> None:
        if self._reply is reply and not self._answer_last():
            self._connection.abort()

    def close(self) -> None:
        """The connection is gone."""
        self._closing = True
        self._body = None
        reply, self._reply = self._reply, None
        if reply is not None:
            reply.abandon()

    def drain(self) -> None:
        """Close once everything is answered; streams without an end of their own end now."""
        self._closing = True
        if self._reply is not None and self._reply.is_streaming:
            self._end_endless(self._reply)

    def _end_endless(self, reply: _Reply | SocketReply) -> None:
        """End an answer in pieces if only its client would; no other may look whole before it is.

        Of a WebSocket that does not wait it is not known which kind it is, so it ends with an error.
        """
        if reply.is_waiting or isinstance(self._body, _Body):
            reply.finish()
        elif self._body is not None:
            reply.abort()

    @property
    def should_close(self) -> bool:
        """Whether to close once everything is written."""
        return self._closing and self._reply is None

    @property
    def is_mid_request(self) -> bool:
        """Whether a request has begun and its end has not come; one that is fed may take for ever."""
        if self._body is not None:
            return self._body.feed is None
        return bool(self._rest) and self._reply is None and not self._is_due

    def ask(self) -> bool:
        """See ``Codec``: HTTP/1.1 has no such question, only the kernel's own."""
        return False

    # --- requests ---------------------------------------------------------------------------

    def _keep(self, data: bytes) -> None:
        """What comes before the answer is out waits here, and soon at the client's."""
        self._rest += data
        if len(self._rest) > HEAD_BYTES_MAX and not self._is_holding:
            self._is_holding = True
            self._connection.hold()

    def _read(self, data: bytes) -> None:
        self._rest = b""
        self._is_reading = True
        at, size = 0, len(data)
        try:
            while at < size and not self._closing:
                if self._body is not None:
                    stop = self._read_body(self._body, data, at)
                elif self._reply is None:
                    stop = self._begin(data, at)
                else:
                    break
                if stop == at:
                    break
                at = stop
        except MessageRefusedError as error:
            self._refuse(error)
        self._rest = data[at:]
        self._is_reading = False

    @property
    def _body_limit(self) -> int:
        return find_body_limit(self._max_request_bytes, self._target)

    def _begin(self, data: bytes, at: int) -> int:
        """Read a head, and the body when it is here; where to go on."""
        if data[at] in b"\r\n":
            return len(data) - len(data[at:].lstrip(b"\r\n"))  # see RFC 9112, 2.2
        end = find_head_end(data, at)
        if (end if end >= 0 else len(data)) - at > HEAD_BYTES_MAX:
            raise MessageRefusedError(431, f"more than {HEAD_BYTES_MAX} bytes of headers")
        if end < 0:
            check_beginning(data, at)
            return at
        self.requests_count += 1
        head = read_head(data, at, end)
        size = head.body_bytes
        self._target = head.target
        if 0 <= size <= len(data) - end and (
            size <= self._max_request_bytes or size <= self._body_limit
        ):
            if head.is_usual:
                self._last = head
            body = data[end : end + size]
            self._serve(head.method, head.target, head.headers, body, None, head)
            return end + size
        self._body = coming = _Body(head)
        if size > self._body_limit:
            raise self._too_large(size)
        if head.expects_continue:
            self._output.append(b"HTTP/1.1 100 Continue\r\n\r\n")
            self._connection.touch()
        path = head.target.partition("?")[0]
        if size == CHUNKED and self._feeds and streams_body(head.method, path):
            coming.feed = Feed()
            self._serve(head.method, head.target, head.headers, b"", coming.feed, head)
        return end

    def _read_body(self, body: _Body | SocketBody, data: bytes, at: int) -> int:
        piece, stop, is_whole = body.read(data, at)
        if is_whole:
            self._body = None
        if isinstance(body, SocketBody) or body.feed is not None:
            feed = body.feed
            assert feed is not None
            if piece and feed.on_piece is not None:
                feed.on_piece(piece)
            if is_whole and feed.on_end is not None:
                feed.on_end()
            return stop
        if piece:
            body.pieces.append(piece)
        body.size += len(piece)
        if body.size > self._body_limit:
            raise self._too_large(body.size)
        if is_whole:
            head, whole = body.head, b"".join(body.pieces)
            self._serve(head.method, head.target, head.headers, whole, None, head)
        return stop

    def _too_large(self, size: int) -> MessageRefusedError:
        if self._target.startswith("/v3"):
            return _CallRefusedError(too_large(size, self._body_limit))
        return MessageRefusedError(413, f"{size} bytes, and {self._body_limit} are the most")

    def _refuse(self, error: MessageRefusedError) -> None:
        """Answer, and close: where the next request begins is not known."""
        if self._reply is not None:
            self._reply.abort()
            return
        status = error.status
        self._reply = reply = _Reply(self, keep_alive=False, is_head=False, is_old=False)
        if isinstance(error, _CallRefusedError):
            respond_error(reply, error.reason)
            return
        text = f"{status} {HTTPStatus(status).phrase}: {error}\n"
        reply.respond(status, (TEXT,), text.encode())

    def _serve(
        self,
        method: str,
        target: str,
        headers: dict[bytes, bytes],
        body: bytes,
        feed: Feed | None = None,
        head: RequestHead | None = None,
    ) -> None:
        """Without a ``head`` it is the usual one."""
        self._reply = reply = _Reply(
            self,
            keep_alive=head is None or head.keeps_alive,
            is_head=method == "HEAD",
            is_old=head is not None and head.is_old,
        )
        try:
            path, query = split_target(target)
        except ValueError as error:
            reply.respond(400, (TEXT,), f"400 Bad Request: {error}\n".encode())
            return
        connection = self._connection
        if connection.is_abandoned and method not in ("GET", "HEAD") and not path.endswith(_READS):
            respond_error(reply, _NOT_RUN)  # the client may have closed only its half
            return
        request = HttpRequest(
            method, path, query, headers, body,
            connection.common_name, connection.remote, feed=feed,
        )  # fmt: skip
        if head is not None and b"upgrade" in headers and method == "GET":
            self._offer_socket(request)
        try:
            self._plane(request, reply)
        except Exception as error:  # noqa: BLE001 - our bug: this request fails, the member goes on
            _LOG.exception("%s %s failed", request.method, request.path)
            if self._reply is not None:  # perhaps a socket in place of the first one
                self._reply.respond(500, (), str(internal_error(error)).encode())

    def _offer_socket(self, request: HttpRequest) -> None:
        """Let the API have a WebSocket in place of this request's answer."""
        accepted = accept_key(request.headers)
        if not accepted:
            return

        def accept(protocol: bytes) -> tuple[Feed, HttpReply]:
            self._reply = reply = SocketReply(self, accepted, protocol)
            self._body = body = SocketBody(self, reply, self._body_limit)
            self.note_wait(reply)
            return body.feed, reply

        request.accept_socket = accept

    # --- answers ----------------------------------------------------------------------------

    def write(self, pieces: tuple[bytes, ...]) -> None:
        """Send a part of the answer."""
        self._output += pieces
        self._connection.touch()

    def end_reply(self, *, keep_alive: bool) -> None:
        """The answer is out: the next request may be read."""
        self._reply = None
        if not keep_alive:
            self._closing = True
            self._connection.touch()  # an answer that was given up wrote nothing
        elif self._is_reading:
            pass  # the next one is read at once
        elif self._rest:
            self._is_due = True
            if self._is_holding:
                self._is_holding = False
                self._connection.resume(self._read_rest)
            else:
                self._connection.postpone(self._read_rest)
        elif self._has_ended:
            self._closing = True

    def _read_rest(self) -> None:
        self._is_due = False
        if self._closing:
            return
        self._read(self._rest)
        if self._has_ended and not self._answer_last():
            self.close()

    def pending_bytes(self) -> int:
        """Bytes not yet taken by the client."""
        return self._connection.pending_bytes() + sum(map(len, self._output))


class _Body(BodyReader):
    """What has come of a request's body, where that is not whole."""

    __slots__ = ("feed", "head", "pieces", "size")

    def __init__(self, head: RequestHead) -> None:
        super().__init__(head.body_bytes)
        self.head = head
        self.pieces: list[bytes] = []
        self.size = 0
        self.feed: Feed | None = None
        """Where the pieces go that are passed on as they come."""


class _Reply:
    """One answer (``api.pages.http.HttpReply``)."""

    __slots__ = (
        "_codec",
        "_is_chunked",
        "_is_head",
        "_is_old",
        "_keep_alive",
        "_on_close",
        "is_open",
        "is_streaming",
    )

    def __init__(
        self, codec: Http1Codec, *, keep_alive: bool, is_head: bool, is_old: bool
    ) -> None:
        self._codec = codec
        self._is_head = is_head
        self._is_old = is_old
        self._is_chunked = False
        self._on_close: Callable[[], None] | None = None
        self._keep_alive = keep_alive
        self.is_open = True
        self.is_streaming = False

    @property
    def is_waiting(self) -> bool:
        """Whether the handler wants to know when the client disconnects: the answer may take for ever."""
        return self._on_close is not None

    def respond(self, status: int, headers: Headers, body: bytes) -> None:
        """Answer completely."""
        if not self.is_open:
            return
        if self.is_streaming:
            self.abort()  # it has begun already, and fails
            return
        lines = [_STATUS_LINES[status], *map(b": ".join, headers)]
        if status != 204:
            lines.append(b"Content-Length: %d" % len(body))
        self._end_head(lines)
        self._codec.write((b"\r\n".join(lines), b"" if self._is_head else body))
        self._done()

    def start(self, status: int, headers: Headers) -> None:
        """Begin an answer in pieces: chunked, or until close for HTTP/1.0."""
        if not self.is_open:
            return
        self.is_streaming = True
        lines = [_STATUS_LINES[status], *map(b": ".join, headers)]
        if self._is_old:
            self._keep_alive = False
        else:
            self._is_chunked = not self._is_head
            lines.append(b"Transfer-Encoding: chunked")
        self._end_head(lines)
        self._codec.write((b"\r\n".join(lines),))

    def _end_head(self, lines: list[bytes]) -> None:
        lines.append(_DATE.line())
        if not self._keep_alive:
            lines.append(b"Connection: close")
        elif self._is_old:
            lines.append(b"Connection: keep-alive")
        lines += _HEAD_END

    def send(self, piece: bytes) -> None:
        """Send a piece."""
        if not self.is_open or self._is_head or not piece:
            return
        if self._is_chunked:
            self._codec.write((b"%x\r\n" % len(piece), piece, b"\r\n"))
        else:
            self._codec.write((piece,))

    def finish(self) -> None:
        """End an answer in pieces."""
        if not self.is_open:
            return
        if self._is_chunked:
            self._codec.write((b"0\r\n\r\n",))
        self._done()

    def abort(self) -> None:
        """Hang up before the end."""
        self._keep_alive = False
        self._done()

    def pending_bytes(self) -> int:
        """Bytes not yet taken by the client."""
        return self._codec.pending_bytes()

    def on_close(self, callback: Callable[[], None]) -> None:
        """Remember the callback."""
        if self._on_close is None:
            self._codec.note_wait(self)
        self._on_close = callback

    def abandon(self) -> None:
        """The client went away."""
        self.is_open = False
        if self._on_close is not None:
            self._on_close()
            self._on_close = None

    def _done(self) -> None:
        if not self.is_open:
            return
        self.is_open = False
        on_close, self._on_close = self._on_close, None
        if on_close is not None and self.is_streaming:
            on_close()
        self._codec.end_reply(keep_alive=self._keep_alive)
