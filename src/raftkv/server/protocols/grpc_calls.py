"""gRPC calls on a connection: one message for one, or messages both ways."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from etcdwire.errors import ApiError, Code
from etcdwire.http import frames, grpc
from raftkv.api.calls import BodyWriter
from raftkv.api.dispatch import OpenCall
from raftkv.api.measures.counters import Outcome
from raftkv.server import limits
from raftkv.server.protocols.http2_carrier import CallCarrier

MESSAGE_BYTES_MAX: Final = (1 << 32) - 1
_TRAILERS_OK: Final = grpc.TRAILERS_OK
_RESPONSE_HEADERS: Final = grpc.RESPONSE_HEADERS
_NO_REQUEST: Final = ApiError(Code.INTERNAL, "grpc: the call ended without a whole request")


class UnaryCall:
    """A unary gRPC call (``calls.Call``)."""

    __slots__ = ("_codec", "_counter", "stream_id")
    identity: Final = None

    def __init__(self, codec: CallCarrier, stream_id: int, counter: Outcome) -> None:
        self._codec = codec
        self.stream_id = stream_id
        self._counter = counter

    def on_close(self, callback: Callable[[], None] | None) -> None:
        """See ``calls.Call``."""
        if callback is None:
            self._codec.drop_closer(self.stream_id)
        elif self.stream_id in self._codec.session.streams:
            self._codec.set_closer(self.stream_id, partial(self._give_up, callback))
        else:
            self._give_up(callback)

    def _give_up(self, callback: Callable[[], None]) -> None:
        """The caller went away while the call waited for others: it gets no answer."""
        if not self._is_expired():
            self._counter.fail(Code.CANCELLED)
        callback()

    def begin(self, length: int) -> BodyWriter | None:
        """Announce a message of so many bytes, unless that is more than its prefix can say."""
        if length > MESSAGE_BYTES_MAX:
            text = (
                f"grpc: trying to send message larger than max ({length} vs. {MESSAGE_BYTES_MAX})"
            )
            self.fail(ApiError(Code.RESOURCE_EXHAUSTED, text))
            return None
        return _UnaryBody(self._codec, self.stream_id, length, self._counter)

    def ok(self, body: bytes) -> None:
        """Answer."""
        codec = self._codec
        if codec.expired and self._is_expired():
            return
        size = len(body)
        self._counter.succeed(size)
        codec.session.send_whole(
            self.stream_id,
            _RESPONSE_HEADERS,
            b"\x00" + size.to_bytes(4, "big") + body,
            _TRAILERS_OK,
        )
        codec.touch()

    def fail(self, error: ApiError) -> None:
        """Answer with a status only."""
        codec = self._codec
        if codec.expired and self._is_expired():
            return
        self._counter.fail(error.code)
        session = codec.session
        block = grpc.trailers_only(error.code, error.message, session.header_list_bytes)
        session.end(self.stream_id, block)
        codec.touch()

    def _is_expired(self) -> bool:
        """Whether its time was over before the answer came; the answer is discarded then."""
        if self.stream_id not in self._codec.expired:
            return False
        self._codec.expired.discard(self.stream_id)
        return True


class _UnaryBody:
    """The one message of a unary answer, in pieces (``calls.BodyWriter``)."""

    __slots__ = ("_codec", "_counter", "_stream_id")

    def __init__(self, codec: CallCarrier, stream_id: int, length: int, counter: Outcome) -> None:
        self._codec = codec
        self._stream_id = stream_id
        self._counter = counter
        counter.totals.sent_bytes += length
        codec.begun[stream_id] = counter
        codec.session.send_head(stream_id, _RESPONSE_HEADERS)
        self.send(b"\x00" + length.to_bytes(4, "big"))

    @property
    def is_open(self) -> bool:
        """Whether the client still listens."""
        return self._stream_id in self._codec.session.streams

    def pending_bytes(self) -> int:
        """Bytes not yet taken by the client."""
        return self._codec.pending_bytes(self._stream_id)

    def send(self, piece: bytes) -> None:
        """Send a piece."""
        self._codec.session.send_data(self._stream_id, piece)
        self._codec.touch()

    def finish(self) -> None:
        """End the call."""
        self._counter.succeed()
        self._codec.begun.pop(self._stream_id, None)
        self._codec.session.end(self._stream_id, _TRAILERS_OK)
        self._codec.touch()

    def abort(self) -> None:
        """Reset: what was announced will not come."""
        self._counter.fail(Code.UNAVAILABLE)
        self._codec.begun.pop(self._stream_id, None)
        self._codec.session.reset(self._stream_id, frames.INTERNAL_ERROR)
        self._codec.touch()


class StreamedCall:
    """A streamed gRPC call (``calls.OutStream``)."""

    def __init__(
        self, codec: CallCarrier, stream_id: int, reader: grpc.MessageReader, counter: Outcome
    ) -> None:
        self._codec = codec
        self._counter = counter
        self._totals = counter.totals
        self._stream_id = stream_id
        self._reader = reader
        self._has_headers = False
        self.takes_one = False
        """Whether the first message is the whole request; what comes behind it is ignored."""
        self._backlog: deque[bytes] = deque()
        """Messages for the next turns; nothing is read from the client meanwhile."""
        self._has_ended = False
        self._refusal: ApiError | None = None
        """Why the bytes after the last message cannot be read."""
        self.is_open = True
        self.call: OpenCall | None = None
        self._has_request = False

    def receive(self, data: bytes) -> int:
        """Take a piece of the request; returns how many messages ended in it."""
        if self._refusal is not None:
            return 0
        try:
            messages = self._reader.feed(data)
        except grpc.FramingError as error:
            messages, self._refusal = error.messages, ApiError(error.code, str(error))
        self._totals.received += len(messages)
        self._totals.received_bytes += sum(map(len, messages))
        codec, backlog = self._codec, self._backlog
        had_backlog = bool(backlog)
        for message in messages:
            if backlog or codec.handled_count >= limits.MESSAGES_PER_TURN:
                backlog.append(message)
            else:
                codec.handled_count += 1
                self._handle(message)
        if backlog and not had_backlog:
            codec.postpone(self._go_on)
        if self._refusal is not None:
            self.end()
        return len(messages)

    def _go_on(self) -> None:
        """Take some more of what came."""
        backlog = self._backlog
        for _ in range(min(len(backlog), limits.MESSAGES_PER_TURN)):
            self._handle(backlog.popleft())
        if backlog and self.is_open:
            self._codec.postpone(self._go_on)
            return
        backlog.clear()
        if self._has_ended:
            self.end()

    def _handle(self, message: bytes) -> None:
        if self.call is not None and not (self.takes_one and self._has_request):
            self._has_request = True
            self.call.receive(message)

    def end(self) -> None:
        """The client will send no more; what it has sent is answered first."""
        if self._backlog:
            self._has_ended = True
        elif self._refusal is not None and self.call is not None:
            self.call.refuse(self._refusal)
        elif self.takes_one and not self._has_request:
            self.finish(_NO_REQUEST)
        elif self.call is not None:
            self.call.half_close()

    def send(self, body: bytes) -> None:
        """Send one message."""
        self.send_framed(b"\x00" + len(body).to_bytes(4, "big") + body)

    def send_all(self, bodies: list[bytes]) -> None:
        """Send several messages, small ones in common frames."""
        if not self.is_open:
            return
        parts: list[bytes] = []
        uncounted = len(bodies)  # ``send_framed`` takes what it is given for one message
        size = 0
        for body in bodies:
            if size + len(body) + 5 > frames.DEFAULT_FRAME_BYTES and parts:
                self.send_framed(b"".join(parts))
                parts, size, uncounted = [], 0, uncounted - 1
            parts += (b"\x00", len(body).to_bytes(4, "big"), body)
            size += len(body) + 5
        if parts:
            self.send_framed(b"".join(parts))
            uncounted -= 1
        self._totals.sent += uncounted
        self._totals.sent_bytes -= 5 * uncounted  # their prefixes

    def send_framed(self, data: bytes) -> int:
        """Send a message that has its prefix; how many bytes the client has not taken now."""
        if not self.is_open:
            return 0
        totals = self._totals
        totals.sent += 1
        totals.sent_bytes += len(data) - 5
        codec = self._codec
        session = codec.session
        if not self._has_headers:
            self._has_headers = True
            session.send_head(self._stream_id, _RESPONSE_HEADERS)
        pending_bytes = session.send_data(self._stream_id, data)
        codec.touch()
        return pending_bytes + codec.buffered_bytes()

    def pending_bytes(self) -> int:
        """Bytes not yet taken by the client."""
        return self._codec.pending_bytes(self._stream_id)

    def finish(self, error: ApiError | None = None) -> None:
        """End the call."""
        if not self.is_open:
            return
        code = error.code if error is not None else Code.OK
        if error is None:
            self._counter.succeed()
        else:
            self._counter.fail(code)
        text = error.message if error is not None else ""
        session = self._codec.session
        make = grpc.trailers if self._has_headers else grpc.trailers_only
        session.end(self._stream_id, make(code, text, session.header_list_bytes))
        self._codec.forget(self._stream_id)
        self.closed()
        self._codec.touch()

    def cancel(self) -> None:
        """The client gave the call up, or is gone."""
        self._counter.fail(Code.CANCELLED)
        self.closed()

    def closed(self) -> None:
        """No more can be sent."""
        self.is_open = False
        call, self.call = self.call, None
        if call is not None:
            call.close()
