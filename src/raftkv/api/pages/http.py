"""Plain HTTP requests and answers, as the API sees them, over HTTP/1.1 and HTTP/2 alike."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, Protocol
from urllib.parse import unquote_to_bytes

from etcdwire.data_classes import changeable
from etcdwire.errors import HTTP_STATUS, ApiError
from etcdwire.limits import GRPC_OVERHEAD_BYTES

if TYPE_CHECKING:
    from raftkv.api.calls import Identity

JSON: Final = (b"Content-Type", b"application/json")
TEXT: Final = (b"Content-Type", b"text/plain; charset=utf-8")
NO_SNIFF: Final = (b"X-Content-Type-Options", b"nosniff")

Headers = tuple[tuple[bytes, bytes], ...]


@changeable
class Feed:
    """The body of a request that is answered while it still comes."""

    on_piece: Callable[[bytes], None] | None = None
    on_end: Callable[[], None] | None = None


AcceptSocket = Callable[[bytes], "tuple[Feed, HttpReply]"]
"""Takes the subprotocol that is chosen, if any."""


@changeable
class HttpRequest:
    """One request with its whole body, or with a feed of it."""

    method: str
    path: str
    """Percent-decoded."""
    query: str
    headers: dict[bytes, bytes]
    """Lower-case names."""
    body: bytes
    common_name: str = ""
    """Of the client certificate; empty unless the listener demands certificates."""
    remote: str = ""
    """Address of the client."""
    identity: Identity | None = None
    """Who asks, once that is checked; None while auth is off."""
    v2_roles: tuple[str, ...] = ()
    """Roles of v2's own users that the sender has."""
    v2_revision: int | None = None
    """Of v2's users when that was checked; None while v2 asks for none."""
    checked_at: tuple[int, int] = (0, 0)
    """The revisions of both kinds of users when the sender's rights were checked; 0 while off."""
    is_caught_up: bool = False
    """Whether the sender would have been refused, and this member asked for news since."""
    feed: Feed | None = None
    """Only where ``streams_body`` says so."""
    accept_socket: AcceptSocket | None = None
    """Where the client asks for a WebSocket: answers with one, which replaces the ``HttpReply``."""


_BAD_ESCAPE: Final = re.compile("%(?![0-9A-Fa-f]{2}).{0,2}", re.DOTALL)


def split_target(target: str) -> tuple[str, str]:
    """(path, query) of a request's target, which is Latin-1: the path decoded, the query as it came.

    Raises:
        ValueError: the path has an escape that is none; the text is Go's.
    """
    path, _, query = target.partition("?")
    if "%" in path or not path.isascii():
        bad = _BAD_ESCAPE.search(path)
        if bad is not None:
            raise ValueError(f'invalid URL escape "{bad[0]}"')
        path = unquote_to_bytes(path.encode("latin-1")).decode("utf-8", "surrogateescape")
    return path, query


STREAMED_PATHS: Final = frozenset(
    f"/{version}/{name}"
    for version in ("v3", "v3beta", "v3alpha")
    for name in ("watch", "lease/keepalive")
)


def streams_body(method: str, path: str) -> bool:
    """Whether a request's body is passed on piece by piece: it has one question after the other."""
    return method == "POST" and path in STREAMED_PATHS


def find_body_limit(max_request_bytes: int, target: str) -> int:
    """The longest request body.

    The JSON gateway takes every message that gRPC takes, so that both refuse alike. Base64 needs
    four characters for three bytes, and some encoders escape each slash.
    """
    message_bytes = max_request_bytes + GRPC_OVERHEAD_BYTES
    if target.startswith("/v3"):
        return message_bytes * 8 // 3 + (4 << 10)
    return max(message_bytes, max_request_bytes * 4 // 3 + (4 << 10))


class HttpReply(Protocol):
    """How to answer one request: whole, or in pieces."""

    def respond(self, status: int, headers: Headers, body: bytes) -> None:
        """Answer completely."""

    def start(self, status: int, headers: Headers) -> None:
        """Begin an answer in pieces."""

    def send(self, piece: bytes) -> None:
        """Send a piece."""

    def finish(self) -> None:
        """End an answer in pieces."""

    def abort(self) -> None:
        """Give up an answer in pieces, so that the client sees that it is not whole."""

    def pending_bytes(self) -> int:
        """Bytes not yet taken by the network."""

    def on_close(self, callback: Callable[[], None]) -> None:
        """Call this (no arguments) when the client goes away, or an answer in pieces ends."""

    @property
    def is_open(self) -> bool:
        """Whether the client is still there."""


def format_error(error: ApiError) -> bytes:
    """Return the JSON gateway's error document. Clients of etcd 3.4 read the field ``error``."""
    body = {"error": error.message, "message": error.message, "code": int(error.code)}
    return json.dumps(body, separators=(",", ":"), ensure_ascii=False).encode()


def respond_error(reply: HttpReply, error: ApiError) -> None:
    reply.respond(HTTP_STATUS[error.code], (JSON,), format_error(error))


def not_found(reply: HttpReply) -> None:
    """Go's standard answer for an unknown path."""
    reply.respond(404, (TEXT, NO_SNIFF), b"404 page not found\n")


def method_not_allowed(reply: HttpReply, allowed: str) -> None:
    """Go's standard answer for a method that a path does not know."""
    reply.respond(405, ((b"Allow", allowed.encode()), TEXT, NO_SNIFF), b"Method Not Allowed\n")
