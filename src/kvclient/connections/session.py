"""Endpoints, login and connections of a blocking client, and how it makes a call."""

from __future__ import annotations

import contextlib
import math
import queue
import threading
import time
from collections.abc import Callable, Sequence
from typing import Final

from etcdwire.protobuf import Message, decode, encode
from kvclient.connections import login
from kvclient.connections.connection import Connection
from kvclient.connections.endpoints import ENDPOINT_DEFAULT, list_endpoints
from kvclient.connections.failover import Ask, Attempts, Pause, Preference, check_limit
from kvclient.connections.idle_connections import IdleConnections
from kvclient.connections.login import Password
from kvclient.connections.shared_login import SharedLogin
from kvclient.errors import KvClientError, RequestError, Unavailable
from kvclient.methods.answers import ENDED_BY_ANSWER, Metadata, age_metadata
from kvclient.methods.calls import Calls, R, T, choose_limit_s
from kvclient.tls import ClientTLS, CurrentContext, choose_tls

HEAD_START_S: Final = 0.1
"""Of an endpoint before the next one, in ``prefer_reachable``: a member nearby needs less."""


class Session(Calls):
    """What ``Client`` is made of; of use to tools that open streams of their own."""

    def __init__(
        self,
        endpoints: str | Sequence[str] = ENDPOINT_DEFAULT,
        *,
        tls: ClientTLS | None = None,
        timeout_s: float = 5.0,
        username: str = "",
        password: Password = "",
        token: str = "",
        on_retry: Callable[[Unavailable], object] = lambda _: None,
    ) -> None:
        self._preference = Preference(list_endpoints(endpoints))
        self._tls = choose_tls(tls)
        self._context = CurrentContext(self._tls)
        self._timeout_s = check_limit(timeout_s)
        self._idle = IdleConnections()
        self._username = username
        self._password = password
        self._token = token
        self.on_retry = on_retry
        self._login = SharedLogin(login.metadata_before_login(username, token))

    def close(self) -> None:
        """Close all connections; one that a call of another thread uses, as soon as it is over."""
        idle, self._idle = self._idle, IdleConnections()
        idle.close()

    @property
    def endpoints(self) -> tuple[str, ...]:
        """All endpoints, without duplicates."""
        return self._preference.endpoints

    @property
    def preferred_endpoint(self) -> str:
        """The one that answered last, and is asked first."""
        return self._preference.endpoint

    @property
    def timeout_s(self) -> float:
        """The time limit of each call; may be changed between calls."""
        return self._timeout_s

    @timeout_s.setter
    def timeout_s(self, seconds: float) -> None:
        self._timeout_s = check_limit(seconds)

    def metadata(self, timeout_s: float = math.inf) -> Metadata:
        """Headers that authenticate a call; logs in first if necessary.

        Raises:
            LoginError: the name or the password is wrong.
        """
        return self._authenticate(time.monotonic() + min(self._timeout_s, timeout_s))

    def log_in_again(self) -> None:
        """Get a new token, because the old one has expired.

        Raises:
            LoginError: the name or the password is wrong.
        """
        if self._username:
            self._login.forget(self.metadata())
            self.metadata()

    def needs_login(self, error: KvClientError, metadata: Metadata) -> bool:
        """Whether another call may mend an error; with a password, it logs in again first."""
        if not self._username:
            return login.is_overtaken(error, metadata)
        if not login.is_to_be_renewed(error, metadata):
            return False
        self._login.forget(metadata)
        return True

    def doubt_login(self, error: Unavailable, metadata: Metadata) -> None:
        """Nobody answered to these headers: the next call may try a new login (``login.Doubt``)."""
        if self._username:
            self._login.doubt.note(error, metadata, time.monotonic())

    def dial(self, timeout_s: float | None = None) -> Connection:
        """Open a connection for the caller alone, to the endpoint that answered last.

        It may take its share of the time limit, or ``timeout_s``.

        Raises:
            Unavailable: the endpoint cannot be reached.
        """
        limit_s = self.share_s if timeout_s is None else timeout_s
        return self._dial(self._preference.endpoint, limit_s)

    def dial_any(self, limit_s: float) -> Connection:
        """Open a connection for the caller alone, to the first endpoint that can be reached in time.

        Raises:
            Unavailable: none can.
        """
        until_s = time.monotonic() + limit_s
        untried, failed = self._preference.in_order(), ""
        while True:
            share_s = max((until_s - time.monotonic()) / len(untried), 0.001)
            try:
                connection = self._dial(untried[0], share_s)
            except Unavailable:
                failed = untried.pop(0)
                if not untried:
                    raise
            else:
                if failed:  # only now: the time may have been too short for any of them
                    self._preference.leave(failed)
                return connection

    def prefer_reachable(self) -> None:
        """Prefer the endpoint that first takes a connection, and keep that for the next call.

        For a call that cannot afford a silent endpoint's share of the time limit. A slow one loses nothing:
        it is still waited for while the next ones are tried.
        """
        reached: queue.SimpleQueue[str] = queue.SimpleQueue()
        idle = self._idle  # if the client is closed meanwhile, so are late connections

        def reach(endpoint: str) -> None:
            try:
                idle.give_back(self._dial(endpoint, self.share_s))
            except Exception:  # noqa: BLE001 - the next call meets it again, and raises it
                endpoint = ""
            reached.put(endpoint)

        untried, open_count = list(self.endpoints), 0
        while untried or open_count:
            if untried:
                threading.Thread(target=reach, args=(untried.pop(0),), daemon=True).start()
                open_count += 1
            try:
                endpoint = reached.get(timeout=HEAD_START_S if untried else self.share_s)
            except queue.Empty:
                continue
            if endpoint:
                self._preference.keep(endpoint)
                return
            open_count -= 1

    def next_endpoint(self, after: str = "") -> None:
        """Prefer the next endpoint from now on: after the preferred one, or after this one."""
        self._preference.leave(after or self._preference.endpoint)

    def share_addresses(self, other: Session) -> None:
        """Where a host name has several addresses, leave the same ones as another client does."""
        self._preference.share_orders(other._preference)

    @property
    def share_s(self) -> float:
        """The time limit for one endpoint, which leaves time to retry at the others."""
        return self._timeout_s / len(self.endpoints)

    def call(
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

        With ``endpoint`` only that one is asked. ``timeout_s`` replaces the client's time limit. A range
        may be answered by a member whose state is up to ``max_age_s`` old.

        Raises:
            RequestError: the cluster answered with an error.
            LoginError: the name or the password is wrong.
            Unavailable: no endpoint answered in time.
        """
        deadline_s = time.monotonic() + choose_limit_s(timeout_s, self._timeout_s)
        body, age = encode(request), age_metadata(max_age_s)

        def attempt(metadata: Metadata) -> bytes:
            attempts = Attempts(self._preference, deadline_s, is_write=is_write, only=endpoint)
            return self._unary(attempts, path, body, metadata + age)

        is_renewal = path == ENDED_BY_ANSWER
        answer = self._authenticated(attempt, deadline_s, only=endpoint, is_renewal=is_renewal)
        return decode(response, answer)

    def _authenticated(
        self,
        call: Callable[[Metadata], T],
        deadline_s: float,
        *,
        only: str | None = None,
        is_renewal: bool = False,
    ) -> T:
        """Make a call with the token; once more with a new one if it was refused for the old one."""
        metadata = self._authenticate(deadline_s, is_renewal=is_renewal)
        try:
            return call(metadata)
        except Unavailable as error:
            self.doubt_login(error, metadata)
            raise
        except RequestError as error:
            if not self.needs_login(error, metadata):
                raise
            refuser = error.endpoint
        with self._preference.try_first(refuser, only=only):
            return call(self._authenticate(deadline_s, is_renewal=is_renewal))

    def _authenticate(self, deadline_s: float, *, is_renewal: bool = False) -> Metadata:
        """The header of whoever is logged in, after a login if necessary."""
        metadata = self._login.get(
            lambda: self._log_in(deadline_s), deadline_s, is_renewal=is_renewal
        )
        if self._login.doubt.take(metadata):
            now_s = time.monotonic()
            with contextlib.suppress(Unavailable):
                until_s = now_s + (deadline_s - now_s) * login.DOUBT_SHARE
                return self._login.replace(self._log_in(until_s))
        return metadata

    def _log_in(self, deadline_s: float) -> Metadata:
        """Get a token; none is needed while auth is off."""
        request = login.login_request(self._username, self._password)
        attempts = Attempts(self._preference, deadline_s, is_write=False)
        try:
            answer = self._unary(attempts, login.PATH, request, ())
        except RequestError as error:
            login.check_refusal(error)
            return ()
        return login.token_metadata(answer)

    def _unary(self, attempts: Attempts, path: bytes, body: bytes, metadata: Metadata) -> bytes:
        idle = self._idle  # if the client is closed meanwhile, all connections of this call are
        while True:
            step = attempts.next(time.monotonic())
            if isinstance(step, Pause):
                if attempts.problem is not None:
                    self.on_retry(attempts.problem)
                time.sleep(step.seconds)
                continue
            try:
                answer = self._ask(idle, step, path, body, metadata, is_write=attempts.is_write)
            except Unavailable as error:
                attempts.failed(error)
            else:
                attempts.answered()
                return answer

    def _ask(
        self,
        idle: IdleConnections,
        step: Ask,
        path: bytes,
        body: bytes,
        metadata: Metadata,
        *,
        is_write: bool,
    ) -> bytes:
        """One attempt, over a connection that no other thread has meanwhile."""
        began_s = time.monotonic()
        reused = idle.take(step.endpoint)
        connection = reused or self._dial(step.endpoint, step.share_s)
        try:
            step = step.connected(time.monotonic() - began_s)
            begin_s = step.left_s if is_write and reused is None else step.begin_s
            answer = connection.unary(path, body, begin_s, metadata, whole_s=step.left_s)
        except KvClientError:
            if connection.is_closed:
                idle.close_unused_since(step.endpoint, began_s)
            idle.give_back(connection)
            raise
        except BaseException:  # an interrupt may have come between two halves of a frame
            connection.close()
            raise
        idle.give_back(connection)
        return answer

    def _dial(self, endpoint: str, timeout_s: float) -> Connection:
        order = self._preference.order_at(endpoint)
        return Connection(endpoint, self._context, timeout_s, self._tls.server_name, order)
