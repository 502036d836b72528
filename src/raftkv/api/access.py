"""Authentication and authorization of v3 calls.

While auth is on, a unary call is wrapped in a ``GuardedCall``, which holds the caller's permissions
at one auth revision. The ``Authorizer`` checks the method's level, and the handler checks the keys.

- A write carries the revision into the log, and is void if the revision has changed.
- A read gets its response only if the revision has not changed.

In both cases the call is retried, so no response depends on revoked permissions. A member also
catches up before it refuses a caller, because it may not have applied a new user or permission yet.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

from etcdwire.data_classes import changeable
from etcdwire.errors import (
    AUTH_OLD_REVISION,
    INVALID_AUTH_TOKEN,
    PERMISSION_DENIED,
    USER_EMPTY,
    ApiError,
)
from etcdwire.usual_txn import UsualTxn
from raftkv.api.audit.lines import AuditedRequest
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import Batch, BodyWriter, Call, Identity
from raftkv.api.interfaces import Consensus
from raftkv.api.logins import Logins
from raftkv.api.scheduler import Scheduler
from raftkv.auth.rights import Rights
from raftkv.replica.state.replicated import CurrentAuth

ATTEMPTS_MAX: Final = 10
"""How often a call is retried because users or roles changed."""
TOKEN_WAIT_S: Final = 0.02
TOKEN_WAITS_MAX: Final = 100
"""A login at another member may not be applied here yet: wait for up to two seconds."""
PERHAPS_OUTDATED: Final = (PERMISSION_DENIED, INVALID_AUTH_TOKEN, USER_EMPTY)
"""Refusals that a lagging member may give wrongly."""


class Caller(NamedTuple):
    """A request's credentials."""

    token: str = ""
    common_name: str = ""
    """Of the client certificate; empty unless the listener requires one."""


class Level(enum.Enum):
    """Who may call a method while auth is on: anybody, any user, or the root role."""

    OPEN = "open"
    USER = "user"
    ROOT = "root"


_OPEN, _ROOT = Level.OPEN, Level.ROOT  # an enum's member is slow to look up


def caller_of(headers: dict[bytes, bytes], common_name: str) -> Caller:
    """Read the credentials from gRPC metadata or HTTP headers, under each name that etcd accepts."""
    raw = (
        headers.get(b"token")
        or headers.get(b"grpc-metadata-token")
        or headers.get(b"authorization")
        or headers.get(b"grpc-metadata-authorization")
        or b""
    )
    return Caller(raw.removeprefix(b"Bearer ").decode("latin-1"), common_name)


@changeable
class Authorizer:
    """Finds out who calls, and whether that user may."""

    consensus: Consensus
    auth: CurrentAuth
    logins: Logins
    barrier: ReadBarrier
    scheduler: Scheduler

    def identify(self, caller: Caller) -> Identity:
        """Raise ``ApiError`` unless the credentials are those of an existing user."""
        auth = self.auth()
        name = self.logins.user_of(caller.token) if caller.token else caller.common_name
        if name is None:
            raise INVALID_AUTH_TOKEN.copy()
        if not name:
            raise USER_EMPTY.copy()
        rights = auth.rights_of(name)
        if rights is None:
            raise PERMISSION_DENIED.copy()
        return Identity(name, auth, rights)

    def check_level(self, caller: Caller, level: Level) -> Identity | None:
        """Raise ``ApiError`` unless the caller reaches the level. Return None if anybody does."""
        if level is _OPEN or not self.auth().enabled:
            return None
        identity = self.identify(caller)
        if level is _ROOT and not identity.rights.is_root:
            raise PERMISSION_DENIED.copy()
        return identity

    def is_token_ahead(self, caller: Caller) -> bool:
        """Whether the token names a login that this member has not applied yet."""
        _, dot, index = caller.token.rpartition(".")
        applied = self.consensus.status.applied_index
        return bool(dot) and index.isdecimal() and applied < int(index[:19])

    def admit_batch(
        self, caller: Caller, level: Level, batch: Batch, handle: Callable[[Batch], None]
    ) -> None:
        """Check the caller once, and pass its calls to ``handle`` as ``GuardedCall``s."""
        context = self, caller, level, handle
        try:
            user = self.check_level(caller, level)
        except ApiError as error:
            for call, message, _ in batch:
                GuardedCall(context, call, message, None).refuse(error)
            return
        guarded: list[tuple[Call, bytes, UsualTxn | None]] = []
        for call, message, txn in batch:
            if guarded and user is not None:  # each call marks its own as applied
                user = Identity(user.name, self.auth(), user.rights)
            guarded.append((GuardedCall(context, call, message, user), message, txn))
        handle(guarded)

    def admit(
        self,
        caller: Caller,
        level: Level,
        proceed: Callable[[], None],
        refuse: Callable[[ApiError], None],
        check: Callable[[Rights], None] | None = None,
        retries: _Retries | None = None,
    ) -> None:
        """Authorize one message of a stream. ``check`` raises if the permissions do not suffice."""
        try:
            identity = self.check_level(caller, level)
            if identity is not None and check is not None:
                check(identity.rights)
        except ApiError as error:
            retries = retries or _Retries(self, caller)
            retry = partial(self.admit, caller, level, proceed, refuse, check, retries)
            if not retries.schedule(error, retry):
                refuse(error)
        else:
            proceed()


@changeable
class _Retries:
    """The retries of a refused request, in case this member lags."""

    authorizer: Authorizer
    caller: Caller
    token_waits: int = 0
    is_caught_up: bool = False

    def schedule(self, error: ApiError, retry: Callable[[], None]) -> bool:
        """Return False if the refusal is final."""
        may_wait = error == INVALID_AUTH_TOKEN and self.token_waits < TOKEN_WAITS_MAX
        if may_wait and self.authorizer.is_token_ahead(self.caller):
            self.token_waits += 1
            self.authorizer.scheduler.call_later(TOKEN_WAIT_S, retry)
        elif error in PERHAPS_OUTDATED and not self.is_caught_up:
            self.is_caught_up = True
            self.authorizer.barrier.catch_up(retry)
        else:
            return False
        return True


class GuardedCall:
    """A ``Call`` that is retried if its caller's permissions change before it takes effect."""

    __slots__ = ("_attempts", "_authorizer", "_caller", "_handle", "_level", "_message",
                 "_retries", "identity", "unguarded")  # fmt: skip

    def __init__(
        self,
        context: tuple[Authorizer, Caller, Level, Callable[[Batch], None]],
        call: Call,
        message: bytes,
        identity: Identity | None,
    ) -> None:
        self._authorizer, self._caller, self._level, self._handle = context
        self.unguarded = call
        self._message = message
        self.identity = identity
        self._attempts = 1
        self._retries: _Retries | None = None

    def is_from_root(self) -> bool:
        """For methods that are open to all, whose calls have no identity."""
        try:
            return self._authorizer.identify(self._caller).rights.is_root
        except ApiError:
            return False

    def check_caller(self) -> None:
        """Refresh ``identity``. Raises ``ApiError`` if the caller does not reach the level."""
        self.identity = self._authorizer.check_level(self._caller, self._level)

    def refuse(self, error: ApiError) -> None:
        """Fail a call that did not pass its checks, unless this member may just be lagging."""
        self._retries = self._retries or _Retries(self._authorizer, self._caller)
        if not self._retries.schedule(error, self._retry):
            self.unguarded.fail(error)

    def _retry(self) -> None:
        if isinstance(self.unguarded, AuditedRequest):  # the call may end its own token
            self.unguarded.find_user_again()
        try:
            self.check_caller()
        except ApiError as error:
            self.refuse(error)
        else:
            self._attempts += 1
            self._handle([(self, self._message, None)])

    def on_close(self, callback: Callable[[], None] | None) -> None:
        self.unguarded.on_close(callback)

    def begin(self, length: int) -> BodyWriter | None:
        if self.identity is not None and self.identity.is_outdated(self._authorizer.auth()):
            self.fail(AUTH_OLD_REVISION)
            return None
        return self.unguarded.begin(length)

    def ok(self, body: bytes) -> None:
        user = self.identity
        if user is None or user.is_applied or not user.is_outdated(self._authorizer.auth()):
            self.unguarded.ok(body)
        else:
            self.fail(AUTH_OLD_REVISION)

    def fail(self, error: ApiError) -> None:
        if error == AUTH_OLD_REVISION and self._attempts < ATTEMPTS_MAX:
            self._retry()
        else:
            self.unguarded.fail(error)


def note_deleted(call: Call, keys: Sequence[bytes]) -> None:
    """Tell the audit log which keys a call has deleted, before the response is sent."""
    own = call.unguarded if isinstance(call, GuardedCall) else call
    if isinstance(own, AuditedRequest):
        own.deleted = keys
