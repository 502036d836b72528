"""Users and roles of the primary. An etcd reveals password hashes only in its snapshots."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from etcdwire import messages as m
from etcdwire.errors import AUTH_FAILED, AUTH_NOT_ENABLED, Code
from etcdwire.messages_auth import AuthenticateRequest, AuthenticateResponse
from etcdwire.own_services.standby import SERVICE, UsersRequest, UsersResponse
from etcdwire.protobuf import DecodeError
from kvclient import Client, RequestError
from kvclient.archive.phases import read_status
from kvclient.methods.versions import may_have_members_of_3_4
from raftkv.auth.state import ROOT, AuthState
from raftkv.bbolt.errors import DamagedDatabaseError
from raftkv.bbolt.reader import Database
from raftkv.snapshot import etcd_form as form
from raftkv.snapshot.source import database_bytes

READ_BYTES_MAX: Final = 32 << 20
"""After a break, a snapshot is fetched for its passwords only from a primary up to this size."""
_KINDS = {"read": 0, "write": 1, "readwrite": 2}
_AUTHENTICATE = b"/etcdserverpb.Auth/Authenticate"


def request_users(client: Client) -> UsersResponse | None:
    """Return all users and roles; None from an etcd or an earlier raftkvd."""
    try:
        return client.call(SERVICE + b"Users", UsersRequest(), UsersResponse)
    except RequestError as error:
        if error.code != Code.UNIMPLEMENTED:
            raise
        return None


def count_changes(client: Client) -> tuple[int, bool] | None:
    """(auth revision, whether auth is on), as a quorum confirms; None for etcd 3.4 or its proxy.

    The pair grows with each change: etcd switches auth on without a new revision.
    etcd 3.5 writes the question into its log, and each member of 3.4 that applies it exits.
    """
    if read_status(client) is None and may_have_members_of_3_4(client):
        return None
    try:
        status = client.auth_status()
    except RequestError as error:
        if error.code != Code.UNIMPLEMENTED:
            raise
        return None
    return status.revision, status.enabled


def are_older(users: list[m.KeyValue], counted: tuple[int, bool]) -> bool:
    """Whether the rows of ``read_users`` lack some of the changes of ``count_changes``."""
    auth = AuthState.load((row.key, row.value) for row in users)
    return (auth.revision, auth.enabled) < counted


def has_changed(client: Client, auth: AuthState, *, is_doubted: bool = False) -> bool:
    """Whether the primary has other users, roles or passwords than we do.

    etcd 3.4 does not count changes: there a password that changed alone is not noticed.
    ``is_doubted``: it may have been restored, so an equal count proves nothing. The passwords of a small
    primary then count as changed.
    """
    if is_doubted and auth.users and client.status().db_size_in_use_bytes <= READ_BYTES_MAX:
        return True
    counted = count_changes(client)
    if counted is not None:
        is_counted = counted != (auth.revision, auth.enabled)
        return is_counted or (is_doubted and _has_other_rights(client, auth))
    client.log_in_again()
    return _asks_for_users(client) != auth.enabled or _has_other_rights(client, auth)


def needs_snapshot_for_passwords(client: Client, auth: AuthState) -> bool:
    """Whether ``has_changed`` overlooks a new password."""
    return bool(auth.users) and count_changes(client) is None


def _has_other_rights(client: Client, auth: AuthState) -> bool:
    try:
        return _compare_rights(client, auth)
    except DecodeError:  # a name that is not UTF-8, as none here is
        return True


def _compare_rights(client: Client, auth: AuthState) -> bool:
    users = {name: sorted(client.user_get(name)) for name in client.user_list()}
    if users != {name: sorted(user.roles) for name, user in auth.users.items()}:
        return True
    roles = {  # a permission without a first key is not copied from an etcd
        name: {(p.key, p.range_end, _KINDS[p.kind]) for p in client.role_get(name) if p.key}
        for name in client.role_list()
    }
    ours = {
        name: {
            (p.key, p.range_end, p.permType)
            for p in role.keyPermission
            if p.key and p.permType in _KINDS.values()
        }
        for name, role in auth.roles.items()
    }
    if ROOT in roles and ROOT in ours:  # it is shown with all rights, whatever was granted to it
        roles[ROOT] = ours[ROOT]
    return roles != ours


def _asks_for_users(client: Client) -> bool:
    """Whether auth is on in an etcd 3.4, which says so only to who logs in.

    The user of a certificate never does. It asks for the user without a name, which cannot exist.
    """
    if client.metadata():
        return True
    try:
        client.call(_AUTHENTICATE, AuthenticateRequest(), AuthenticateResponse)
    except RequestError as error:
        if error.message not in (AUTH_FAILED.message, AUTH_NOT_ENABLED.message):
            raise
        return error.message == AUTH_FAILED.message
    return True


def read_users(snapshot: Path) -> list[m.KeyValue]:
    """The rows of a snapshot that users and roles are made of, as our backend holds them.

    Raises:
        DamagedDatabaseError: they cannot be read.
    """
    try:
        with Database(snapshot, database_bytes(snapshot)) as database:
            state = form.read_auth(database)
    except form.ForeignRowError as error:
        raise DamagedDatabaseError(str(error)) from None
    return [m.KeyValue(key, value=row) for key, row in state.rows()]
