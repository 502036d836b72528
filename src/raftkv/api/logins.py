"""Tokens of logged-in users, in both of etcd's forms."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, Protocol

from etcdwire.data_classes import changeable
from etcdwire.errors import AUTH_OLD_REVISION, ApiError, Code
from raftkv.api.interfaces import Consensus
from raftkv.api.waiters import OnResult, as_error
from raftkv.auth.tokens import SimpleTokens
from raftkv.replica.codecs.commands import encode_login
from raftkv.replica.state.replicated import CurrentAuth

if TYPE_CHECKING:  # it loads ``cryptography``, which most members do not need
    from raftkv.auth.jwt import JwtTokens

NO_PRIVATE_KEY: Final = ApiError(
    Code.UNKNOWN,
    "auth: token signing attempted with verify-only key: give this member priv-key in --auth-token, "
    "or log in at one that has it",
)


class Logins(Protocol):
    """Issues and verifies tokens."""

    def user_of(self, token: str) -> str | None:
        """Return None if the token is unknown or has expired."""

    def issue(self, name: str, credential_revision: int, answer: Callable[[object], None]) -> None:
        """Make a token for an authenticated user. ``answer`` gets its text or an ``ApiError``."""


@changeable
class SimpleLogins:
    """``--auth-token simple``: a random text, made known to all members through the log."""

    consensus: Consensus
    tokens: SimpleTokens
    monotonic_ms: Callable[[], int]
    new_text: Callable[[], str]

    def user_of(self, token: str) -> str | None:
        return self.tokens.user_of(token, self.monotonic_ms())

    def issue(self, name: str, credential_revision: int, answer: Callable[[object], None]) -> None:
        if self.consensus.withdrawal:  # the token is valid only here
            token = f"{self.new_text()}.{self.consensus.status.applied_index}"
            self.tokens.assign(token, name)
            answer(token)
            return
        command = encode_login(name, credential_revision, self.new_text())
        self.consensus.propose(command, OnResult(answer, as_error(answer)))


@changeable
class JwtLogins:
    """``--auth-token jwt``: signed by one member, verified by any.

    A token ends with the password that it was given for: etcd refuses it after *any* change of
    users or roles, which made clients fail for changes that did not concern them.

    The auth revision alone cannot tell: a restore takes it back, below that of tokens which are still
    in use. So a token also names the password.
    """

    auth: CurrentAuth
    signer: JwtTokens
    now_s: Callable[[], float]

    def user_of(self, token: str) -> str | None:
        claims = self.signer.verify(token, self.now_s())
        if claims is None:
            return None
        name, revision, credential = claims
        user = self.auth().users.get(name)
        if user is None or user.credential_revision > revision:
            return None
        if credential and credential != _name_credential(user.password):
            return None
        return name

    def issue(self, name: str, credential_revision: int, answer: Callable[[object], None]) -> None:
        if not self.signer.can_sign:
            answer(NO_PRIVATE_KEY)
            return
        auth = self.auth()
        user = auth.users.get(name)
        if user is None or user.credential_revision != credential_revision:
            answer(AUTH_OLD_REVISION)
            return
        credential = _name_credential(user.password)
        answer(self.signer.sign(name, auth.revision, credential, self.now_s()))


def _name_credential(hashed: bytes) -> str:
    """Tell one password hash from another. Without its salt nobody can try passwords against this."""
    return hashlib.sha256(hashed).hexdigest()[:16]
