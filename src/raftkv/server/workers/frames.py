"""What a member and a worker process send each other over their link.

A frame is a header and a body. Connections and requests have the worker's numbers. The headers of
a request are sent once: later requests with the same ones name the slot where the member keeps
them. Both ends run the same code, so what is seldom sent has the form of ``marshal``.
"""

from __future__ import annotations

import marshal
from collections.abc import Callable
from struct import Struct
from typing import Any, Final

from raftkv.server import limits

HEADER: Final = Struct("<BBQQI")
"""Kind, slot, connection, request, bytes of the body.

Numbers are never used again: a thousand connections a second would use up 32 bits in 50 days.
"""
SLOTS: Final = 64
"""Request heads that the member keeps for a connection."""

# From a worker
OPENED: Final = 1
"""A client's first bytes came: (whether TLS, whether HTTP/2, common name, address)."""
CLOSED: Final = 2
HEAD: Final = 3
"""Of requests over HTTP/2: (method, path, headers, bytes of headers that the client takes)."""
CALL: Final = 4
"""A whole request."""
STREAM: Final = 5
"""A streamed request begins."""
TOO_LARGE: Final = 6
"""A request above the limit: its size."""
REQUEST: Final = 7
"""One over HTTP/1.1."""
TAKEN: Final = 8
"""The client has taken so many bytes of an answer in pieces."""
TRAFFIC: Final = 9
"""Bytes received and sent, and log lines dropped, since the last such frame."""
READY: Final = 10
"""Connections may be handed over."""
PUTS: Final = 11
"""Puts of one turn: connection, slot, request, message and None for each."""
RANGES: Final = 12
"""Reads of one key each, likewise."""
TXNS: Final = 14
"""Transactions that write, with what they say (``etcdwire.usual_txn``) in place of None."""
STRAIN: Final = 15
"""Seconds by which its loop was late, and callers for whom it had no descriptor since the last one."""
LOG: Final = 16
"""The fields of a log record."""

# From the member
ANSWER: Final = 20
"""A good answer to a unary gRPC call."""
WHOLE: Final = 21
"""Any other answer that is whole."""
BEGIN: Final = 22
"""The headers of an answer in pieces."""
GOAWAY: Final = 23
WAIT: Final = 24
"""The answer may take for ever: say when the client goes away."""
SOCKET: Final = 25
"""Answer with a WebSocket."""
DRAIN: Final = 26
RELOAD: Final = 27
SETTINGS: Final = 28
ANSWERS: Final = 29
"""Responses to gathered calls: connection, request and message of each."""
REFUSAL: Final = 31
"""The error of a gathered call: code and text."""

SHARED: Final = 32
"""The same piece of several answers: connection and request of each, and the piece."""
ABORT: Final = 33
"""Hang up on a client."""
ALIVE: Final = 34
"""The member's loop turns."""
ALIVE_INTERVAL_S: Final = 1.0

# From both
DATA: Final = 40
END: Final = 41
RESET: Final = 42


GATHERED: Final = {
    b"/etcdserverpb.KV/Put": PUTS,
    b"/etcdserverpb.KV/Range": RANGES,
    b"/etcdserverpb.KV/Txn": TXNS,
}
"""Methods whose usual calls are joined."""

pack: Final = HEADER.pack


def pack_values(kind: int, connection: int, request: int, *values: Any, slot: int = 0) -> bytes:
    """A frame whose body is some plain values."""
    body = marshal.dumps(values)
    return pack(kind, slot, connection, request, len(body)) + body


def load_values(body: bytes) -> Any:
    """What ``pack_values`` put into a frame's body."""
    return marshal.loads(body)  # noqa: S302 - both ends are our own processes


class Reader:
    """Splits what was received into frames."""

    __slots__ = ("_pieces", "_size", "_wanted")

    def __init__(self) -> None:
        self._pieces: list[bytes] = []
        self._size = 0
        self._wanted = HEADER.size
        """Bytes without which there is no whole frame: a large body is joined once."""

    def feed(self, data: bytes) -> None:
        """Take what was received."""
        self._pieces.append(data)
        self._size += len(data)

    def read(self, take: Callable[[int, int, int, int, bytes], None]) -> bool:
        """Call ``take`` with the fields and the body of each whole frame.

        Returns whether there may be more than a turn of the loop has time for.
        """
        if self._size < self._wanted:
            return False
        data = self._pieces[0] if len(self._pieces) == 1 else b"".join(self._pieces)
        at, end = 0, len(data)
        unpack, head_bytes, left = HEADER.unpack_from, HEADER.size, limits.FRAMES_PER_TURN
        self._wanted = head_bytes
        while left and end - at >= head_bytes:
            kind, slot, connection, request, size = unpack(data, at)
            stop = at + head_bytes + size
            if stop > end:
                self._wanted = stop - at
                break
            take(kind, slot, connection, request, data[at + head_bytes : stop])
            at = stop
            left -= 1
        self._pieces = [data[at:]] if at < end else []
        self._size = end - at
        return not left
