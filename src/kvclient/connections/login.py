"""Logins: what is sent for a token, and what it becomes."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from etcdwire import messages_auth as ma
from etcdwire.errors import Code
from etcdwire.protobuf import decode, encode
from kvclient.connections.failover import SAY_LITTLE
from kvclient.errors import KvClientError, LoginError, RequestError, Unavailable
from kvclient.methods.answers import Metadata

Password = str | Callable[[], str]
"""A password, or a function that returns the current one. It is called at each login, so that a
password can change (in a file, say) without a new client."""

PATH = b"/etcdserverpb.Auth/Authenticate"
_OLD: Final = "auth store is old"
_ENDED: Final = ("invalid auth token", "user name is empty", _OLD)
"""What etcd says of a token that expired, that is missing since auth was enabled, or that was signed
before users or roles changed."""
_OWN: Final = "raftkv: "
"""Begins the errors that etcd does not have. That of a promotion may quote what the primary said of the
standby's login, and the attempt may have stopped the primary."""
DOUBT_PAUSE_S: Final = 10.0
"""After a login that silence led to: a cluster that is slow has no use for more of them."""
DOUBT_SHARE: Final = 0.5
"""Of a call's time, for such a login."""


class Doubt:
    """Whether silence may be due to the token.

    An etcd that was restored gives no answer to a token from before: it waits for the entry that the
    token names. So the next call tries a login first. The token stays until there is a new one, as a
    login needs a quorum, and some calls do not.
    """

    def __init__(self) -> None:
        self._token: Metadata | None = None
        self._renewed_s = -math.inf

    def note(self, error: Unavailable, metadata: Metadata, now_s: float) -> None:
        """Nobody answered to a call with these headers."""
        is_silence = error.message.startswith(SAY_LITTLE)
        if metadata and is_silence and now_s - self._renewed_s > DOUBT_PAUSE_S:
            self._token = metadata

    def take(self, metadata: Metadata) -> bool:
        """Whether to try a login in the place of this token; only one caller does."""
        if self._token is not metadata:
            return False
        self._token = None
        return True

    def end(self, now_s: float) -> None:
        """That login has succeeded."""
        self._renewed_s = now_s


def metadata_before_login(username: str, token: str) -> Metadata | None:
    """What goes with each request from the beginning; None when a login has to come first.

    Raises:
        TypeError: one of them is no text.
    """
    for name, given in (("username", username), ("token", token)):
        if given and not isinstance(given, str):
            raise TypeError(f"`{name}` takes str, not {type(given).__name__}")
    if token:
        return ((b"token", token.encode()),)
    return None if username else ()


def login_request(username: str, password: Password) -> bytes:
    """The encoded request for a token."""
    present = password if isinstance(password, str) else password()
    return encode(ma.AuthenticateRequest(username, present))


def token_metadata(answer: bytes) -> Metadata:
    """What goes with each request from now on."""
    token = decode(ma.AuthenticateResponse, answer).token
    return ((b"token", token.encode()),)


def check_refusal(error: RequestError) -> None:
    """Pass over that auth is off: then no token is needed.

    Raises:
        LoginError: it was refused.
    """
    if "authentication is not enabled" not in error.message:
        raise LoginError(error.code, error.message, error.endpoint) from None


def is_ended(reason: str) -> bool:
    """Whether a request was refused for its token: a new login mends that."""
    return not reason.startswith(_OWN) and any(text in reason for text in _ENDED)


def is_overtaken(error: KvClientError, metadata: Metadata) -> bool:
    """Whether auth changed while a request without a token was under way, as a certificate's user sends
    them. It was not done, and only has to be repeated.
    """
    return not metadata and _OLD in error.message and is_ended(error.message)


def is_to_be_renewed(error: KvClientError, metadata: Metadata) -> bool:
    """The same of an error; what was refused for that was certainly not done.

    ``metadata`` was sent: without a token, because auth was off, a login may give the right.
    """
    if not isinstance(error, RequestError):
        return is_ended(error.message)
    return (
        error.code == Code.UNAUTHENTICATED
        or is_ended(error.message)
        or (error.code == Code.PERMISSION_DENIED and not metadata)
    )
