"""etcd's v3 messages of the Auth service: ``authpb`` and the Auth part of ``etcdserverpb``.

Field numbers and names are etcd 3.4's; ``hashedPassword`` and ``AuthStatus`` are 3.5's.
"""

# ruff: noqa: N815  (field names are the wire's)

from __future__ import annotations

from etcdwire.data_classes import changeable
from etcdwire.messages import ResponseHeader
from etcdwire.open_enums import OpenEnum
from etcdwire.protobuf import ENUMS, Message, of


class PermissionType(OpenEnum):
    """What a permission lets do."""

    READ = 0
    WRITE = 1
    READWRITE = 2


ENUMS["PermissionType"] = PermissionType


@changeable
class UserAddOptions(Message):
    """How a user may log in."""

    no_password: bool = of(1, "bool")


@changeable
class Permission(Message):
    """A right on ``[key, range_end)``; an empty end means the one key."""

    permType: int = of(1, "PermissionType")
    key: bytes = of(2, "bytes")
    range_end: bytes = of(3, "bytes")


@changeable
class User(Message):
    """A user as it is stored."""

    name: bytes = of(1, "bytes")
    password: bytes = of(2, "bytes")
    """A bcrypt hash; empty without password."""
    roles: list[str] = of(3, "repeated string")
    options: UserAddOptions | None = of(4, "UserAddOptions")
    credential_revision: int = of(100, "uint64")
    """Ours: the auth revision at which this user's password was set last."""


@changeable
class Role(Message):
    """A role as it is stored."""

    name: bytes = of(1, "bytes")
    keyPermission: list[Permission] = of(2, "repeated Permission")


@changeable
class HeaderOnly(Message):
    """An answer that says only that it was done."""

    header: ResponseHeader | None = of(1, "ResponseHeader")


@changeable
class Nothing(Message):
    """A request without fields."""


@changeable
class AuthStatusResponse(Message):
    """Whether auth is on, and how often it changed."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    enabled: bool = of(2, "bool")
    authRevision: int = of(3, "uint64")


@changeable
class AuthenticateRequest(Message):
    """Log in."""

    name: str = of(1, "string")
    password: str = of(2, "string")


@changeable
class AuthenticateResponse(Message):
    """The token to send along with further calls."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    token: str = of(2, "string")


@changeable
class AuthUserAddRequest(Message):
    """Add a user."""

    name: str = of(1, "string")
    password: str = of(2, "string")
    options: UserAddOptions | None = of(3, "UserAddOptions")
    hashedPassword: str = of(4, "string")


@changeable
class AuthUserNameRequest(Message):
    """Get or delete a user."""

    name: str = of(1, "string")


@changeable
class AuthUserGetResponse(Message):
    """A user's roles."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    roles: list[str] = of(2, "repeated string")


@changeable
class AuthUserChangePasswordRequest(Message):
    """Give a user another password."""

    name: str = of(1, "string")
    password: str = of(2, "string")
    hashedPassword: str = of(3, "string")


@changeable
class AuthUserGrantRoleRequest(Message):
    """Give a user a role."""

    user: str = of(1, "string")
    role: str = of(2, "string")


@changeable
class AuthUserRevokeRoleRequest(Message):
    """Take a role from a user."""

    name: str = of(1, "string")
    role: str = of(2, "string")


@changeable
class AuthRoleAddRequest(Message):
    """Add a role."""

    name: str = of(1, "string")


@changeable
class AuthRoleRequest(Message):
    """Get or delete a role."""

    role: str = of(1, "string")


@changeable
class AuthRoleGetResponse(Message):
    """A role's permissions."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    perm: list[Permission] = of(2, "repeated Permission")


@changeable
class AuthUserListResponse(Message):
    """All users."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    users: list[str] = of(2, "repeated string")


@changeable
class AuthRoleListResponse(Message):
    """All roles."""

    header: ResponseHeader | None = of(1, "ResponseHeader")
    roles: list[str] = of(2, "repeated string")


@changeable
class AuthRoleGrantPermissionRequest(Message):
    """Give a role a permission."""

    name: str = of(1, "string")
    perm: Permission | None = of(2, "Permission")


@changeable
class AuthRoleRevokePermissionRequest(Message):
    """Take a permission from a role: the one with exactly this range."""

    role: str = of(1, "string")
    key: bytes = of(2, "bytes")
    range_end: bytes = of(3, "bytes")
