"""The part of the asyncio client that locks, kept leases and watches are built on.

All calls of one client share one connection to each endpoint. Renewals of leases have a second one,
and a login of their own: they must not wait behind other calls, or behind what watches get.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Coroutine, Sequence
from functools import partial
from typing import Any

from etcdwire import messages as m
from etcdwire.protobuf import Message, decode, encode
from kvclient.connections import login
from kvclient.connections.aio_connection import AsyncConnection
from kvclient.connections.endpoints import ENDPOINT_DEFAULT, list_endpoints, parse_endpoint
from kvclient.connections.failover import Attempts, Pause, Preference, check_limit
from kvclient.connections.login import Password
from kvclient.connections.resumption import LoginEndedError, Resumption
from kvclient.coordination.shared_tasks import SharedTask
from kvclient.errors import KvClientError, RequestError, Unavailable
from kvclient.methods.answers import ENDED_BY_ANSWER, Metadata, age_metadata, describe_refusal
from kvclient.methods.auth import AsyncAuthCalls
from kvclient.methods.calls import R, T, choose_limit_s
from kvclient.methods.keys import AsyncKeyCalls
from kvclient.methods.leases import AsyncLeaseCalls
from kvclient.methods.maintenance import AsyncMaintenanceCalls
from kvclient.methods.members import AsyncMemberCalls
from kvclient.text import Text
from kvclient.tls import ClientTLS, CurrentContext, choose_tls
from kvclient.watches import (
    NEEDS_LEADER,
    WATCH_PATH,
    CompactedError,
    Cursor,
)

_Lane = tuple[str, bool]
"""An endpoint, and whether the connection to it is that of renewals."""


class AsyncBaseClient(
    AsyncKeyCalls, AsyncMemberCalls, AsyncAuthCalls, AsyncMaintenanceCalls, AsyncLeaseCalls
):
    """Use ``kvclient.AsyncClient``, which adds the methods that make them."""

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
