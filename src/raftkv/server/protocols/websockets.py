"""A request whose body comes, and whose answer goes, as messages of a WebSocket.

As before etcd's gateway each message is a line of the body, and each line of the answer a message.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol

from etcdwire.errors import ApiError, Code
from etcdwire.http import websocket as ws
from raftkv.api.pages.http import Feed, Headers, format_error


class Carrier(Protocol):
    """What a socket needs of its connection (``http1.Http1Codec``)."""

    def write(self, pieces: tuple[bytes, ...]) -> None:
        """Send this."""

    def end_reply(self, *, keep_alive: bool) -> None:
        """All is sent."""

    def pending_bytes(self) -> int:
        """Bytes not yet taken by the client."""


class SocketReply:
    """The answering half (``api.pages.http.HttpReply``)."""

    is_streaming: Final = True

    def __init__(self, carrier: Carrier, accepted: bytes, protocol: bytes) -> None:
        """``accepted``: see ``websocket.accept_key``; ``protocol``: that was chosen, if any."""
        self._carrier = carrier
        self.pending_bytes = carrier.pending_bytes
        self._line = b""
        self._on_close: Callable[[], None] | None = None
        self.is_open = True
        chosen = b"Sec-WebSocket-Protocol: %b\r\n" % protocol if protocol else b""
        head = (
            b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            b"Sec-WebSocket-Accept: %b\r\n%b\r\n"
        )
        carrier.write((head % (accepted, chosen),))

    @property
    def is_waiting(self) -> bool:
        """Whether the handler wants to know when the client disconnects."""
        return self._on_close is not None

    def respond(self, status: int, headers: Headers, body: bytes) -> None:
        """Answer completely; there is no room for a status."""
        del status, headers
        self.send(body)
        self.finish()

    def start(self, status: int, headers: Headers) -> None:
        """Nothing comes before the messages."""

    def send(self, piece: bytes) -> None:
        """Send the lines that are whole."""
        if not self.is_open:
            return
        *lines, self._line = (self._line + piece).split(b"\n")
        for line in lines:
            if line:
                self._carrier.write((ws.build(ws.TEXT, line),))

    def finish(self) -> None:
        """End in order."""
        self.send(b"\n")
        self.end(ws.NORMAL)

    def abort(self) -> None:
        """The rest will not come."""
        self.end(ws.INTERNAL_ERROR)

    def end(self, code: int, reason: str = "") -> None:
        """Say goodbye."""
        if not self.is_open:
            return
        self._carrier.write((ws.build_close(code, reason),))
        self.abandon()
        self._carrier.end_reply(keep_alive=False)

    def on_close(self, callback: Callable[[], None]) -> None:
        """Remember the callback."""
        self._on_close = callback

    def abandon(self) -> None:
        """The client is gone, or nothing more is sent."""
        self.is_open = False
        on_close, self._on_close = self._on_close, None
        if on_close is not None:
            on_close()


class SocketBody:
    """The asking half: what ``Http1Codec`` reads instead of a body."""

    def __init__(self, carrier: Carrier, reply: SocketReply, limit_bytes: int) -> None:
        self.feed = Feed()
        self._carrier = carrier
        self._reply = reply
        self._reader = ws.MessageReader(limit_bytes)

    def read(self, data: bytes, at: int) -> tuple[bytes, int, bool]:
        """(a piece, where to go on, whether that was all)."""
        try:
            kind, payload, stop = self._reader.read(data, at)
        except ws.SocketError as error:
            if error.code == ws.TOO_LARGE:
                refusal = ApiError(Code.RESOURCE_EXHAUSTED, str(error))
                self._reply.send(format_error(refusal) + b"\n")
            self._reply.end(error.code, str(error))
            return b"", len(data), True
        if kind == ws.PING:
            self._carrier.write((ws.build(ws.PONG, payload),))
        elif kind == ws.CLOSE:
            self._reply.end(ws.NORMAL)
            return b"", stop, True
        is_message = kind in (ws.TEXT, ws.BINARY)
        return (payload + b"\n" if is_message else b""), stop, False
