"""Calls as handlers see them, whether gRPC, the JSON gateway or a worker process carries them."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from typing import Final, Protocol

from etcdwire.errors import TIMEOUT, ApiError, Code, internal_error
from etcdwire.protobuf import DecodeError
from etcdwire.usual_txn import UsualTxn
from raftkv.auth.rights import Rights
from raftkv.auth.state import AuthState

UNREAD_BYTES_MAX: Final = 64 << 20
"""A stream that cannot catch up from the store ends if its client leaves more unread."""
_LOG: Final = logging.getLogger("raftkv.api")


class Identity:
    """The user of one call, with the user's permissions at one auth revision."""

    __slots__ = ("_auth", "is_applied", "name", "revision", "rights")

    def __init__(self, name: str, auth: AuthState, rights: Rights) -> None:
        self.name = name
        self._auth = auth
        self.revision = auth.revision
        self.rights = rights
        self.is_applied = False
        """See ``mark_applied``."""

    def is_outdated(self, auth: AuthState) -> bool:
        """Whether the permissions may have changed. A standby's copy may keep the revision."""
        return auth is not self._auth or auth.revision != self.revision


class BodyWriter(Protocol):
    """One response message that is sent in chunks."""

    @property
    def is_open(self) -> bool:
        """Whether the client still listens."""

    def pending_bytes(self) -> int:
        """Return how much the network has yet to take."""

    def send(self, piece: bytes) -> None: ...

    def finish(self) -> None: ...

    def abort(self) -> None: ...


class Call(Protocol):
    """A unary call. Its handler ends it once, with ``ok``, ``fail`` or ``begin``."""

    @property
    def identity(self) -> Identity | None:
        """None while auth is off, and for methods that are open to all."""

    def on_close(self, callback: Callable[[], None] | None) -> None:
        """Set what runs when the client cancels a long call. It runs at once if the client has."""

    def begin(self, length: int) -> BodyWriter | None:
        """Start a chunked response; None if the call is retried or refused instead."""

    def ok(self, body: bytes) -> None: ...

    def fail(self, error: ApiError) -> None: ...


Batch = Sequence[tuple[Call, bytes, UsualTxn | None]]
"""One caller's calls of one method: each with its message, and its transaction if that is decoded."""
Refuse = Callable[[Call, Exception], None]
"""Takes a call of a batch that did not pass its checks."""


class OutStream(Protocol):
    """The sending half of a streaming call."""

    @property
    def is_open(self) -> bool:
        """Whether the client still listens."""

    def pending_bytes(self) -> int:
        """Return how much the network has yet to take."""

    def send(self, body: bytes) -> None: ...

    def send_all(self, bodies: list[bytes]) -> None: ...

    def send_framed(self, data: bytes) -> int:
        """Send a result of ``grpc.frame``, which many streams may share. Return ``pending_bytes``."""

    def finish(self, error: ApiError | None = None) -> None: ...


class StreamHandler:
    """Serves one streaming call. ``receive`` may raise what a unary handler may."""

    __slots__ = ()

    def receive(self, data: bytes) -> None:
        """Take one request message."""
        raise NotImplementedError

    def half_close(self) -> None:
        """The client will send no more, but still listens."""

    def defer_error(self, error: ApiError) -> bool:  # noqa: ARG002
        """End the call with this error after the pending responses; False if there are none."""
        return False

    def close(self) -> None:
        """The call has ended."""


class Subscriber(Protocol):
    """A stream that receives applied changes."""

    def leave(self, error: ApiError) -> None:
        """End the stream, because it would miss changes."""

    def recheck(self) -> None:
        """End what the user may no longer read, after a change of users or roles."""


class BufferedBody:
    """A ``BodyWriter`` for a call that needs its response whole."""

    __slots__ = ("_call", "_pieces")
    is_open: Final = True

    def __init__(self, call: Call) -> None:
        self._call = call
        self._pieces: list[bytes] = []

    def pending_bytes(self) -> int:
        return 0

    def send(self, piece: bytes) -> None:
        self._pieces.append(piece)

    def finish(self) -> None:
        self._call.ok(b"".join(self._pieces))

    def abort(self) -> None:
        self._call.fail(TIMEOUT)


class InterceptedCall:
    """Wraps a call, and passes its successful response to ``respond`` instead."""

    __slots__ = ("_call", "_respond")

    def __init__(self, call: Call, respond: Callable[[bytes], None]) -> None:
        self._call = call
        self._respond = respond

    @property
    def identity(self) -> Identity | None:
        return self._call.identity

    def on_close(self, callback: Callable[[], None] | None) -> None:
        self._call.on_close(callback)

    def begin(self, length: int) -> BodyWriter | None:
        return self._call.begin(length)

    def ok(self, body: bytes) -> None:
        self._respond(body)

    def fail(self, error: ApiError) -> None:
        self._call.fail(error)


class LongCall:
    """A call that takes many steps. They stop on cancellation, so that retries pile up no work."""

    __slots__ = ("_call", "is_open", "on_gone")

    def __init__(self, call: Call) -> None:
        self._call = call
        self.is_open = True
        self.on_gone: Callable[[], None] | None = None
        """The wrapped call may set this to learn that it will get no response."""
        call.on_close(self)

    def __call__(self) -> None:
        """Note that the client has cancelled."""
        self.is_open = False
        if self.on_gone is not None:
            self.on_gone()

    def end(self) -> Call:
        """Stop watching for cancellation, and return the call."""
        self._call.on_close(None)
        return self._call

    def fail(self, error: ApiError) -> None:
        self.end().fail(error)


def mark_applied(call: Call) -> None:
    """Prevent a retry of a call that has taken effect, even if its caller's permissions change."""
    identity = call.identity
    if identity is not None:
        identity.is_applied = True


def to_api_error(error: Exception) -> ApiError:
    """Return what the client sees of a handler's exception. Bugs are logged."""
    if isinstance(error, ApiError):
        return error
    if isinstance(error, DecodeError):
        return ApiError(Code.INTERNAL, f"grpc: error unmarshalling request: {error}")
    _LOG.error("request failed", exc_info=error)
    return internal_error(error)
