"""A client library for etcd's v3 API: pure Python, no dependency but ``etcdwire``.

``Client`` blocks, ``AsyncClient`` is for asyncio; both have the same calls.
"""

from __future__ import annotations

from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, Final

from etcdwire.released_paths import keep_released_paths

if TYPE_CHECKING:
    from kvclient.aio_locks import AsyncElection, AsyncKeptLease, AsyncLock
    from kvclient.async_client import AsyncClient
    from kvclient.client import Client
    from kvclient.coordination.kept_lease import KeptLease
    from kvclient.entries import Change, Entries, Entry
    from kvclient.errors import EndpointError, KvClientError, LoginError, RequestError, Unavailable
    from kvclient.locks import Election, Leader, Lock, LockLostError
    from kvclient.methods.auth import AuthStatus, Permission
    from kvclient.methods.leases import Lease, LeaseTime
    from kvclient.methods.maintenance import Alarm, KeyValueHash
    from kvclient.methods.members import Member, MemberStatus
    from kvclient.text import prefix_end
    from kvclient.tls import ClientTLS
    from kvclient.transactions import (
        TxnResult,
        create_revision,
        delete,
        delete_prefix,
        get,
        get_prefix,
        lease,
        mod_revision,
        put,
        value,
        version,
    )
    from kvclient.watches import CompactedError, Watch, WatchCanceledError

_MODULES: Final = {
    "AsyncElection": "aio_locks",
    "AsyncKeptLease": "aio_locks",
    "AsyncLock": "aio_locks",
    "AsyncClient": "async_client",
    "AuthStatus": "methods.auth",
    "Permission": "methods.auth",
    "Client": "client",
    "Change": "entries",
    "Entries": "entries",
    "Entry": "entries",
    "EndpointError": "errors",
    "KvClientError": "errors",
    "LoginError": "errors",
    "RequestError": "errors",
    "Unavailable": "errors",
    "KeptLease": "coordination.kept_lease",
    "Lease": "methods.leases",
    "LeaseTime": "methods.leases",
    "Election": "locks",
    "Leader": "locks",
    "Lock": "locks",
    "LockLostError": "locks",
    "Alarm": "methods.maintenance",
    "KeyValueHash": "methods.maintenance",
    "Member": "methods.members",
    "MemberStatus": "methods.members",
    "prefix_end": "text",
    "ClientTLS": "tls",
    "TxnResult": "transactions",
    "create_revision": "transactions",
    "delete": "transactions",
    "delete_prefix": "transactions",
    "get": "transactions",
    "get_prefix": "transactions",
    "lease": "transactions",
    "mod_revision": "transactions",
    "put": "transactions",
    "value": "transactions",
    "version": "transactions",
    "CompactedError": "watches",
    "Watch": "watches",
    "WatchCanceledError": "watches",
}
"""Where each name is. Loaded when it is asked for: a program waits only for what it uses."""


keep_released_paths(
    __name__,
    {
        "aio_connection": "connections.aio_connection",
        "answers": "methods.answers",
        "auth_calls": "methods.auth",
        "calls": "methods.calls",
        "changes": "archive.changes",
        "connection": "connections.connection",
        "failover": "connections.failover",
        "forks": "coordination.forks",
        "http_pages": "connections.http_pages",
        "idle_connections": "connections.idle_connections",
        "kept_lease": "coordination.kept_lease",
        "key_calls": "methods.keys",
        "lease_calls": "methods.leases",
        "login": "connections.login",
        "maintenance_calls": "methods.maintenance",
        "member_calls": "methods.members",
        "thread_turns": "coordination.thread_turns",
        "time_limits": "connections.time_limits",
        "waiting_line": "connections.waiting_line",
    },
)


def __getattr__(name: str) -> Any:
    if name in _MODULES:
        found = getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
        globals()[name] = found
        return found
    if not name.startswith("_") and find_spec(f"{__name__}.{name}"):
        return import_module(f"{__name__}.{name}")  # kvclient.locks.Lock after import kvclient
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


__all__ = [
    "Alarm",
    "AsyncClient",
    "AsyncElection",
    "AsyncKeptLease",
    "AsyncLock",
    "AuthStatus",
    "Change",
    "Client",
    "ClientTLS",
    "CompactedError",
    "Election",
    "EndpointError",
    "Entries",
    "Entry",
    "KeptLease",
    "KeyValueHash",
    "KvClientError",
    "Leader",
    "Lease",
    "LeaseTime",
    "Lock",
    "LockLostError",
    "LoginError",
    "Member",
    "MemberStatus",
    "Permission",
    "RequestError",
    "TxnResult",
    "Unavailable",
    "Watch",
    "WatchCanceledError",
    "create_revision",
    "delete",
    "delete_prefix",
    "get",
    "get_prefix",
    "lease",
    "mod_revision",
    "prefix_end",
    "put",
    "value",
    "version",
]
