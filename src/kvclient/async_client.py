"""The asyncio client: the blocking one's calls, and watches that bridge breaks.

The rules are the blocking client's: reads are repeated at the next endpoint, writes only while it
is certain that nothing was sent; a watch shows every revision once and whole; a lock carries a
fencing token. All calls of one client share one connection to each endpoint. Renewals of leases have a
second one, and a login of their own: they must not wait behind other calls, or behind what watches get.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable, Sequence
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar, overload

from etcdwire import messages as m
from etcdwire.protobuf import Message, decode, encode
from kvclient.client import SNAPSHOT_WAIT_S
from kvclient.connections import login
from kvclient.connections.aio_connection import AsyncConnection
from kvclient.connections.endpoints import ENDPOINT_DEFAULT, list_endpoints, parse_endpoint
from kvclient.connections.failover import Attempts, Pause, Preference, check_limit
from kvclient.connections.login import Password
from kvclient.connections.resumption import LoginEndedError, Resumption
from kvclient.coordination.own_threads import in_own_thread
from kvclient.coordination.shared_tasks import SharedTask
from kvclient.errors import KvClientError, RequestError, Unavailable
from kvclient.methods.answers import ENDED_BY_ANSWER, Metadata, age_metadata, describe_refusal
from kvclient.methods.auth import AsyncAuthCalls
from kvclient.methods.calls import R, T, ask_awaited, choose_limit_s
from kvclient.methods.keys import AsyncKeyCalls
from kvclient.methods.leases import AsyncLeaseCalls
from kvclient.methods.maintenance import AsyncMaintenanceCalls
from kvclient.methods.members import AsyncMemberCalls
from kvclient.text import Text, as_bytes, prefix_range
from kvclient.tls import ClientTLS, CurrentContext, choose_tls
from kvclient.transactions import TxnResult, ask_txn
from kvclient.watches import (
    NEEDS_LEADER,
    WATCH_PATH,
    CompactedError,
    Cursor,
)

if TYPE_CHECKING:
    from kvclient.aio_locks import AsyncLock
    from kvclient.following import AsyncChanges

S = TypeVar("S", bound="AsyncClient")
_Lane = tuple[str, bool]
"""An endpoint, and whether the connection to it is that of renewals."""


class AsyncClient(
    AsyncKeyCalls, AsyncMemberCalls, AsyncAuthCalls, AsyncMaintenanceCalls, AsyncLeaseCalls
):
    """A client of one cluster; see ``client.Client`` for what calls promise.

    One event loop at a time may use it. In another one, or in a forked process, it begins again with
    connections of its own.
    """

    def __init__(
        self,
        endpoints: str | Sequence[str] = ENDPOINT_DEFAULT,
        *,
        tls: ClientTLS | None = None,
        timeout_s: float = 5.0,
        username: str = "",
        password: Password = "",
        token: str = "",
    ) -> None:
        self._preference = Preference(list_endpoints(endpoints))
        self.timeout_s = check_limit(timeout_s)
        self._tls = choose_tls(tls)
        self._context = CurrentContext(self._tls)
        self._connections: dict[_Lane, AsyncConnection] = {}
        self._former: list[AsyncConnection] = []
        """Those that take no new calls, for as long as they have some."""
        self._dialling: dict[_Lane, SharedTask[None]] = {}
        self._username = username
        self._password = password
        self._metadata = login.metadata_before_login(username, token)
        """The token as a header; None before the login."""
        self._logins: dict[bool, SharedTask[Metadata]] = {}
        """By whether it is that of renewals."""
        self._doubt = login.Doubt()
        self._loop: asyncio.AbstractEventLoop | None = None
        self.closed_count = 0
        """How often it was closed: who began before ends, and new calls connect again."""

    async def __aenter__(self: S) -> S:  # noqa: PYI019 - Self needs Python 3.11
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()

    @property
    def endpoints(self) -> tuple[str, ...]:
        """All endpoints, without duplicates."""
        return self._preference.endpoints

    def next_endpoint(self, after: str = "") -> None:
        """Prefer the next endpoint from now on: after the preferred one, or after this one."""
        self._preference.leave(after or self._preference.endpoint)

    async def close(self) -> None:
        """Close all connections; calls and watches in flight fail with ``Unavailable``.

        Held locks and kept leases stay alive: their renewals connect again, as any new call does.
        """
        self.closed_count += 1
        self._enter_loop()
        for shared in list(self._logins.values()):
            await shared.end()
        for dialling in list(self._dialling.values()):
            await dialling.end()
        connections = [*self._connections.values(), *self._former]
        self._connections.clear()
        self._former.clear()
        for connection in connections:
            await connection.close()

    def _enter_loop(self) -> None:
        """Drop what belongs to another event loop, perhaps one of a parent process."""
        loop = asyncio.get_running_loop()
        if self._loop is loop:
            return
        self._loop = loop
        for connection in (*self._connections.values(), *self._former):
            connection.disown()
        self._connections.clear()
        self._former.clear()
        self._dialling.clear()
        self._logins.clear()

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

    async def watch(
        self,
        key: Text,
        range_end: Text = b"",
        start_revision: int = 0,
        *,
        prev_kv: bool = False,
        progress_notify: bool = False,
    ) -> AsyncGenerator[m.WatchResponse, None]:
        """Yield changes by whole revisions; resumes after a lost connection.

        Close the iterator (``aclosing``) to stop it. ``watch_key`` is simpler.

        Example: ``async for answer in client.watch("app/port"): print(answer.events)``

        Raises:
            CompactedError: what comes next is gone.
            WatchCanceledError: refused.
            Unavailable: no endpoint answered within the time limit at the beginning.
        """
        cursor = Cursor(
            key, range_end, start_revision, prev_kv=prev_kv, progress_notify=progress_notify
        )
        loop = asyncio.get_running_loop()
        resumption = Resumption(loop.time() + self.timeout_s, len(self.endpoints))
        closed_count = self.closed_count
        login_metadata: Metadata = ()
        while True:
            endpoint = self._preference.endpoint
            try:
                login_metadata = await self._authenticate(loop.time() + self.timeout_s)
                self._check_is_open(closed_count)
                share_s = self.timeout_s / len(self.endpoints)
                connection = await self._connect(endpoint, share_s)
                metadata = (*login_metadata, *NEEDS_LEADER)
                cursor.move_to(endpoint)
                stream = connection.open(WATCH_PATH, cursor.request(), metadata, end=False)
                try:
                    async for body in connection.messages(stream, first_timeout_s=share_s):
                        answer = cursor.take(body, endpoint)
                        resumption.answered()
                        if answer is not None:
                            yield answer
                            closed_count = self.closed_count  # asking again is a new call
                finally:
                    connection.forget(stream)
            except CompactedError as error:
                version = ""
                with contextlib.suppress(KvClientError):
                    version = (await self.status(endpoint)).version
                if not cursor.can_begin_there(error, version):
                    raise
                continue
            except (LoginEndedError, RequestError) as error:
                if cursor.can_go_on_in_fragments(error):
                    continue
                if not self._needs_login(error, login_metadata):
                    raise
                resumption.failed(LoginEndedError(error.message, endpoint), loop.time())
            except Unavailable as error:
                if self.closed_count != closed_count:
                    raise
                resumption.failed(error, loop.time())
                self._doubt_login(error, login_metadata)
                self._preference.leave(endpoint)
            await asyncio.sleep(resumption.next_pause_s())

    def watch_key(
        self, key: Text, start_revision: int = 0, *, timeout_s: float | None = None
    ) -> AsyncChanges:
        """Changes of a key.

        Example: ``async for change in client.watch_key("app/port"): print(change.value)``

        It begins with ``async with`` or the first change asked for, and goes on after a lost
        connection; with ``timeout_s`` it ends after so long.
        """
        from kvclient.following import AsyncChanges  # noqa: PLC0415 - as for the blocking client

        return AsyncChanges(self, as_bytes(key), b"", start_revision, timeout_s)

    def watch_prefix(
        self, prefix: Text, start_revision: int = 0, *, timeout_s: float | None = None
    ) -> AsyncChanges:
        """Changes of all keys that begin with a prefix; see ``watch_key``.

        Example: ``async for change in client.watch_prefix("app/"): print(change.key)``
        """
        from kvclient.following import AsyncChanges  # noqa: PLC0415 - as for the blocking client

        return AsyncChanges(self, *prefix_range(prefix), start_revision, timeout_s)

    def lock(self, name: Text, ttl_s: int = 10) -> AsyncLock:
        """A lock that expires when its holder has not renewed it for so long; see ``AsyncLock``.

        Example: ``async with client.lock("jobs") as lock: ...``
        """
        from kvclient.aio_locks import AsyncLock  # noqa: PLC0415 - it needs this module

        return AsyncLock(self, name, ttl_s)

    # --- calls ------------------------------------------------------------------------------

    async def call(
        self,
        path: bytes,
        request: Message,
        response: type[R],
        *,
        is_write: bool = False,
        endpoint: str | None = None,
        timeout_s: float | None = None,
        max_age_s: float | None = None,
    ) -> R:
        """Make any unary call, with failover over all endpoints within the time limit.

        ``timeout_s`` replaces the client's. A range may be answered by a member whose state is up to
        ``max_age_s`` old.

        Raises:
            RequestError: the cluster answered with an error.
            LoginError: the name or the password is wrong.
            Unavailable: no endpoint answered in time.
        """
        deadline_s = asyncio.get_running_loop().time() + choose_limit_s(timeout_s, self.timeout_s)
        body, age = encode(request), age_metadata(max_age_s)
        is_renewal = path == ENDED_BY_ANSWER

        def attempt(metadata: Metadata) -> Coroutine[Any, Any, bytes]:
            attempts = Attempts(self._preference, deadline_s, is_write=is_write, only=endpoint)
            return self._unary(
                attempts, path, body, metadata + age, is_write=is_write, is_renewal=is_renewal
            )

        answer = await self._authenticated(
            attempt, deadline_s, only=endpoint, is_renewal=is_renewal
        )
        return decode(response, answer)

    async def _authenticated(
        self,
        call: Callable[[Metadata], Coroutine[Any, Any, T]],
        deadline_s: float,
        *,
        only: str | None = None,
        is_renewal: bool = False,
    ) -> T:
        """Make a call with the token; once more with a new one if it was refused for the old one."""
        metadata = await self._authenticate(deadline_s, is_renewal=is_renewal)
        try:
            return await call(metadata)
        except Unavailable as error:
            self._doubt_login(error, metadata)
            raise
        except RequestError as error:
            if not self._needs_login(error, metadata):
                raise
            refuser = error.endpoint
        with self._preference.try_first(refuser, only=only):
            return await call(await self._authenticate(deadline_s, is_renewal=is_renewal))

    async def _authenticate(self, deadline_s: float, *, is_renewal: bool = False) -> Metadata:
        """The header of whoever is logged in, after a login if necessary: one for all tasks."""
        metadata = self._metadata
        if metadata is not None and not self._doubt.take(metadata):
            return metadata
        loop = asyncio.get_running_loop()
        left_s = deadline_s - loop.time()
        if metadata is None:
            return await self._share_login(left_s, is_renewal=is_renewal)
        closed_count = self.closed_count
        with contextlib.suppress(Unavailable):
            metadata = await self._share_login(left_s * login.DOUBT_SHARE, is_renewal=is_renewal)
            self._doubt.end(loop.time())
        self._check_is_open(closed_count)
        return metadata

    async def _share_login(self, left_s: float, *, is_renewal: bool) -> Metadata:
        self._enter_loop()
        # The endpoints share the limit: a silent one must not get more than a lease has left.
        limit_s = left_s if is_renewal else self.timeout_s
        log_in = partial(self._log_in, limit_s, is_renewal=is_renewal)
        try:
            return await self._logins.setdefault(is_renewal, SharedTask()).result(log_in, left_s)
        except asyncio.TimeoutError:
            raise Unavailable("no answer to the login") from None

    def _doubt_login(self, error: Unavailable, metadata: Metadata) -> None:
        """Nobody answered to these headers: the next call may try a new login (``login.Doubt``)."""
        if self._username:
            self._doubt.note(error, metadata, asyncio.get_running_loop().time())

    def _needs_login(self, error: KvClientError, metadata: Metadata) -> bool:
        """Whether another call may mend an error; with a password, it logs in again first."""
        if not self._username:
            return login.is_overtaken(error, metadata)
        if not login.is_to_be_renewed(error, metadata):
            return False
        if self._metadata is metadata:  # else another task has a new token already
            self._metadata = None
        return True

    async def _log_in(self, limit_s: float, *, is_renewal: bool) -> Metadata:
        metadata: Metadata = ()
        deadline_s = asyncio.get_running_loop().time() + limit_s
        attempts = Attempts(self._preference, deadline_s, is_write=False)
        request = login.login_request(self._username, self._password)
        try:
            answer = await self._unary(
                attempts, login.PATH, request, (), is_write=False, is_renewal=is_renewal
            )
        except RequestError as error:
            login.check_refusal(error)
        else:
            metadata = login.token_metadata(answer)
        self._metadata = metadata
        return metadata

    async def _unary(
        self,
        attempts: Attempts,
        path: bytes,
        body: bytes,
        metadata: Metadata,
        *,
        is_write: bool,
        is_renewal: bool,
    ) -> bytes:
        loop = asyncio.get_running_loop()
        closed_count = self.closed_count
        while True:
            step = attempts.next(loop.time())
            if isinstance(step, Pause):
                await asyncio.sleep(step.seconds)
                self._check_is_open(closed_count)
                continue
            try:
                began_s = loop.time()
                connection = await self._connect(
                    step.endpoint, step.share_s, is_renewal=is_renewal
                )
                step = step.connected(loop.time() - began_s)
                answer = await connection.unary(
                    path,
                    body,
                    step.begin_s,
                    metadata,
                    whole_s=step.left_s,
                    is_write=is_write,
                )
            except Unavailable as error:
                if self.closed_count != closed_count:
                    raise
                attempts.failed(error)
            else:
                attempts.answered()
                return answer

    def _check_is_open(self, closed_count: int) -> None:
        """Raises:
        Unavailable: the client was closed since ``closed_count``, during a pause or a login.
        """
        if self.closed_count != closed_count:
            raise Unavailable("closed")

    async def _connect(
        self, endpoint: str, timeout_s: float, *, is_renewal: bool = False
    ) -> AsyncConnection:
        self._enter_loop()
        lane = endpoint, is_renewal
        loop = asyncio.get_running_loop()
        until_s = loop.time() + timeout_s
        while True:  # others who waited for a connection may have filled it
            connection = self._connections.get(lane)
            if connection is not None and connection.is_usable:
                return connection
            dialling = self._dialling.setdefault(lane, SharedTask())
            try:
                await dialling.result(partial(self._dial, lane, timeout_s), until_s - loop.time())
            except asyncio.TimeoutError:
                text = f"cannot connect: {describe_refusal(TimeoutError())}"
                raise Unavailable(text, endpoint) from None

    async def _dial(self, lane: _Lane, timeout_s: float) -> None:
        endpoint, _ = lane
        connection = self._connections.get(lane)
        if connection is not None:
            self._set_aside(lane, connection)
        context = self._context() if parse_endpoint(endpoint).is_tls else None
        self._connections[lane] = await AsyncConnection.dial(
            endpoint,
            context,
            timeout_s,
            self._tls.server_name,
            self._preference.order_at(endpoint),
        )

    def _set_aside(self, lane: _Lane, connection: AsyncConnection) -> None:
        """Let a connection end together with the calls that it has."""
        del self._connections[lane]
        connection.leave()
        self._former = [one for one in (*self._former, connection) if one.has_streams]
