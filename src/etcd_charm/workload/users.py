"""Reading and changing a cluster's users and roles. Every change is logged."""

import logging
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from etcd_charm.cluster.clients import UserSpec
from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import Access
from etcd_charm.cluster.interfaces.access import ALL_KEYS, READ_ALL_KEYS, ROOT
from etcd_charm.cluster.interfaces.access_changes import (
    BUILT_IN,
    AuthState,
    Change,
    Permission,
    list_changes,
    list_role_assignment,
)
from etcdwire.errors import AUTH_NOT_ENABLED
from etcdwire.messages_auth import AuthenticateRequest, AuthenticateResponse
from kvclient import Client, RequestError

logger = logging.getLogger(__name__)

AUTHENTICATE: Final = b"/etcdserverpb.Auth/Authenticate"


def read_state(client: Client, users: tuple[UserSpec, ...]) -> AuthState:
    """Return all names, and the details of these users and of the charm's roles."""
    names = {ROOT, *(user.name for user in users)}
    own_roles = {*BUILT_IN, *(user.role for user in users if user.prefixes)}
    held = {name: client.user_get(name) if name in names else () for name in client.user_list()}
    roles = {
        role: _read_role(client, role) if role in own_roles else frozenset()
        for role in client.role_list()
    }
    with suppress(RequestError):
        status = client.auth_status()  # last, so that its revision counts every deletion above
        return AuthState(status.enabled, held, roles, status.revision)
    return AuthState(_is_auth_on(client), held, roles)


def keep_access(client: Client, access: Access) -> None:
    """Make the changes that the cluster needs to have this access."""
    _apply(client, list_changes(read_state(client, access.users), access))


def set_role(client: Client, name: str, role: str) -> None:
    """Create a user if needed, and make this its only role."""
    state = read_state(client, (UserSpec(name, role),))
    if role not in ("", ROOT, *BUILT_IN, *state.roles):
        raise Retry(
            f"role name not found: {role}. Use {ALL_KEYS} or {READ_ALL_KEYS}, or create it first"
        )
    _apply(client, list_role_assignment(state, name, role))


def _read_role(client: Client, role: str) -> frozenset[Permission]:
    return frozenset(Permission(one.key, one.range_end, one.kind) for one in client.role_get(role))


def _apply(client: Client, changes: Iterable[Change]) -> None:
    for change in changes:
        logger.info("changing access: %s", change)
        match change.verb, change.target:
            case "auth enable", _:
                client.auth_enable()
            case "auth disable", _:
                client.auth_disable()
            case "user add", _:
                client.user_add(change.name)
            case "user delete", _:
                client.user_delete(change.name)
            case "user grant-role", str(role):
                client.user_grant_role(change.name, role)
            case "user revoke-role", str(role):
                client.user_revoke_role(change.name, role)
            case "role add", _:
                client.role_add(change.name)
            case "role delete", _:
                client.role_delete(change.name)
            case "role grant-permission", Permission(key, range_end, kind):
                client.role_grant_permission(change.name, key, range_end, kind)
            case "role revoke-permission", Permission(key, range_end):
                client.role_revoke_permission(change.name, key, range_end)


def _is_auth_on(client: Client) -> bool:
    try:  # etcd 3.4 tells only in its answer to a login
        client.call(AUTHENTICATE, AuthenticateRequest(), AuthenticateResponse)
    except RequestError as error:
        return error.message != AUTH_NOT_ENABLED.message
    return True
