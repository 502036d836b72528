"""The head of a call, and how it ended."""

from __future__ import annotations

import math
import socket
from typing import Final, NoReturn

from etcdwire.errors import NOT_SUPPORTED_FOR_LEARNER, Code, find_code
from etcdwire.http import grpc
from etcdwire.http.frames import REFUSED_STREAM
from etcdwire.http.http2_client import ClientStream
from kvclient.errors import RETRYABLE_CODES, RequestError, Unavailable

USER_AGENT: Final = b"kvclient/0.1"
_DROPPED: Final = "raft proposal dropped"
"""What etcd says of a write that it did not take while leadership changes; there is no code for it."""
_LEARNER: Final = NOT_SUPPORTED_FOR_LEARNER.message
"""Of etcd, from 3.6 on with a code that says that another endpoint would do no better."""
_STOPPED: Final = "raft: stopped"
"""What etcd says, without a code for it either, when its member was removed during a call."""
_NO_STATUS: Final = "the answer ended without a status"
NO_MORE_CALLS: Final = "the server takes no more calls over this connection"
_WHICH_PORT: Final = (
    "use a member's --listen-client-urls (usually port 2379), "
    "not its peer port or --listen-client-http-urls"
)
NO_PLAIN_GRPC: Final = (
    f"the server hung up without an answer, so this port does not serve gRPC without TLS: "
    f"{_WHICH_PORT}. If the port needs TLS, use https://"
)
ENDED_BY_ANSWER: Final = b"/etcdserverpb.Lease/LeaseKeepAlive"
"""A call whose request may go on. Once it ends, etcd's gRPC proxy cancels the call: so it ends after the
answer, and what becomes of the call then does not matter."""
Metadata = tuple[tuple[bytes, bytes], ...]
"""Further headers of a call: the token of who is logged in."""


def describe_refusal(error: OSError) -> str:
    """Why there is no connection, and what to look at."""
    if isinstance(error, TimeoutError):
        return "no answer within the time limit: is the host up, and no firewall between?"
    if isinstance(error, ConnectionRefusedError):
        return "connection refused: is a member running there, and is the port right?"
    if isinstance(error, socket.gaierror):
        return "the host's name is not known"
    return str(error)


def broken_protocol(reason: str, endpoint: str, *, has_spoken: bool) -> Unavailable:
    """What to say when something came that is no HTTP/2, perhaps from the first byte on."""
    text = (
        reason if has_spoken else "it does not speak HTTP/2: is this the client port of a member?"
    )
    return Unavailable(
        f"not a gRPC server: {text}",
        endpoint,
        is_ambiguous=has_spoken,
        is_permanent=not has_spoken,
    )


def check_is_grpc(stream: ClientStream, endpoint: str) -> None:
    """Raises:
    Unavailable: this is the answer of some other server.
    """
    if not _is_grpc(stream):
        _refuse_foreign(stream, endpoint)


def _is_grpc(stream: ClientStream) -> bool:
    return stream.headers.get(b"content-type", b"").startswith(b"application/grpc")


def _refuse_foreign(stream: ClientStream, endpoint: str) -> NoReturn:
    http = stream.headers.get(b":status", b"?").decode("latin-1")
    if http == "200" and b"content-type" not in stream.headers:  # etcd 3.4 stops, behind TLS
        raise Unavailable(_NO_STATUS, endpoint, is_ambiguous=True)
    # A proxy may have passed the request on before it gave up.
    if http.startswith("5") or http == "408":
        raise Unavailable(
            f"HTTP status {http}: what stands before the member cannot reach it",
            endpoint,
            is_ambiguous=True,
        )
    raise Unavailable(
        f"this port does not serve gRPC (HTTP status {http}): {_WHICH_PORT}",
        endpoint,
        is_ambiguous=not http.startswith(("3", "4")),
        is_permanent=http in ("404", "405", "415"),
    )


def check_status(stream: ClientStream, endpoint: str) -> None:
    """Look at how a call ended.

    Raises:
        RequestError: in an error.
        Unavailable: in one after which another endpoint may do better, or without a status.
    """
    if stream.reset_code == REFUSED_STREAM:
        raise Unavailable(NO_MORE_CALLS, endpoint, is_untouched=True)
    if stream.reset_code is not None:
        raise Unavailable(
            f"stream reset by server (code {stream.reset_code})", endpoint, is_ambiguous=True
        )
    status = stream.headers.get(b"grpc-status")
    if status is None or not status.isdigit():
        if _is_grpc(stream):
            raise Unavailable(_NO_STATUS, endpoint, is_ambiguous=True)
        _refuse_foreign(stream, endpoint)
    code = int(status)
    if code == 0:
        return
    text = grpc.decode_message_text(stream.headers.get(b"grpc-message", b""))
    if code == Code.UNKNOWN:  # etcd's gRPC proxy passes texts on without their codes
        code = find_code(text)
    if text == _LEARNER:
        raise Unavailable(text, endpoint, is_permanent=True)
    if text == _DROPPED:
        raise Unavailable(text, endpoint)
    if code in RETRYABLE_CODES or code == Code.DEADLINE_EXCEEDED or text == _STOPPED:
        raise Unavailable(text, endpoint, is_ambiguous="no leader" not in text)
    raise RequestError(code, text, endpoint)


def age_metadata(max_age_s: float | None) -> Metadata:
    """Return what lets a member answer a range by itself."""
    if max_age_s is None:
        return ()
    if not 0 <= max_age_s < math.inf:
        raise ValueError(f"max_age_s is a number of seconds from 0 on, not {max_age_s!r}")
    return ((grpc.MAX_AGE, b"%.3f" % max_age_s),)


def request_headers(
    scheme: bytes, authority: bytes, path: bytes, metadata: Metadata
) -> tuple[tuple[bytes, bytes], ...]:
    """The head of a gRPC call."""
    return (
        (b":method", b"POST"),
        (b":scheme", scheme),
        (b":path", path),
        (b":authority", authority),
        (b"content-type", b"application/grpc"),
        (b"user-agent", USER_AGENT),
        (b"te", b"trailers"),
        *metadata,
    )
