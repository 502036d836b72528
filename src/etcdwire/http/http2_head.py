"""Header blocks of HTTP/2 requests, read and checked (RFC 9113, 8)."""

from __future__ import annotations

import enum
import re
from collections.abc import Callable
from typing import Final

from etcdwire import limits
from etcdwire.http.hpack import HeaderBlock, Headers
from etcdwire.http.repeated_fields import join_values

_FIELD_NAME: Final = re.compile(rb"[!#$%&'*+\-.^_`|~0-9a-z]+")
_FORBIDDEN_IN_VALUES: Final = re.compile(rb"[\x00\r\n]|^[ \t]|[ \t]$")
_LENGTH_DIGITS_MAX: Final = 18
_TIMEOUT: Final = b"grpc-timeout"
_CONNECTION_HEADERS: Final = frozenset(
    {b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"},
)


class Delivery(enum.IntEnum):
    """How a request's body reaches the handler."""

    WHOLE = 0
    """Once, complete."""
    STREAMED = 1
    """Piece by piece, as it arrives."""


class Head:
    """The meaning of one header block; made once for all requests that repeat it."""

    __slots__ = (
        "content_length",
        "delivery",
        "expects_continue",
        "headers",
        "method",
        "path",
        "route",
        "untimed",
    )

    def __init__(self, method: bytes, path: bytes, headers: dict[bytes, bytes]) -> None:
        self.method = method
        self.path = path
        self.headers = headers
        self.content_length = -1
        """How long the client says that its body is; -1 when it does not."""
        self.expects_continue = headers.get(b"expect", b"").lower() == b"100-continue"
        """Whether the client waits for leave to send the body."""
        self.route: object = None
        self.delivery = Delivery.WHOLE
        self.untimed: Head | None = None
        """This head without its ``grpc-timeout``; one object for all that differ only in that."""

    def copy(self) -> Head:
        """Return an equal head with its own headers."""
        head = Head(self.method, self.path, self.headers.copy())
        head.content_length = self.content_length
        head.route, head.delivery = self.route, self.delivery
        return head


class HeadReader:
    """Reads the heads of one connection. Those that differ only in their timeout are checked once.

    A gRPC client with a deadline sends the time that is left, so no two of its header blocks are equal.
    """

    __slots__ = ("_untimed",)

    def __init__(self) -> None:
        self._untimed: dict[tuple[Headers, Headers], Head] = {}
        """By the fields before and after the timeout."""

    def read(self, block: HeaderBlock, classify: Callable[[Head], None]) -> Head | None:
        """As ``read_head``; ``classify`` gets each new kind of head."""
        fields = block.headers
        timeout = dict(fields).get(_TIMEOUT, b"")
        others = None
        if timeout.isalnum():
            at = fields.index((_TIMEOUT, timeout))
            others = fields[:at], fields[at + 1 :]
            if (untimed := self._untimed.get(others)) is not None:
                timed = untimed.copy()
                timed.headers[_TIMEOUT], timed.untimed = timeout, untimed
                return timed
        head = read_head(block)
        if head is None:
            return None
        classify(head)
        if others is not None and head.headers[_TIMEOUT] == timeout:  # else the field is repeated
            if len(self._untimed) >= limits.CACHED_BLOCKS_MAX:
                self._untimed.clear()
            head.untimed = self._untimed[others] = head.copy()
            del head.untimed.headers[_TIMEOUT]
        return head


def read_head(block: HeaderBlock) -> Head | None:
    """The request's head, or None when it is malformed (section 8.1.1)."""
    method = path = scheme = authority = b""
    headers: dict[bytes, bytes] = {}
    regular = False
    for name, value in block.headers:
        if name[:1] == b":":
            if regular or _FORBIDDEN_IN_VALUES.search(value):
                return None
            if name == b":method" and not method:
                method = value
            elif name == b":path" and not path:
                path = value
            elif name == b":scheme" and not scheme:
                scheme = value
            elif name == b":authority" and not authority:
                authority = headers[b"host"] = value
            else:
                return None
        else:
            regular = True
            if not is_field(name, value):
                return None
            if name == b"host" and authority:
                if value != authority:
                    return None
                continue
            if name in headers:
                value = join_values(name, headers[name], value)
            headers[name] = value
    if not method or not path or not scheme:
        return None
    head = Head(method, path, headers)
    length = headers.get(b"content-length")
    if length is not None:
        if not length.isdigit() or len(length) > _LENGTH_DIGITS_MAX:
            return None
        head.content_length = int(length)
    return head


def is_field(name: bytes, value: bytes) -> bool:
    """Whether this may be a field: never a pseudo-header, nothing of a connection's (8.2)."""
    return (
        _FIELD_NAME.fullmatch(name) is not None
        and _FORBIDDEN_IN_VALUES.search(value) is None
        and name not in _CONNECTION_HEADERS
        and (name != b"te" or value == b"trailers")
    )
