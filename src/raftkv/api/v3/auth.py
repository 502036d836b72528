"""The Auth service."""

from __future__ import annotations

import base64
from typing import Final

from etcdwire import errors
from etcdwire import messages_auth as ma
from etcdwire.data_classes import changeable
from etcdwire.errors import ApiError
from etcdwire.hot import encode_field
from etcdwire.protobuf import decode_request, encode
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import Call
from raftkv.api.headers import ResponseHeaders
from raftkv.api.interfaces import Consensus
from raftkv.api.known_passwords import KnownPasswords
from raftkv.api.logins import Logins
from raftkv.api.scheduler import Scheduler
from raftkv.api.v3.auth_changes import AuthChanges
from raftkv.auth.passwords import hash_password
from raftkv.auth.state import REQUESTS, ROOT, AuthOp
from raftkv.replica.codecs.commands import encode_auth
from raftkv.replica.state.replicated import CurrentAuth

NAME_BYTES_MAX: Final = 32_768
"""Names are keys in a snapshot, and bbolt has no longer ones."""
_NOBODY: Final = b"$2a$%02d$Q9JiWw0Hh2Y5m0pYbRz1QuY1qFj6d7m8bW2gS8f5JpYqXb0i1Vb1K"
"""Checked in place of an unknown user's hash, so that answers take equally long."""
_EVERYTHING: Final = ma.Permission(ma.PermissionType.READWRITE, b"", b"\0")
"""As etcd shows what the role root may do, whatever was granted to it."""


@changeable
class AuthService:
    """Users, roles and logins. The dispatcher has checked the caller's level."""

    consensus: Consensus
    auth: CurrentAuth
    changes: AuthChanges
    barrier: ReadBarrier
    headers: ResponseHeaders
    logins: Logins
    passwords: KnownPasswords
    scheduler: Scheduler
    bcrypt_cost: int

    def change(self, call: Call, data: bytes, op: AuthOp) -> None:
        """Propose a change that only the state machine has to validate."""
        decode_request(REQUESTS[op], data)  # malformed bytes must not reach the log
        self.changes.propose(call, encode_auth(op, data))

    def role_add(self, call: Call, data: bytes) -> None:
        _check_name(decode_request(ma.AuthRoleAddRequest, data).name)
        self.changes.propose(call, encode_auth(AuthOp.ROLE_ADD, data))

    def role_grant_permission(self, call: Call, data: bytes) -> None:
        """Refuse an empty range, and an empty key: an unset variable must not grant everything."""
        perm = decode_request(ma.AuthRoleGrantPermissionRequest, data).perm
        if perm is not None:
            is_range = not perm.range_end or perm.range_end == b"\0" or perm.key < perm.range_end
            if not perm.key or not is_range:
                raise errors.INVALID_AUTH_MANAGEMENT.copy()
        self.changes.propose(call, encode_auth(AuthOp.ROLE_GRANT_PERMISSION, data))

    def user_add(self, call: Call, data: bytes) -> None:
        """The log gets the password's hash, never the password."""
        request = decode_request(ma.AuthUserAddRequest, data)
        if not request.name:
            raise errors.USER_EMPTY.copy()
        _check_name(request.name)
        if request.options is not None and request.options.no_password:
            request.password = request.hashedPassword = ""
            self.changes.propose(call, encode_auth(AuthOp.USER_ADD, encode(request)))
            return
        self._hash_then_propose(call, AuthOp.USER_ADD, request)

    def user_change_password(self, call: Call, data: bytes) -> None:
        """Take a password or its hash. With neither, logins by password end."""
        request = decode_request(ma.AuthUserChangePasswordRequest, data)
        op = AuthOp.USER_CHANGE_PASSWORD
        if request.password:
            self._hash_then_propose(call, op, request)
            return
        try:
            hashed = base64.b64decode(request.hashedPassword, validate=True)
        except ValueError:
            raise errors.NO_PASSWORD_USER.copy() from None
        request.hashedPassword = hashed.decode("latin-1")
        self.changes.propose(call, encode_auth(op, encode(request)))

    def _hash_then_propose(
        self,
        call: Call,
        op: AuthOp,
        request: ma.AuthUserAddRequest | ma.AuthUserChangePasswordRequest,
    ) -> None:
        password, request.password = request.password, ""
        cost = self.bcrypt_cost

        def propose(hashed: str) -> None:
            request.hashedPassword = hashed
            self.changes.propose(call, encode_auth(op, encode(request)))

        self.scheduler.password_thread.submit(lambda: hash_password(password, cost), propose)

    def status(self, call: Call, _: bytes) -> None:
        auth = self.auth()
        call.ok(encode(ma.AuthStatusResponse(self.headers.make(), auth.enabled, auth.revision)))

    def user_get(self, call: Call, data: bytes) -> None:
        """Only root and the user itself may ask."""
        name = decode_request(ma.AuthUserNameRequest, data).name
        identity = call.identity
        if identity is not None and not identity.rights.is_root and identity.name != name:
            raise errors.PERMISSION_DENIED.copy()
        user = self.auth().users.get(name)
        if user is None:
            raise errors.USER_NOT_FOUND.copy()
        call.ok(encode(ma.AuthUserGetResponse(self.headers.make(), user.roles)))

    def user_list(self, call: Call, _: bytes) -> None:
        call.ok(encode(ma.AuthUserListResponse(self.headers.make(), sorted(self.auth().users))))

    def role_get(self, call: Call, data: bytes) -> None:
        """Only root and the role's users may ask."""
        name = decode_request(ma.AuthRoleRequest, data).role
        identity = call.identity
        auth = self.auth()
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
        call.ok(encode(ma.AuthRoleGetResponse(self.headers.make(), permissions)))

    def role_list(self, call: Call, _: bytes) -> None:
        call.ok(encode(ma.AuthRoleListResponse(self.headers.make(), sorted(self.auth().roles))))

    def authenticate(self, call: Call, data: bytes) -> None:
        """Check the password on another thread, after a read barrier."""
        request = decode_request(ma.AuthenticateRequest, data)
        _Login(self, call, request.name, request.password).begin()


def _check_name(name: str) -> None:
    if len(name.encode()) > NAME_BYTES_MAX:
        raise errors.REQUEST_TOO_LARGE.copy()


class _Login:
    """A login in progress."""

    def __init__(self, service: AuthService, call: Call, name: str, password: str) -> None:
        self._service = service
        self._call = call
        self._name = name
        self._password = password
        self._revision = 0
        self._attempts = 0
        self._is_cancelled = False

    def begin(self) -> None:
        self._service.barrier.wait(self._check, self._check_without_quorum)

    def _check_without_quorum(self, error: ApiError) -> None:
        """A member that has withdrawn admits those who may save its snapshot."""
        auth = self._service.auth()
        may_save = not auth.enabled or auth.has_role(self._name, ROOT)
        if self._service.consensus.withdrawal and may_save:
            self._check()
        else:
            self._call.fail(error)

    def _check(self) -> None:
        service, auth = self._service, self._service.auth()
        user = auth.users.get(self._name)
        if not auth.enabled:
            self._call.fail(errors.AUTH_NOT_ENABLED)
            return
        if user is not None and user.options is not None and user.options.no_password:
            self._call.fail(errors.NO_PASSWORD_USER)
            return
        hashed = user.password if user is not None else _NOBODY % service.bcrypt_cost
        self._revision = user.credential_revision if user is not None else 0
        self._call.on_close(self._cancel)
        try:
            service.passwords.check(
                self._password, hashed, self._checked, lambda: not self._is_cancelled
            )
        except ApiError as error:
            self._call.on_close(None)
            self._call.fail(error)

    def _cancel(self) -> None:
        self._is_cancelled = True

    def _checked(self, is_right: bool) -> None:  # noqa: FBT001 - a callback
        if self._is_cancelled:
            return
        self._call.on_close(None)
        if is_right and self._name in self._service.auth().users:
            self._service.logins.issue(self._name, self._revision, self._issued)
        else:
            self._call.fail(errors.AUTH_FAILED)

    def _issued(self, token: object) -> None:
        service = self._service
        if isinstance(token, str):
            header = service.headers.encode()
            self._call.ok(header + encode_field(b"\x12", token.encode()))
        elif token == errors.AUTH_OLD_REVISION and self._attempts < 3:
            self._attempts += 1  # the password changed meanwhile: check against the new one
            self.begin()
        else:
            assert isinstance(token, ApiError)
            self._call.fail(token)
