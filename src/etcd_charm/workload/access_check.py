"""Comparing a cluster's users, roles and authentication with those that the charm has set up."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from etcd_charm.cluster.facts import Access
from etcd_charm.cluster.interfaces.access import ALL_KEY_ROLES, ALL_KEYS, EVERY_KEY
from etcdwire.errors import AUTH_NOT_ENABLED
from etcdwire.messages_auth import AuthenticateRequest, AuthenticateResponse
from kvclient import Client, RequestError, prefix_end
from kvclient.methods.auth import Permission

AUTHENTICATE: Final = b"/etcdserverpb.Auth/Authenticate"


def list_drift(client: Client, expected: Access) -> Iterator[str]:
    """Yield each difference that `Admin.keep_access` would undo."""
    if not _is_auth_on(client):
        yield "auth was disabled"
    roles, users = set(client.role_list()), set(client.user_list())
    for role, permissions in _list_managed_roles(expected).items():
        if role not in roles:
            yield f"role {role} was deleted"
        elif permissions != set(client.role_get(role)):
            yield f"role {role} was changed"
    for user in expected.users:
        if user.name not in users:
            yield f"user {user.name} was deleted"
        elif user.role in roles:
            granted = client.user_get(user.name)
            if user.role not in granted and not (user.keeps_roles and granted):
                yield f"user {user.name} lost role {user.role}"


def _list_managed_roles(access: Access) -> dict[str, set[Permission]]:
    used = {ALL_KEYS, *(user.role for user in access.users)}
    built_in = {
        role: {Permission(EVERY_KEY, EVERY_KEY, kind)}
        for role, kind in ALL_KEY_ROLES.items()
        if role in used
    }
    return built_in | {
        user.role: {
            Permission(one.encode(), prefix_end(one), "readwrite") for one in user.prefixes
        }
        for user in access.users
        if user.prefixes
    }


def _is_auth_on(client: Client) -> bool:
    with suppress(RequestError):
        return client.auth_status().enabled
    try:  # etcd 3.4 tells only in its answer to a login
        client.call(AUTHENTICATE, AuthenticateRequest(), AuthenticateResponse)
    except RequestError as error:
        return error.message != AUTH_NOT_ENABLED.message
    return True
