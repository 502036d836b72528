"""The Auth service: users, roles, logins. Levels are checked before (``services``)."""

from __future__ import annotations

import base64
from collections.abc import Callable
from typing import Final

from etcdwire import errors
from etcdwire import messages_auth as ma
from etcdwire.errors import ApiError
from etcdwire.hot import encode_field
from etcdwire.protobuf import decode_request, encode
from raftkv.api.calls import Call, make_header, when_current
from raftkv.api.host import Host
from raftkv.api.v3.auth_changes import propose_change
from raftkv.auth.passwords import hash_password
from raftkv.auth.state import REQUESTS, ROOT, AuthOp
from raftkv.replica.codecs.commands import encode_auth

NAME_BYTES_MAX: Final = 32_768
"""Names are keys in a snapshot, and bbolt has no longer ones."""
_NOBODY: Final = b"$2a$%02d$Q9JiWw0Hh2Y5m0pYbRz1QuY1qFj6d7m8bW2gS8f5JpYqXb0i1Vb1K"
"""Checked in place of an unknown user's hash, so that answers take equally long."""


_EVERYTHING: Final = ma.Permission(ma.PermissionType.READWRITE, b"", b"\0")
"""As etcd shows what the role root may do, whatever was granted to it."""


def _writer(op: AuthOp) -> Callable[[Host, Call, bytes], None]:
    def write(host: Host, call: Call, data: bytes) -> None:
        decode_request(REQUESTS[op], data)  # damaged bytes end here, not in the log
        propose_change(host, call, encode_auth(op, data))

    return write


enable = _writer(AuthOp.ENABLE)
disable = _writer(AuthOp.DISABLE)
user_delete = _writer(AuthOp.USER_DELETE)
user_grant_role = _writer(AuthOp.USER_GRANT_ROLE)
user_revoke_role = _writer(AuthOp.USER_REVOKE_ROLE)
role_delete = _writer(AuthOp.ROLE_DELETE)
role_revoke_permission = _writer(AuthOp.ROLE_REVOKE_PERMISSION)


def _check_name(name: str) -> None:
    if len(name.encode()) > NAME_BYTES_MAX:
        raise errors.REQUEST_TOO_LARGE.copy()


def role_add(host: Host, call: Call, data: bytes) -> None:
    """RoleAdd."""
    _check_name(decode_request(ma.AuthRoleAddRequest, data).name)
    propose_change(host, call, encode_auth(AuthOp.ROLE_ADD, data))


def role_grant_permission(host: Host, call: Call, data: bytes) -> None:
    """RoleGrantPermission: who asks for a range without any key has made a mistake.

    So has who names no first key: an empty variable would open everything up to the end.
    """
    perm = decode_request(ma.AuthRoleGrantPermissionRequest, data).perm
    if perm is not None:
        is_range = not perm.range_end or perm.range_end == b"\0" or perm.key < perm.range_end
        if not perm.key or not is_range:
            raise errors.INVALID_AUTH_MANAGEMENT.copy()
    propose_change(host, call, encode_auth(AuthOp.ROLE_GRANT_PERMISSION, data))


def user_add(host: Host, call: Call, data: bytes) -> None:
    """UserAdd: the log gets the hash, never the password."""
    request = decode_request(ma.AuthUserAddRequest, data)
    if not request.name:
        raise errors.USER_EMPTY.copy()
    _check_name(request.name)
    if request.options is not None and request.options.no_password:
        request.password = request.hashedPassword = ""
        propose_change(host, call, encode_auth(AuthOp.USER_ADD, encode(request)))
        return
    _hash_then_propose(host, call, AuthOp.USER_ADD, request)


def user_change_password(host: Host, call: Call, data: bytes) -> None:
    """UserChangePassword: to a password, or as in etcd to one of which the caller has the hash.

    Without either nobody logs in with a password any more: an empty one would open the account.
    """
    request = decode_request(ma.AuthUserChangePasswordRequest, data)
    op = AuthOp.USER_CHANGE_PASSWORD
    if request.password:
        _hash_then_propose(host, call, op, request)
        return
    try:
        hashed = base64.b64decode(request.hashedPassword, validate=True)
    except ValueError:
        raise errors.NO_PASSWORD_USER.copy() from None
    request.hashedPassword = hashed.decode("latin-1")
    propose_change(host, call, encode_auth(op, encode(request)))


def _hash_then_propose(
    host: Host,
    call: Call,
    op: AuthOp,
    request: ma.AuthUserAddRequest | ma.AuthUserChangePasswordRequest,
) -> None:
    password, request.password = request.password, ""
    cost = host.bcrypt_cost

    def go_on(hashed: str) -> None:
        request.hashedPassword = hashed
        propose_change(host, call, encode_auth(op, encode(request)))

    host.run_in_background(lambda: hash_password(password, cost), go_on)


# --- reads: linearizable, as in etcd ---------------------------------------------------------


def status(host: Host, call: Call, data: bytes) -> None:  # noqa: ARG001 - as all handlers
    """AuthStatus (of etcd 3.5)."""
    auth = host.machine.auth
    call.ok(encode(ma.AuthStatusResponse(make_header(host), auth.enabled, auth.revision)))


def user_get(host: Host, call: Call, data: bytes) -> None:
    """UserGet: root, or the user itself."""
    name = decode_request(ma.AuthUserNameRequest, data).name
    identity = call.identity
    if identity is not None and not identity.rights.is_root and identity.name != name:
        raise errors.PERMISSION_DENIED.copy()
    user = host.machine.auth.users.get(name)
    if user is None:
        raise errors.USER_NOT_FOUND.copy()
    call.ok(encode(ma.AuthUserGetResponse(make_header(host), user.roles)))


def user_list(host: Host, call: Call, data: bytes) -> None:  # noqa: ARG001 - as all handlers
    """UserList."""
    call.ok(encode(ma.AuthUserListResponse(make_header(host), sorted(host.machine.auth.users))))


def role_get(host: Host, call: Call, data: bytes) -> None:
    """RoleGet: root, or who has the role."""
    name = decode_request(ma.AuthRoleRequest, data).role
    identity = call.identity
    auth = host.machine.auth
    if (
        identity is not None
        and not identity.rights.is_root
        and not auth.has_role(identity.name, name)
    ):
        raise errors.PERMISSION_DENIED.copy()
    role = auth.roles.get(name)
    if role is None:
        raise errors.ROLE_NOT_FOUND.copy()
    permissions = [_EVERYTHING] if name == ROOT else role.keyPermission
    call.ok(encode(ma.AuthRoleGetResponse(make_header(host), permissions)))


def role_list(host: Host, call: Call, data: bytes) -> None:  # noqa: ARG001 - as all handlers
    """RoleList."""
    call.ok(encode(ma.AuthRoleListResponse(make_header(host), sorted(host.machine.auth.roles))))


# --- logins ---------------------------------------------------------------------------------


def authenticate(host: Host, call: Call, data: bytes) -> None:
    """Authenticate: the password is checked on another thread against fresh state."""
    request = decode_request(ma.AuthenticateRequest, data)
    _Login(host, call, request.name, request.password).begin()


class _Login:
    """One login under way."""

    __slots__ = ("_attempts", "_call", "_host", "_is_given_up", "_name", "_password", "_revision")

    def __init__(self, host: Host, call: Call, name: str, password: str) -> None:
        self._host = host
        self._call = call
        self._name = name
        self._password = password
        self._revision = 0
        self._attempts = 0
        self._is_given_up = False

    def begin(self) -> None:
        when_current(self._host, self._check, self._call.fail)

    def _check(self) -> None:
        host, auth = self._host, self._host.machine.auth
        user = auth.users.get(self._name)
        if not auth.enabled:
            self._call.fail(errors.AUTH_NOT_ENABLED)
            return
        if user is not None and user.options is not None and user.options.no_password:
            self._call.fail(errors.NO_PASSWORD_USER)
            return
        hashed = user.password if user is not None else _NOBODY % host.bcrypt_cost
        self._revision = user.credential_revision if user is not None else 0
        self._call.on_close(self._give_up)
        try:
            host.passwords.check(
                self._password, hashed, self._checked, lambda: not self._is_given_up
            )
        except ApiError as error:
            self._call.on_close(None)
            self._call.fail(error)

    def _give_up(self) -> None:
        self._is_given_up = True

    def _checked(self, is_right: bool) -> None:  # noqa: FBT001 - a callback
        if self._is_given_up:
            return
        self._call.on_close(None)
        if is_right and self._name in self._host.machine.auth.users:
            self._host.logins.issue(self._name, self._revision, self._issued)
        else:
            self._call.fail(errors.AUTH_FAILED)

    def _issued(self, token: object) -> None:
        host = self._host
        if isinstance(token, str):
            header = host.headers.encode(host.machine.kv.revision, host.term)
            self._call.ok(header + encode_field(b"\x12", token.encode()))
        elif token == errors.AUTH_OLD_REVISION and self._attempts < 3:
            self._attempts += 1  # the password changed meanwhile: check against the new one
            self.begin()
        else:
            assert isinstance(token, ApiError)
            self._call.fail(token)
