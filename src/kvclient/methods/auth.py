"""Users, roles and permissions."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Literal

from etcdwire import messages_auth as m
from etcdwire.data_classes import immutable
from etcdwire.protobuf import Message
from kvclient.methods.calls import AsyncCalls, Calls, Question, R, T, awaited, blocking
from kvclient.text import Text, as_bytes

Kind = Literal["read", "write", "readwrite"]
_KINDS: Final[dict[str, int]] = {"read": 0, "write": 1, "readwrite": 2}
_NAMES: Final[tuple[Kind, ...]] = ("read", "write", "readwrite")
_AUTH: Final = "/etcdserverpb.Auth/"


@immutable
class Permission:
    """A right on ``[key, range_end)``: one key for an empty end, all from ``key`` for a zero byte."""

    key: bytes
    range_end: bytes
    kind: Kind


@immutable
class AuthStatus:
    """Whether auth is on, and how often users and roles changed."""

    enabled: bool
    revision: int


def _change(method: str, request: Message) -> Question[None]:
    path = (_AUTH + method).encode()
    return Question(path, request, m.HeaderOnly, lambda _: None, is_write=True)


def _look(method: str, request: Message, response: type[R], read: Callable[[R], T]) -> Question[T]:
    return Question((_AUTH + method).encode(), request, response, read)


def _auth_enable() -> Question[None]:
    """Switch auth on: user root must exist and have the role root.

    Example: ``client.auth_enable()``

    Raises:
        RequestError: it does not.
    """
    return _change("AuthEnable", m.Nothing())


def _auth_disable() -> Question[None]:
    """Switch auth off: everybody may do everything.

    Example: ``client.auth_disable()``
    """
    return _change("AuthDisable", m.Nothing())


def _auth_status() -> Question[AuthStatus]:
    """Whether auth is on (raftkv, etcd 3.5 and newer).

    Example: ``client.auth_status()``

    Raises:
        RequestError: etcd 3.4 does not know this call.
    """
    return _look(
        "AuthStatus",
        m.Nothing(),
        m.AuthStatusResponse,
        lambda answer: AuthStatus(answer.enabled, answer.authRevision),
    )


def _user_add(name: str, password: str | None = None) -> Question[None]:
    """Add a user; without a password it can only come by certificate.

    Example: ``client.user_add("alice", password)``
    """
    options = m.UserAddOptions(no_password=True) if password is None else None
    return _change("UserAdd", m.AuthUserAddRequest(name, password or "", options))


def _user_delete(name: str) -> Question[None]:
    """Delete a user; its tokens end.

    Example: ``client.user_delete("alice")``
    """
    return _change("UserDelete", m.AuthUserNameRequest(name))


def _user_get(name: str) -> Question[tuple[str, ...]]:
    """The roles of a user.

    Example: ``client.user_get("alice")``
    """
    request = m.AuthUserNameRequest(name)
    return _look("UserGet", request, m.AuthUserGetResponse, lambda answer: tuple(answer.roles))


def _user_list() -> Question[tuple[str, ...]]:
    """The names of all users.

    Example: ``client.user_list()``
    """
    request = m.Nothing()
    return _look("UserList", request, m.AuthUserListResponse, lambda answer: tuple(answer.users))


def _user_change_password(name: str, password: str) -> Question[None]:
    """Give a user another password; its tokens end.

    Example: ``client.user_change_password("alice", password)``
    """
    return _change("UserChangePassword", m.AuthUserChangePasswordRequest(name, password))


def _user_grant_role(user: str, role: str) -> Question[None]:
    """Give a user a role.

    Example: ``client.user_grant_role("alice", "readers")``
    """
    return _change("UserGrantRole", m.AuthUserGrantRoleRequest(user, role))


def _user_revoke_role(user: str, role: str) -> Question[None]:
    """Take a role from a user.

    Example: ``client.user_revoke_role("alice", "readers")``
    """
    return _change("UserRevokeRole", m.AuthUserRevokeRoleRequest(user, role))


def _role_add(name: str) -> Question[None]:
    """Add a role without permissions.

    Example: ``client.role_add("readers")``
    """
    return _change("RoleAdd", m.AuthRoleAddRequest(name))


def _role_delete(name: str) -> Question[None]:
    """Delete a role; users lose it.

    Example: ``client.role_delete("readers")``
    """
    return _change("RoleDelete", m.AuthRoleRequest(name))


def _role_get(name: str) -> Question[tuple[Permission, ...]]:
    """The permissions of a role, by key; without those of an unknown kind, which allow nothing.

    Example: ``client.role_get("readers")``
    """

    def read(answer: m.AuthRoleGetResponse) -> tuple[Permission, ...]:
        known = (p for p in answer.perm if p.permType in _KINDS.values())
        return tuple(Permission(p.key, p.range_end, _NAMES[p.permType]) for p in known)

    return _look("RoleGet", m.AuthRoleRequest(name), m.AuthRoleGetResponse, read)


def _role_list() -> Question[tuple[str, ...]]:
    """The names of all roles.

    Example: ``client.role_list()``
    """
    request = m.Nothing()
    return _look("RoleList", request, m.AuthRoleListResponse, lambda answer: tuple(answer.roles))


def _role_grant_permission(
    role: str, key: Text, range_end: Text = b"", kind: Kind = "readwrite"
) -> Question[None]:
    """Give a role a permission; the same range once more only changes its kind.

    Example: ``client.role_grant_permission("readers", "app/", prefix_end("app/"), "read")``
    """
    permission = m.Permission(_KINDS[kind], as_bytes(key), as_bytes(range_end))
    request = m.AuthRoleGrantPermissionRequest(role, permission)
    return _change("RoleGrantPermission", request)


def _role_revoke_permission(role: str, key: Text, range_end: Text = b"") -> Question[None]:
    """Take the permission on exactly this range from a role.

    Example: ``client.role_revoke_permission("readers", "app/", prefix_end("app/"))``
    """
    request = m.AuthRoleRevokePermissionRequest(role, as_bytes(key), as_bytes(range_end))
    return _change("RoleRevokePermission", request)


class AuthCalls(Calls):
    """The Auth service. All but ``auth_status`` need the root role while auth is on."""

    auth_enable = blocking(_auth_enable)
    auth_disable = blocking(_auth_disable)
    auth_status = blocking(_auth_status)
    user_add = blocking(_user_add)
    user_delete = blocking(_user_delete)
    user_get = blocking(_user_get)
    user_list = blocking(_user_list)
    user_change_password = blocking(_user_change_password)
    user_grant_role = blocking(_user_grant_role)
    user_revoke_role = blocking(_user_revoke_role)
    role_add = blocking(_role_add)
    role_delete = blocking(_role_delete)
    role_get = blocking(_role_get)
    role_list = blocking(_role_list)
    role_grant_permission = blocking(_role_grant_permission)
    role_revoke_permission = blocking(_role_revoke_permission)


class AsyncAuthCalls(AsyncCalls):
    """The same for asyncio."""

    auth_enable = awaited(_auth_enable)
    auth_disable = awaited(_auth_disable)
    auth_status = awaited(_auth_status)
    user_add = awaited(_user_add)
    user_delete = awaited(_user_delete)
    user_get = awaited(_user_get)
    user_list = awaited(_user_list)
    user_change_password = awaited(_user_change_password)
    user_grant_role = awaited(_user_grant_role)
    user_revoke_role = awaited(_user_revoke_role)
    role_add = awaited(_role_add)
    role_delete = awaited(_role_delete)
    role_get = awaited(_role_get)
    role_list = awaited(_role_list)
    role_grant_permission = awaited(_role_grant_permission)
    role_revoke_permission = awaited(_role_revoke_permission)
