"""The blocking client: etcd's calls as typed methods."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Final, overload

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from kvclient.base_client import BaseClient
from kvclient.connections.connection import Connection
from kvclient.errors import KvClientError, RequestError, Unavailable
from kvclient.methods.answers import Metadata
from kvclient.methods.calls import ask
from kvclient.methods.members import Member, MemberStatus
from kvclient.text import Text, as_bytes, prefix_end, prefix_range
from kvclient.tls import ClientTLS
from kvclient.transactions import TxnResult, ask_txn

if TYPE_CHECKING:
    from kvclient.following import Changes
    from kvclient.locks import Lock

__all__ = [
    "Client",
    "ClientTLS",
    "KvClientError",
    "Member",
    "MemberStatus",
    "RequestError",
    "Unavailable",
    "prefix_end",
]

SNAPSHOT_WAIT_S: Final = 30.0


def receive_snapshot(
    connection: Connection, write: Callable[[bytes], object], metadata: Metadata
) -> int:
    """Stream a snapshot over a connection, and close that; returns the size in bytes."""
    size = 0
    path = b"/etcdserverpb.Maintenance/Snapshot"
    try:
        for body in connection.stream(
            path, encode(m.SnapshotRequest()), SNAPSHOT_WAIT_S, metadata
        ):
            blob = decode(m.SnapshotResponse, body).blob
            write(blob)
            size += len(blob)
    finally:
        connection.close()
    return size


class Client(BaseClient):
    """A client of one cluster. Every call returns or fails within ``timeout_s``.

    It is thread-safe. A forked process may go on using it, over connections of its own.

    A read is retried at the next endpoint when one does not answer. A write is retried only while it
    is certain that the request was not sent.

    With ``username`` and ``password`` it logs in at the first call, and again when its token expires;
    ``password`` may be a function that returns the current one. A client certificate needs neither:
    its common name is the user. ``token`` is one that was issued elsewhere, such as a JWT.

    ``on_retry`` is called with the last error whenever all endpoints have failed and the call goes on
    to ask them again: a program may want to say why it waits.
    """

    def __enter__(self) -> Client:  # noqa: PYI034 - Self needs Python 3.11
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def clone(self) -> Client:
        """Another client like this one, with connections of its own.

        Both begin with the endpoint that answered either of them last.

        Example: ``other = client.clone()``
        """
        other = Client(
            self.endpoints,
            tls=self._tls,
            timeout_s=self._timeout_s,
            username=self._username,
            password=self._password,
            token=self._token,
            on_retry=self.on_retry,
        )
        other._preference = self._preference
        other._login = self._login
        other._context = self._context
        return other

    # --- transactions -----------------------------------------------------------------------

    @overload
    def txn(self, request: m.TxnRequest) -> m.TxnResponse: ...

    @overload
    def txn(
        self,
        *,
        when: Iterable[m.Compare] = (),
        then: Iterable[m.RequestOp] = (),
        otherwise: Iterable[m.RequestOp] = (),
    ) -> TxnResult: ...

    def txn(
        self,
        request: m.TxnRequest | None = None,
        *,
        when: Iterable[m.Compare] = (),
        then: Iterable[m.RequestOp] = (),
        otherwise: Iterable[m.RequestOp] = (),
    ) -> m.TxnResponse | TxnResult:
        """Run a transaction; ``kvclient.transactions`` has the pieces.

        Example: ``client.txn(when=[value("a") == "1"], then=[put("a", "2")])``

        For a ``TxnRequest`` it returns etcd's ``TxnResponse``.
        """
        return ask(self, ask_txn(request, when, then, otherwise))

    # --- maintenance ------------------------------------------------------------------------

    def snapshot(self, write: Callable[[bytes], object]) -> int:
        """Stream a consistent snapshot to ``write``; returns its size in bytes.

        Example: ``client.snapshot(file.write)``
        """
        deadline_s = time.monotonic() + self._timeout_s
        return self._authenticated(partial(self._receive_snapshot, write), deadline_s)

    def _receive_snapshot(self, write: Callable[[bytes], object], metadata: Metadata) -> int:
        self.status()  # from now on an endpoint that answers is preferred
        return receive_snapshot(self.dial(), write, metadata)

    def health(self, endpoint: str | None = None) -> bool:
        """Whether an endpoint can serve: it answers ``/health`` after a read through a quorum.

        Example: ``client.health()``
        """
        url = endpoint or self._preference.endpoint
        from kvclient.connections.http_pages import ask_health  # noqa: PLC0415 - it loads HTTP/1.1

        return ask_health(url, self._tls.context, self._timeout_s, self._tls.server_name)

    def watch_key(
        self, key: Text, start_revision: int = 0, *, timeout_s: float | None = None
    ) -> Changes:
        """Changes of a key from now on, or from a revision on.

        Example: ``for change in client.watch_key("app/port"): print(change.value)``

        It goes on after a lost connection; with ``timeout_s`` it ends after so long.
        """
        from kvclient.following import Changes  # noqa: PLC0415 - it loads asyncio

        return Changes(self, as_bytes(key), b"", start_revision, timeout_s)

    def watch_prefix(
        self, prefix: Text, start_revision: int = 0, *, timeout_s: float | None = None
    ) -> Changes:
        """Changes of all keys that begin with a prefix; see ``watch_key``.

        Example: ``for change in client.watch_prefix("app/"): print(change.key)``
        """
        from kvclient.following import Changes  # noqa: PLC0415 - it loads asyncio

        return Changes(self, *prefix_range(prefix), start_revision, timeout_s)

    def lock(self, name: Text, ttl_s: int = 10) -> Lock:
        """A lock that expires when its holder has not renewed it for so long; see ``Lock``.

        Example: ``with client.lock("jobs") as lock: ...``
        """
        from kvclient.locks import Lock  # noqa: PLC0415 - it loads asyncio

        return Lock(self, name, ttl_s)
