"""Authentication and authorisation of requests.

With auth off a request costs one test of a boolean here. With auth on it gets a ``GuardedCall``,
which knows the caller's rights at one auth revision:

- before the handler runs the level of the method is checked (``Level``); handlers check keys
- a write carries the revision into the log, where it is void once the revision has changed
- a read is answered only if the revision has not changed since

In either case the call is repeated, so no answer ever depends on revoked permissions. Nor does a
refusal rest on rights, or on a user of a signed token, that have come meanwhile: a member that would
refuse first makes sure that it knows what was decided so far (``when_caught_up``).
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, Protocol

from etcdwire.errors import (
    AUTH_OLD_REVISION,
    INVALID_AUTH_TOKEN,
    PERMISSION_DENIED,
    USER_EMPTY,
    ApiError,
)
from etcdwire.protobuf import DecodeError
from raftkv.api.audit.lines import AuditedRequest
from raftkv.api.calls import BodyWriter, Call, Identity, undecodable
from raftkv.api.host import Host
from raftkv.api.waiters import OnReady
from raftkv.auth.rights import Rights

ATTEMPTS_MAX: Final = 10
"""How often a call is repeated because users or roles changed meanwhile."""
TOKEN_WAIT_S: Final = 0.02
TOKEN_WAITS_MAX: Final = 100
"""A login answered by another member may not be applied here yet: wait up to two seconds."""

PERHAPS_OUTDATED: Final = (PERMISSION_DENIED, INVALID_AUTH_TOKEN, USER_EMPTY)
"""Refusals of a member that has perhaps not heard yet of a right, a user, or the end of auth."""


class Caller(NamedTuple):
    """What a request says about who sent it."""

    token: str = ""
    common_name: str = ""
    """Of the client certificate; empty unless the listener demands certificates."""


class Level(enum.Enum):
    """What a method requires of its caller while auth is on, in addition to permissions on keys."""

    OPEN = "open"
    """Nothing: it is how one logs in, or tells no secrets."""
    USER = "user"
    """To be a user that exists."""
    ROOT = "root"
    """The root role."""


class Method(Protocol):
    """A unary method (``services.Unary``)."""

    @property
    def handler(self) -> Callable[[Host, Call, bytes], None]:
        """What it does."""

    @property
    def level(self) -> Level:
        """What it asks of its caller."""


def caller_of(headers: dict[bytes, bytes], common_name: str) -> Caller:
    """The caller that gRPC metadata or HTTP headers name.

    As in etcd a token may say that it is one (``Bearer``), and headers of the JSON gateway may carry
    metadata under longer names.
    """
    raw = (
        headers.get(b"token")
        or headers.get(b"grpc-metadata-token")
        or headers.get(b"authorization")
        or headers.get(b"grpc-metadata-authorization")
        or b""
    )
    return Caller(raw.removeprefix(b"Bearer ").decode("latin-1"), common_name)


def identify(host: Host, caller: Caller) -> Identity:
    """The user behind a request.

    Raises:
        RequestError: no user named, an unknown or expired token, or a user that does not exist.
    """
    auth = host.machine.auth
    name: str | None = caller.common_name
    if caller.token:
        name = host.logins.user_of(caller.token)
        if name is None:
            raise INVALID_AUTH_TOKEN.copy()
    if not name:
        raise USER_EMPTY.copy()
    rights = auth.rights_of(name)
    if rights is None:
        raise PERMISSION_DENIED.copy()
    return Identity(name, auth, rights)


def is_token_ahead(host: Host, caller: Caller) -> bool:
    """Whether a token names a login that this member has not applied yet."""
    _, dot, index = caller.token.rpartition(".")
    return bool(dot) and index.isdecimal() and host.replica.applied_index < int(index[:19])


def when_caught_up(host: Host, proceed: Callable[[], None]) -> None:
    """Proceed behind a read barrier; without a quorum, what this member knows has to do."""
    host.read(OnReady(proceed, lambda _: proceed()))


def admit(
    host: Host,
    caller: Caller,
    level: Level,
    proceed: Callable[[], None],
    refuse: Callable[[ApiError], None],
    waits: int = 0,
    *,
    is_caught_up: bool = False,
    check: Callable[[Rights], None] | None = None,
) -> None:
    """Call ``proceed`` if the caller reaches a level, else ``refuse``; for streams.

    ``check`` raises where the caller's rights do not suffice.
    """
    try:
        if host.machine.auth.enabled and level is not Level.OPEN:
            identity = identify(host, caller)
            if level is Level.ROOT and not identity.rights.is_root:
                raise PERMISSION_DENIED.copy()
            if check is not None:
                check(identity.rights)
    except ApiError as error:
        if (
            error == INVALID_AUTH_TOKEN
            and waits < TOKEN_WAITS_MAX
            and is_token_ahead(host, caller)
        ):
            host.call_later(
                TOKEN_WAIT_S,
                lambda: admit(host, caller, level, proceed, refuse, waits + 1, check=check),
            )
        elif error in PERHAPS_OUTDATED and not is_caught_up:
            when_caught_up(
                host,
                lambda: admit(
                    host, caller, level, proceed, refuse, waits, is_caught_up=True, check=check
                ),
            )
        else:
            refuse(error)
        return
    proceed()


class GuardedCall:
    """A unary call while auth is on (``calls.Call``)."""

    __slots__ = ("_attempts", "_call", "_caller", "_data", "_host", "_is_caught_up", "_method",
                 "_waits", "identity")  # fmt: skip

    def __init__(
        self,
        host: Host,
        call: Call,
        caller: Caller,
        method: Method,
        data: bytes,
    ) -> None:
        self._host = host
        self._call = call
        self._caller = caller
        self._method = method
        self._data = data
        self._attempts = 0
        self._waits = 0
        self._is_caught_up = False
        self.identity: Identity | None = None

    @property
    def unguarded(self) -> Call:
        """The call as it came."""
        return self._call

    def is_from_root(self) -> bool:
        """Whether root calls, for methods that are open to all."""
        try:
            return identify(self._host, self._caller).rights.is_root
        except ApiError:
            return False

    def run(self) -> None:
        """Check, then handle; handlers' errors propagate only out of the first attempt."""
        try:
            self._attempt()
        except ApiError as error:
            if error not in PERHAPS_OUTDATED or self._is_caught_up:
                raise
            self._is_caught_up = True
            when_caught_up(self._host, self._again)

    def check_caller(self) -> None:
        """Set ``identity`` to what the caller may do now.

        Raises:
            ApiError: the caller does not reach the method's level.
        """
        self.identity = None
        if self._host.machine.auth.enabled and self._method.level is not Level.OPEN:
            identity = identify(self._host, self._caller)
            if self._method.level is Level.ROOT and not identity.rights.is_root:
                raise PERMISSION_DENIED.copy()
            self.identity = identity

    def _attempt(self) -> None:
        host = self._host
        try:
            self.check_caller()
        except ApiError as error:
            if (
                error == INVALID_AUTH_TOKEN
                and self._waits < TOKEN_WAITS_MAX
                and is_token_ahead(host, self._caller)
            ):
                self._waits += 1
                host.call_later(TOKEN_WAIT_S, self._again)
                return
            raise
        self._attempts += 1
        self._method.handler(host, self, self._data)

    def _again(self) -> None:
        if isinstance(self._call, AuditedRequest):  # the call itself may end its caller's token
            self._call.find_user_again()
        try:
            self.run()
        except ApiError as error:
            self._call.fail(error)
        except DecodeError as error:
            self._call.fail(undecodable(error))

    def on_close(self, callback: Callable[[], None] | None) -> None:
        """See ``Call``."""
        self._call.on_close(callback)

    def begin(self, length: int) -> BodyWriter | None:
        """Begin to answer, unless the rights that it rests on have changed."""
        identity = self.identity
        if identity is not None and identity.is_outdated(self._host.machine.auth):
            self.fail(AUTH_OLD_REVISION)
            return None
        return self._call.begin(length)

    def ok(self, body: bytes) -> None:
        """Answer, unless the rights that it rests on have changed."""
        identity = self.identity
        if (
            identity is not None
            and identity.is_outdated(self._host.machine.auth)
            and not identity.is_applied
        ):
            self.fail(AUTH_OLD_REVISION)
        else:
            self._call.ok(body)

    def fail(self, error: ApiError) -> None:
        """Answer with an error, unless it only says that rights have changed."""
        if error == AUTH_OLD_REVISION and self._attempts < ATTEMPTS_MAX:
            self._again()
        else:
            self._call.fail(error)


def note_deleted(call: Call, keys: Sequence[bytes]) -> None:
    """Tell the audit log which keys a call has deleted, before it is answered."""
    own = call.unguarded if isinstance(call, GuardedCall) else call
    if isinstance(own, AuditedRequest):
        own.deleted = keys
