"""Answers on an HTTP/2 connection: what carries them, and the plain ones."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Protocol

from etcdwire.http import frames
from etcdwire.http.hpack import encode_headers
from etcdwire.http.http2_head import Head
from raftkv.api.measures.counters import Outcome
from raftkv.api.pages.http import Headers


class OpenRequest(Protocol):
    """A request under way (``http2.Stream``)."""

    @property
    def head(self) -> Head:
        """Its headers."""

    @property
    def pending(self) -> object | None:
        """What flow control holds back of its answer."""


class Session(Protocol):
    """Where answers go: ``http2.ServerSession``, which says what each method does, or a worker."""

    header_list_bytes: int

    @property
    def streams(self) -> Mapping[int, OpenRequest]:
        """Requests under way."""

    def send_whole(self, stream_id: int, before: bytes, payload: bytes, final: bytes) -> None:
        """Answer completely."""

    def send_head(self, stream_id: int, block: bytes) -> None:
        """Send the response's header block."""

    def send_data(self, stream_id: int, payload: bytes) -> int:
        """Send a piece of the response's body; returns what ``pending_bytes`` does."""

    def end(self, stream_id: int, final: bytes = b"") -> None:
        """End the response."""

    def reset(self, stream_id: int, error_code: int) -> None:
        """Give up a stream."""

    def pending_bytes(self, stream_id: int) -> int:
        """Bytes that the client has not taken."""

    def goaway(self, error_code: int, reason: str = "") -> None:
        """Announce the end of the connection."""

    def close(self) -> None:
        """The connection is gone."""


class Carrier(Protocol):
    """What an answer needs of its connection."""

    @property
    def session(self) -> Session:
        """Where it goes."""

    @property
    def touch(self) -> Callable[[], None]:
        """To be called when there is output."""

    def pending_bytes(self, stream_id: int) -> int:
        """Bytes not yet taken."""

    def set_closer(self, stream_id: int, closer: Callable[[], None]) -> None:
        """Call this when the client gives this stream up."""

    def drop_closer(self, stream_id: int) -> None:
        """The stream ended in order."""


class CallCarrier(Carrier, Protocol):
    """What gRPC calls need besides."""

    expired: set[int]
    """Streams whose time was over before the answer came."""
    begun: dict[int, Outcome]
    """Streams whose one message is on its way in pieces, and where the call is counted."""
    handled_count: int
    """Messages of streams that this turn has taken."""

    def postpone(self, work: Callable[[], None]) -> None:
        """Go on in another turn."""

    @property
    def buffered_bytes(self) -> Callable[[], int]:
        """Of the whole connection: what the kernel has not taken."""

    def forget(self, stream_id: int) -> None:
        """A streamed call ended."""


class PlainReply:
    """A plain HTTP answer over h2 (``api.pages.http.HttpReply``)."""

    def __init__(self, codec: Carrier, stream_id: int, *, is_head: bool) -> None:
        self._codec = codec
        self._stream_id = stream_id
        self._is_head = is_head
        self._is_done = False
        self._is_streaming = False
        self._on_close: Callable[[], None] | None = None

    @property
    def is_open(self) -> bool:
        """Whether the client still listens."""
        return not self._is_done and self._stream_id in self._codec.session.streams

    def respond(self, status: int, headers: Headers, body: bytes) -> None:
        """Answer completely."""
        block = _head_block(status, headers, len(body))
        self._end()
        session = self._codec.session
        if self._is_head or not body:
            session.end(self._stream_id, block)
        else:
            session.send_whole(self._stream_id, block, body, b"")
        self._codec.touch()

    def start(self, status: int, headers: Headers) -> None:
        """Begin an answer in pieces."""
        self._is_streaming = True
        self._codec.session.send_head(self._stream_id, _head_block(status, headers, None))
        self._codec.touch()

    def send(self, piece: bytes) -> None:
        """Send a piece."""
        self._codec.session.send_data(self._stream_id, piece)
        self._codec.touch()

    def finish(self) -> None:
        """End an answer in pieces."""
        self._end()
        self._codec.session.end(self._stream_id)
        self._codec.touch()

    def abort(self) -> None:
        """Reset the stream: the rest will not come."""
        self._end()
        self._codec.session.reset(self._stream_id, frames.INTERNAL_ERROR)
        self._codec.touch()

    def pending_bytes(self) -> int:
        """Bytes not yet taken by the client."""
        return self._codec.pending_bytes(self._stream_id)

    def on_close(self, callback: Callable[[], None]) -> None:
        """Remember the callback."""
        self._on_close = callback
        self._codec.set_closer(self._stream_id, self._close)

    def _close(self) -> None:
        on_close, self._on_close = self._on_close, None
        if on_close is not None:
            on_close()

    def _end(self) -> None:
        self._is_done = True
        self._codec.drop_closer(self._stream_id)
        if self._is_streaming:
            self._close()
        self._on_close = None


def _head_block(status: int, headers: Headers, length: int | None) -> bytes:
    fields = [(b":status", b"%d" % status)]
    fields += [(name.lower(), value) for name, value in headers]
    if length is not None and status != 204:
        fields.append((b"content-length", b"%d" % length))
    return encode_headers(tuple(fields))
