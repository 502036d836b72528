"""The changes that give a cluster the users and roles that options and relations declare.

The user of an issued certificate is created once for each set of data. After that, no change here gives
it a role or a permission: whatever it lacks, a person has taken away.
"""

from collections.abc import Iterator, Mapping
from typing import Final, Literal, NamedTuple

from etcd_charm.cluster.clients import UserSpec
from etcd_charm.cluster.facts import Access
from etcd_charm.cluster.interfaces.access import ALL_KEY_ROLES, ALL_KEYS, EVERY_KEY, ROOT
from etcd_charm.cluster.interfaces.client_grants import ROLE
from etcdwire.data_classes import frozen
from etcdwire.key_ranges import prefix_end

Verb = Literal[
    "auth enable",
    "auth disable",
    "user add",
    "user delete",
    "user grant-role",
    "user revoke-role",
    "role add",
    "role delete",
    "role grant-permission",
    "role revoke-permission",
]


class Permission(NamedTuple):
    """What a role may do with a range of keys."""

    key: bytes
    range_end: bytes
    kind: Literal["read", "write", "readwrite"]

    def __str__(self) -> str:
        key, end = (repr(one)[1:] for one in (self.key, self.range_end))
        if self.key == self.range_end == EVERY_KEY:
            return f"{self.kind} on all keys"
        if self.range_end == prefix_end(self.key):
            return f"{self.kind} on prefix {key}"
        return f"{self.kind} on [{key}, {end})" if self.range_end else f"{self.kind} on {key}"


BUILT_IN: Final = {
    role: Permission(EVERY_KEY, EVERY_KEY, kind) for role, kind in ALL_KEY_ROLES.items()
}


@frozen
class AuthState:
    """A cluster's users and roles. Those that the charm does not use appear without content."""

    is_enabled: bool
    users: Mapping[str, tuple[str, ...]]
    roles: Mapping[str, frozenset[Permission]]
    revision: int = 0
    """Grows with each change of a user or a role; 0 if the engine does not say."""


@frozen
class Change:
    """One call of the Auth service, named like etcdctl's command."""

    verb: Verb
    name: str = ""
    target: str | Permission = ""
    drift: str = ""
    """What must have happened, if the charm had made this change before."""

    def __str__(self) -> str:
        return f"{self.verb} {self.name} {self.target}".strip()


def list_changes(state: AuthState, access: Access) -> Iterator[Change]:
    """Yield the changes in a safe order: roles, then users, then authentication."""
    if not access.is_enabled:
        yield Change("auth disable")
        return
    if ROOT not in state.roles and ROOT not in state.users.get(ROOT, ()):
        yield Change("role add", ROOT)
    yield from _keep_user(state, ROOT, ROOT)
    used = {ALL_KEYS, *(role for user in access.users for role in user.roles)}
    for role in sorted(used & BUILT_IN.keys()):
        yield from _keep_built_in(state, access, role)
    for user in access.users:
        if user.prefixes:
            yield from _keep_own_role(state, user)
            yield from _keep_user(state, user.name, user.role)
        elif not user.keeps_roles or _is_new(state, access, user):
            # A role of the operator's may be newer than restored data. Auth does not wait for it.
            known = (ROOT, *BUILT_IN, *state.roles)
            yield from _keep_user(state, user.name, *(r for r in user.roles if r in known))
    for name in sorted(set(access.gone) - {ROOT}):
        if name in state.users:
            yield Change("user delete", name)
        if ROLE + name in state.roles:
            yield Change("role delete", ROLE + name)
    if not state.is_enabled:
        yield Change("auth enable", drift="auth was disabled")


def list_role_assignment(state: AuthState, name: str, role: str) -> Iterator[Change]:
    """Yield the changes that give a user exactly one role."""
    if role in BUILT_IN and role not in state.roles:
        yield Change("role add", role)
        yield Change("role grant-permission", role, BUILT_IN[role])
    yield from _keep_user(state, name, *filter(None, [role]))
    for other in state.users.get(name, ()):
        if other != role:
            yield Change("user revoke-role", name, other)


def list_edited_roles(state: AuthState) -> Iterator[str]:
    """Describe how the built-in roles differ from what their names say."""
    for role, permission in BUILT_IN.items():
        present = state.roles.get(role, {permission})
        if permission not in present:
            yield f"role {role} lacks {permission}"
        for extra in sorted(present - {permission}):
            yield f"role {role} has {extra}"


def _is_new(state: AuthState, access: Access, user: UserSpec) -> bool:
    may_add = (access.adds_issued and not user.was_created) or user.is_newer_than_data
    return may_add and user.name not in state.users and user.last_roles != ()


def _keep_user(state: AuthState, name: str, *roles: str) -> Iterator[Change]:
    if name not in state.users:
        yield Change("user add", name, drift=f"user {name} was deleted")
    for role in roles:
        if role not in state.users.get(name, ()):
            drift = f"user {name} lost role {role}" if name in state.users else ""
            yield Change("user grant-role", name, role, drift)


def _keep_built_in(state: AuthState, access: Access, role: str) -> Iterator[Change]:
    """Give a role its permission if a relation needs that, or if the role is empty and unused."""
    permission, present = BUILT_IN[role], state.roles.get(role)
    if present is None:
        yield Change("role add", role, drift=f"role {role} was deleted")
        yield Change("role grant-permission", role, permission)
        return
    issued = (user.name for user in access.users if user.keeps_roles)
    holders = [name for name in issued if role in state.users.get(name, ())]
    is_declared = any(user.role == role and not user.keeps_roles for user in access.users)
    if permission not in present and (is_declared or not (present or holders)):
        for name in holders:  # they would get the permission back through the role
            yield Change("user revoke-role", name, role)
        yield Change("role grant-permission", role, permission, f"role {role} was changed")


def _keep_own_role(state: AuthState, user: UserSpec) -> Iterator[Change]:
    """Make a related application's role allow its prefixes and nothing else."""
    drift = f"role {user.role} was {'changed' if user.role in state.roles else 'deleted'}"
    if user.role not in state.roles:
        yield Change("role add", user.role, drift=drift)
    prefixes = map(str.encode, user.prefixes)
    wanted = {Permission(prefix, prefix_end(prefix), "readwrite") for prefix in prefixes}
    present = state.roles.get(user.role, frozenset())
    for permission in sorted(present - wanted):
        yield Change("role revoke-permission", user.role, permission, drift)
    for permission in sorted(wanted - present):
        yield Change("role grant-permission", user.role, permission, drift)
