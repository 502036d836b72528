"""Tokens of logged-in users, in both of etcd's forms (``host.Logins``)."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from etcdwire.errors import AUTH_OLD_REVISION, ApiError, Code
from raftkv.api.host import Host
from raftkv.api.waiters import OnResult, as_error
from raftkv.replica.codecs.commands import encode_login

if TYPE_CHECKING:  # it loads ``cryptography``, which most members do not need
    from raftkv.auth.jwt import JwtTokens

NO_PRIVATE_KEY: Final = ApiError(
    Code.UNKNOWN,
    "auth: token signing attempted with verify-only key: give this member priv-key in --auth-token, "
    "or log in at one that has it",
)


class SimpleLogins:
    """``--auth-token simple``: a random text, made known to all members through the log."""

    def __init__(
        self, host: Host, monotonic_ms: Callable[[], int], new_text: Callable[[], str]
    ) -> None:
        self._host = host
        self._monotonic_ms = monotonic_ms
        self._new_text = new_text

    def user_of(self, token: str) -> str | None:
        """See ``host.Logins``."""
        return self._host.machine.tokens.user_of(token, self._monotonic_ms())

    def issue(self, name: str, credential_revision: int, answer: Callable[[object], None]) -> None:
        """See ``host.Logins``."""
        command = encode_login(name, credential_revision, self._new_text())
        self._host.propose(command, OnResult(answer, as_error(answer)))


class JwtLogins:
    """``--auth-token jwt``: signed by one member, verified by any.

    A token ends with the password that it was given for: etcd refuses it after *any* change of
    users or roles, which made clients fail for changes that did not concern them.

    The auth revision alone cannot tell: a restore takes it back, below that of tokens which are still
    in use. So a token also names the password.
    """

    def __init__(self, host: Host, signer: JwtTokens, now_s: Callable[[], float]) -> None:
        self._host = host
        self._signer = signer
        self._now_s = now_s

    def user_of(self, token: str) -> str | None:
        """See ``host.Logins``."""
        claims = self._signer.verify(token, self._now_s())
        if claims is None:
            return None
        name, revision, credential = claims
        user = self._host.machine.auth.users.get(name)
        if user is None or user.credential_revision > revision:
            return None
        if credential and credential != _name_credential(user.password):
            return None
        return name

    def issue(self, name: str, credential_revision: int, answer: Callable[[object], None]) -> None:
        """See ``host.Logins``."""
        if not self._signer.can_sign:
            answer(NO_PRIVATE_KEY)
            return
        auth = self._host.machine.auth
        user = auth.users.get(name)
        if user is None or user.credential_revision != credential_revision:
            answer(AUTH_OLD_REVISION)
            return
        credential = _name_credential(user.password)
        answer(self._signer.sign(name, auth.revision, credential, self._now_s()))


def _name_credential(hashed: bytes) -> str:
    """Tell one password hash from another. Without its salt nobody can try passwords against this."""
    return hashlib.sha256(hashed).hexdigest()[:16]
