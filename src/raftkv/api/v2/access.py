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

from etcdwire.errors import ApiError
from raftkv.api.access import caller_of, identify, when_caught_up
from raftkv.api.calls import Identity, propose_as
from raftkv.api.host import Host
from raftkv.api.pages.http import JSON, HttpReply, HttpRequest
from raftkv.api.waiters import OnReady, ResultWaiter
from raftkv.auth.v2_state import GUEST, ROOT
from raftkv.replica.codecs.commands import encode_v2_checked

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


def read_barrier(
    host: Host,
    request: HttpRequest,
    reply: HttpReply,
    serve: Callable[[Host, HttpRequest, HttpReply], None],
    waiter: OnReady,
) -> None:
    """Wait for a read barrier; if the sender's rights changed meanwhile, ``serve`` it again."""

    def ready() -> None:
        if is_outdated(host, request):
            admit(host, request, reply, lambda: serve(host, request, reply))
        else:
            waiter.ready()

    host.read(OnReady(ready, waiter.rejected))


def admit(host: Host, request: HttpRequest, reply: HttpReply, proceed: Callable[[], None]) -> None:
    """Call ``proceed`` with what the sender may noted in ``request``, or answer 401."""
    request.identity, request.v2_revision = None, None
    request.checked_at = _revisions(host)
    if host.machine.v2_auth.enabled:
        _admit_v2(host, request, reply, proceed)
    elif host.machine.auth.enabled:
        _admit_v3(host, request, reply, proceed)
    else:
        proceed()


def _revisions(host: Host) -> tuple[int, int]:
    auth, v2_auth = host.machine.auth, host.machine.v2_auth
    return auth.enabled and auth.revision, v2_auth.enabled and v2_auth.revision


def is_open(request: HttpRequest) -> bool:
    """Whether nobody asked who sent it."""
    return request.checked_at == (0, 0)


def is_outdated(host: Host, request: HttpRequest) -> bool:
    """Whether rights have changed since the sender's were checked: ``admit`` it once more.

    A linearizable read has to ask when it is confirmed: this member may have been behind.
    """
    who = request.identity
    has_changed = who is not None and who.is_outdated(host.machine.auth)
    return has_changed or request.checked_at != _revisions(host)


def propose_checked(
    host: Host, request: HttpRequest, command: bytes, waiter: ResultWaiter
) -> None:
    """Replicate a command with the revision of what was checked."""
    if request.v2_revision is not None:
        command = encode_v2_checked(request.v2_revision, command)
    propose_as(host, request.identity, command, waiter)


def may_use(host: Host, request: HttpRequest, path: str, *, writes: bool, recursive: bool) -> bool:
    """Whether v2's own users let the sender at a key."""
    return request.v2_revision is None or host.machine.v2_auth.may(
        request.v2_roles, path, writes=writes, recursive=recursive
    )


def _admit_v2(
    host: Host, request: HttpRequest, reply: HttpReply, proceed: Callable[[], None]
) -> None:
    state, path = host.machine.v2_auth, request.path
    is_key = path.startswith("/v2/keys")
    reads = request.method in ("GET", "HEAD")
    is_auth = path.startswith("/v2/auth/")
    if reads and (path == "/v2/auth/enable" or not (is_key or is_auth)):
        proceed()
        return
    revision = state.revision

    def known(name: str | None) -> None:
        roles = (GUEST,) if name is None else tuple(state.roles_of(name))
        if is_key or (name is not None and ROOT in roles):
            request.v2_roles, request.v2_revision = roles, revision
            proceed()
        else:
            refuse(host, request, reply, proceed)

    pair = basic_of(request)
    if pair is None:
        if b"authorization" in request.headers:
            refuse(host, request, reply, proceed)
        else:
            name = request.common_name
            known(name if name in state.users else None)
        return
    name, password = pair

    def checked(is_right: bool) -> None:  # noqa: FBT001 - a callback
        if not is_right:
            refuse(host, request, reply, proceed)
        elif is_outdated(host, request):  # the check is slow: there may be no such user any more
            admit(host, request, reply, proceed)
        else:
            known(name)

    user = state.users.get(name)
    hashed = user["password"].encode() if user is not None else b""
    _check(host, reply, password, hashed, checked)


def _check(
    host: Host, reply: HttpReply, password: str, hashed: bytes, checked: Callable[[bool], None]
) -> None:
    if not hashed:
        checked(False)
        return
    try:
        host.passwords.check(password, hashed, checked)
    except ApiError:
        reply.respond(503, (JSON,), b'{"message":"too many logins are waiting"}')


def refuse(
    host: Host, request: HttpRequest, reply: HttpReply, proceed: Callable[[], None]
) -> None:
    """Answer 401, unless this member only lagged behind a right, a password or a login."""

    def answer() -> None:
        is_key = bool(request.checked_at[1]) and request.path.startswith("/v2/keys")
        deny(host, reply, _KEY_DENIED if is_key else _DENIED)

    def look_again() -> None:
        # A login changes no revision. A password is slow to check, and the same as before.
        if basic_of(request) is None or is_outdated(host, request):
            admit(host, request, reply, proceed)
        else:
            answer()

    if request.is_caught_up:
        answer()
    else:
        request.is_caught_up = True
        when_caught_up(host, look_again)


def _admit_v3(
    host: Host, request: HttpRequest, reply: HttpReply, proceed: Callable[[], None]
) -> None:
    pair = basic_of(request)
    if pair is None:
        try:
            identity = identify(host, caller_of(request.headers, request.common_name))
        except ApiError:
            refuse(host, request, reply, proceed)
            return
        _admit(host, request, reply, identity, proceed)
        return

    def checked(is_right: bool) -> None:  # noqa: FBT001 - a callback
        auth = host.machine.auth
        if is_right and is_outdated(host, request):  # the password may be another one by now
            admit(host, request, reply, proceed)
        elif is_right and (rights := auth.rights_of(pair[0])) is not None:
            _admit(host, request, reply, Identity(pair[0], auth, rights), proceed)
        else:
            refuse(host, request, reply, proceed)

    user = host.machine.auth.users.get(pair[0])
    has_none = user is None or (user.options is not None and user.options.no_password)
    _check(host, reply, pair[1], b"" if user is None or has_none else user.password, checked)


def _admit(
    host: Host,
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
        refuse(host, request, reply, proceed)


def deny(host: Host, reply: HttpReply, body: bytes = _DENIED) -> None:
    """Answer as etcd's v2 does."""
    reply.respond(401, (JSON, (b"X-Etcd-Cluster-Id", b"%x" % host.cluster_id)), body)
