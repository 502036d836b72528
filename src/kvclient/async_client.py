"""The asyncio client: the blocking one's calls, and watches that bridge breaks.

The rules are the blocking client's: reads are repeated at the next endpoint, writes only while it
is certain that nothing was sent; a watch shows every revision once and whole; a lock carries a
fencing token.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from functools import partial
from types import TracebackType
from typing import TypeVar, overload

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from kvclient.aio_locks import AsyncLock
from kvclient.async_base_client import AsyncBaseClient
from kvclient.client import SNAPSHOT_WAIT_S
from kvclient.coordination.own_threads import in_own_thread
from kvclient.following import AsyncChanges
from kvclient.methods.answers import Metadata
from kvclient.methods.calls import ask_awaited
from kvclient.text import Text, as_bytes, prefix_range
from kvclient.transactions import TxnResult, ask_txn

S = TypeVar("S", bound="AsyncClient")


class AsyncClient(AsyncBaseClient):
    """A client of one cluster; see ``client.Client`` for what calls promise.

    One event loop at a time may use it. In another one, or in a forked process, it begins again with
    connections of its own.
    """

    async def __aenter__(self: S) -> S:  # noqa: PYI019 - Self needs Python 3.11
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()

    # --- transactions -----------------------------------------------------------------------

    @overload
    async def txn(self, request: m.TxnRequest) -> m.TxnResponse: ...

    @overload
    async def txn(
        self,
        *,
        when: Iterable[m.Compare] = (),
        then: Iterable[m.RequestOp] = (),
        otherwise: Iterable[m.RequestOp] = (),
    ) -> TxnResult: ...

    async def txn(
        self,
        request: m.TxnRequest | None = None,
        *,
        when: Iterable[m.Compare] = (),
        then: Iterable[m.RequestOp] = (),
        otherwise: Iterable[m.RequestOp] = (),
    ) -> m.TxnResponse | TxnResult:
        """Run a transaction; ``kvclient.transactions`` has the pieces.

        Example: ``await client.txn(when=[value("a") == "1"], then=[put("a", "2")])``

        For a ``TxnRequest`` it returns etcd's ``TxnResponse``.
        """
        return await ask_awaited(self, ask_txn(request, when, then, otherwise))

    # --- members ----------------------------------------------------------------------------

    async def snapshot(self, write: Callable[[bytes], object]) -> int:
        """Stream a consistent snapshot to ``write``; returns its size in bytes.

        Example: ``await client.snapshot(file.write)``
        """
        deadline_s = asyncio.get_running_loop().time() + self.timeout_s
        return await self._authenticated(partial(self._receive_snapshot, write), deadline_s)

    async def _receive_snapshot(self, write: Callable[[bytes], object], metadata: Metadata) -> int:
        await self.status()  # from now on an endpoint that answers is preferred
        share_s = self.timeout_s / len(self.endpoints)
        connection = await self._connect(self._preference.endpoint, share_s)
        path = b"/etcdserverpb.Maintenance/Snapshot"
        stream = connection.open(path, encode(m.SnapshotRequest()), metadata, end=True)
        stream.is_patient = True
        size = 0
        try:
            async for body in connection.messages(stream, timeout_s=SNAPSHOT_WAIT_S):
                blob = decode(m.SnapshotResponse, body).blob
                write(blob)
                size += len(blob)
        finally:
            connection.forget(stream)
        return size

    async def health(self, endpoint: str | None = None) -> bool:
        """Whether an endpoint can serve: it answers ``/health`` after a read through a quorum.

        Example: ``await client.health()``
        """
        url = endpoint or self._preference.endpoint
        from kvclient.connections.http_pages import ask_health  # noqa: PLC0415 - it loads HTTP/1.1

        tls = self._tls
        return await in_own_thread(
            partial(ask_health, url, tls.context, self.timeout_s, tls.server_name)
        )

    # --- watches ----------------------------------------------------------------------------

    def watch_key(
        self, key: Text, start_revision: int = 0, *, timeout_s: float | None = None
    ) -> AsyncChanges:
        """Changes of a key.

        Example: ``async for change in client.watch_key("app/port"): print(change.value)``

        It begins with ``async with`` or the first change asked for, and goes on after a lost
        connection; with ``timeout_s`` it ends after so long.
        """
        return AsyncChanges(self, as_bytes(key), b"", start_revision, timeout_s)

    def watch_prefix(
        self, prefix: Text, start_revision: int = 0, *, timeout_s: float | None = None
    ) -> AsyncChanges:
        """Changes of all keys that begin with a prefix; see ``watch_key``.

        Example: ``async for change in client.watch_prefix("app/"): print(change.key)``
        """
        return AsyncChanges(self, *prefix_range(prefix), start_revision, timeout_s)

    def lock(self, name: Text, ttl_s: int = 10) -> AsyncLock:
        """A lock that expires when its holder has not renewed it for so long; see ``AsyncLock``.

        Example: ``async with client.lock("jobs") as lock: ...``
        """
        return AsyncLock(self, name, ttl_s)
