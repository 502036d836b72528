"""Authentication and authorisation of the v2 API.

While v2's own users are asked for (``/v2/auth``), they alone count, as in etcd: HTTP basic, else the
client certificate's name, else the role ``guest``. While only v3 auth is on, v2 is for a user who
may read and write every v3 key: etcd 3.4 leaves v2 open then, which would be a way around every
role. Such users prove who they are by client certificate, by a v3 token in ``Authorization``, or by
name and password (``known_passwords``).
"""

from __future__ import annotations

import base64
import binascii
from collections.abc import Callable
from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.errors import ApiError
from raftkv.api.access import Authorizer, caller_of
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import Identity
from raftkv.api.interfaces import Consensus
from raftkv.api.known_passwords import KnownPasswords
from raftkv.api.pages.http import JSON, HttpReply, HttpRequest
from raftkv.api.proposer import Proposer
from raftkv.api.waiters import OnReady, ResultWaiter
from raftkv.auth.v2_state import GUEST, ROOT
from raftkv.replica.codecs.commands import encode_v2_checked
from raftkv.replica.state.replicated import CurrentAuth, CurrentV2Auth

_DENIED: Final = b'{"message":"Insufficient credentials"}'
_KEY_DENIED: Final = (
    b'{"errorCode":110,"message":"The request requires user authentication",'
    b'"cause":"Insufficient credentials","index":0}\n'
)


def basic_of(request: HttpRequest) -> tuple[str, str] | None:
    """(name, password) of an HTTP basic header."""
    raw = request.headers.get(b"authorization", b"")
    if raw[:6].lower() != b"basic ":
        return None
    try:
        text = base64.b64decode(raw[6:].strip(), validate=True)
    except (binascii.Error, ValueError):
        return "", ""
    name, _, password = text.decode("utf-8", "surrogateescape").partition(":")
    return name, password


@changeable
class V2Access:
    """Authenticates and authorizes v2 requests."""

    consensus: Consensus
    auth: CurrentAuth
    v2_auth: CurrentV2Auth
    proposer: Proposer
    barrier: ReadBarrier
    authorizer: Authorizer
    passwords: KnownPasswords

    def read_barrier(
        self,
        request: HttpRequest,
        reply: HttpReply,
        serve: Callable[[HttpRequest, HttpReply], None],
        waiter: OnReady,
    ) -> None:
        """Wait for a read barrier; if the sender's rights changed meanwhile, ``serve`` it again."""

        def ready() -> None:
            if self.is_outdated(request):
                self.admit(request, reply, lambda: serve(request, reply))
            else:
                waiter.ready()

        self.consensus.read(OnReady(ready, waiter.rejected))

    def admit(self, request: HttpRequest, reply: HttpReply, proceed: Callable[[], None]) -> None:
        """Store the sender's permissions in ``request`` and proceed, or respond with 401."""
        request.identity, request.v2_revision = None, None
        request.checked_at = self._revisions()
        if self.v2_auth().enabled:
            self._admit_v2(request, reply, proceed)
        elif self.auth().enabled:
            self._admit_v3(request, reply, proceed)
        else:
            proceed()

    def _revisions(self) -> tuple[int, int]:
        auth, v2_auth = self.auth(), self.v2_auth()
        return auth.enabled and auth.revision, v2_auth.enabled and v2_auth.revision

    def is_outdated(self, request: HttpRequest) -> bool:
        """Whether permissions have changed since ``admit``, which must then run again."""
        who = request.identity
        has_changed = who is not None and who.is_outdated(self.auth())
        return has_changed or request.checked_at != self._revisions()

    def propose_checked(self, request: HttpRequest, command: bytes, waiter: ResultWaiter) -> None:
        """Replicate a command that is void if the sender's permissions change first."""
        if request.v2_revision is not None:
            command = encode_v2_checked(request.v2_revision, command)
        self.proposer.propose_as(request.identity, [command], [waiter])

    def may_use(self, request: HttpRequest, path: str, *, writes: bool, recursive: bool) -> bool:
        """Whether the sender's v2 roles permit access to a key."""
        return request.v2_revision is None or self.v2_auth().may(
            request.v2_roles, path, writes=writes, recursive=recursive
        )

    def _admit_v2(
        self, request: HttpRequest, reply: HttpReply, proceed: Callable[[], None]
    ) -> None:
        state, path = self.v2_auth(), request.path
        is_key = path.startswith("/v2/keys")
        reads = request.method in ("GET", "HEAD")
        is_auth = path.startswith("/v2/auth/")
        if reads and (path == "/v2/auth/enable" or not (is_key or is_auth)):
            proceed()
            return
        revision = state.revision

        def admit_as(name: str | None) -> None:
            roles = (GUEST,) if name is None else tuple(state.roles_of(name))
            if is_key or (name is not None and ROOT in roles):
                request.v2_roles, request.v2_revision = roles, revision
                proceed()
            else:
                self.refuse(request, reply, proceed)

        pair = basic_of(request)
        if pair is None:
            if b"authorization" in request.headers:
                self.refuse(request, reply, proceed)
            else:
                name = request.common_name
                admit_as(name if name in state.users else None)
            return
        name, password = pair

        def checked(is_right: bool) -> None:  # noqa: FBT001 - a callback
            if not is_right:
                self.refuse(request, reply, proceed)
            elif self.is_outdated(
                request
            ):  # the check is slow: there may be no such user any more
                self.admit(request, reply, proceed)
            else:
                admit_as(name)

        user = state.users.get(name)
        hashed = user["password"].encode() if user is not None else b""
        self._check_password(reply, password, hashed, checked)

    def _check_password(
        self, reply: HttpReply, password: str, hashed: bytes, checked: Callable[[bool], None]
    ) -> None:
        if not hashed:
            checked(False)
            return
        try:
            self.passwords.check(password, hashed, checked)
        except ApiError:
            reply.respond(503, (JSON,), b'{"message":"too many logins are waiting"}')

    def refuse(self, request: HttpRequest, reply: HttpReply, proceed: Callable[[], None]) -> None:
        """Answer 401, unless this member only lagged behind a right, a password or a login."""

        def answer() -> None:
            is_key = bool(request.checked_at[1]) and request.path.startswith("/v2/keys")
            self.deny(reply, _KEY_DENIED if is_key else _DENIED)

        def recheck() -> None:
            # A login changes no revision. A password is slow to check, and the same as before.
            if basic_of(request) is None or self.is_outdated(request):
                self.admit(request, reply, proceed)
            else:
                answer()

        if request.is_caught_up:
            answer()
        else:
            request.is_caught_up = True
            self.barrier.catch_up(recheck)

    def _admit_v3(
        self, request: HttpRequest, reply: HttpReply, proceed: Callable[[], None]
    ) -> None:
        pair = basic_of(request)
        if pair is None:
            try:
                identity = self.authorizer.identify(
                    caller_of(request.headers, request.common_name)
                )
            except ApiError:
                self.refuse(request, reply, proceed)
                return
            self._admit_user(request, reply, identity, proceed)
            return

        def checked(is_right: bool) -> None:  # noqa: FBT001 - a callback
            auth = self.auth()
            if is_right and self.is_outdated(request):  # the password may be another one by now
                self.admit(request, reply, proceed)
            elif is_right and (rights := auth.rights_of(pair[0])) is not None:
                self._admit_user(request, reply, Identity(pair[0], auth, rights), proceed)
            else:
                self.refuse(request, reply, proceed)

        user = self.auth().users.get(pair[0])
        has_none = user is None or (user.options is not None and user.options.no_password)
        self._check_password(
            reply, pair[1], b"" if user is None or has_none else user.password, checked
        )

    def _admit_user(
        self,
        request: HttpRequest,
        reply: HttpReply,
        identity: Identity,
        proceed: Callable[[], None],
    ) -> None:
        rights = identity.rights
        changes = request.method not in ("GET", "HEAD")
        changes_members = request.path.startswith("/v2/members") and changes
        needs_root = changes_members or (
            request.path.startswith("/v2/auth/") and request.path != "/v2/auth/enable"
        )
        needs_root = needs_root or (request.path == "/v2/auth/enable" and changes)
        if rights.is_root or (rights.has_all_keys and not needs_root):
            request.identity = identity
            proceed()
        else:
            self.refuse(request, reply, proceed)

    def deny(self, reply: HttpReply, body: bytes = _DENIED) -> None:
        reply.respond(401, (JSON, (b"X-Etcd-Cluster-Id", b"%x" % self.consensus.cluster_id)), body)


def is_open(request: HttpRequest) -> bool:
    """Whether auth was off when the request was admitted."""
    return request.checked_at == (0, 0)
