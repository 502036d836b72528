"""One gRPC connection of the asyncio client: many calls at a time over one HTTP/2 connection."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import ssl
from collections.abc import AsyncIterator
from typing import Any, cast

from etcdwire.http import grpc
from etcdwire.http.frames import ConnectionProtocolError
from etcdwire.http.http2_client import STREAM_ID_MAX, ClientSession, ClientStream
from kvclient.connections.connection import (
    PING_AFTER_S,
    PING_TIMEOUT_S,
    READ_FIRST_S,
    lost_connection,
)
from kvclient.connections.delivery import count_undelivered
from kvclient.connections.endpoints import Address, limit_idle_silence, look_up, parse_endpoint
from kvclient.connections.places import Place, PlaceOrder
from kvclient.connections.time_limits import within
from kvclient.connections.waiting_line import WaitingLine
from kvclient.coordination import forks
from kvclient.errors import KvClientError, Unavailable
from kvclient.methods.answers import (
    ENDED_BY_ANSWER,
    NO_MORE_CALLS,
    Metadata,
    broken_protocol,
    check_is_grpc,
    check_status,
    describe_refusal,
    request_headers,
)
from kvclient.tls import describe_tls_problem, is_permanent_tls_problem

MESSAGE_BYTES_MAX = 1 << 31
CLOSE_S = 1.0
LATE_S = 0.02
"""A timer that fires so much later was held up by the program."""


class Stream:
    """A call in flight."""

    def __init__(self, stream_id: int, state: ClientStream) -> None:
        self.stream_id = stream_id
        self.state = state
        self.reader = grpc.MessageReader(MESSAGE_BYTES_MAX)
        self.is_held = False
        """Whether it goes on until somebody ends it, as a watch does."""
        self.is_patient = False
        """Whether it waits on while the server is silent: after a write nobody else is asked."""
        self.is_ended_by_answer = False
        """See ``ENDED_BY_ANSWER``."""
        self._change: asyncio.Future[bool] | None = None

    def wake(self, is_in_time: bool = True) -> None:  # noqa: FBT001, FBT002 - a timer calls it, too
        """Let whoever waits look again."""
        if self._change is not None and not self._change.done():
            self._change.set_result(is_in_time)

    async def wait(self, timeout_s: float | None) -> bool:
        """Until something comes or the connection breaks; whether that was in time."""
        loop = asyncio.get_running_loop()
        self._change = loop.create_future()
        if timeout_s is None:
            return await self._change
        timer = loop.call_later(timeout_s, self.wake, False)
        try:
            return await self._change
        finally:
            timer.cancel()


async def _find_places(address: Address) -> list[Place]:
    """Where a host is.

    ``loop.getaddrinfo`` would wait for a thread of the loop's, also where nobody has to be asked.
    """
    lookup = look_up(address)
    return lookup.result() if lookup.done() else await asyncio.wrap_future(lookup)


def _refused(error: OSError | asyncio.TimeoutError, endpoint: str) -> Unavailable:
    known = error if isinstance(error, OSError) else TimeoutError()
    return Unavailable(f"cannot connect: {describe_refusal(known)}", endpoint)


class AsyncConnection(asyncio.Protocol):
    """Calls to one endpoint; ``dial`` makes it.

    It has no task: ``asyncio.run`` cancels all tasks at its end, and what they then do last (release a
    lock, say) needs the connection.
    """

    def __init__(self, endpoint: str, order: PlaceOrder | None = None) -> None:
        self.endpoint = endpoint
        self._order = order or PlaceOrder()
        self._place: Place | None = None
        address = parse_endpoint(endpoint)
        self._scheme = address.scheme
        self._authority = address.authority
        self._session = ClientSession()
        self._streams: dict[int, Stream] = {}
        self._held_count = 0
        self._line = WaitingLine()
        self._problem: Unavailable | None = None
        self._silence: Unavailable | None = None
        """Set when a call waited in vain and nothing else came either: the server may be gone."""
        self._is_left = False
        """Whether it ends with the calls that it has."""
        self._was_answered = False
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._is_greeted = asyncio.Event()
        """Whether the server has spoken, or never will."""
        self._has_ended = asyncio.Event()
        self._heard_at_s = self._loop.time()
        self._answered_at_s = 0.0
        self._next_look: asyncio.TimerHandle | None = None

    @classmethod
    async def dial(
        cls,
        endpoint: str,
        context: ssl.SSLContext | None,
        timeout_s: float,
        server_name: str = "",
        order: PlaceOrder | None = None,
    ) -> AsyncConnection:
        """Connect to one of the host's addresses; see ``endpoints.at_any_place``.

        Raises:
            Unavailable: the endpoint cannot be reached, or the TLS handshake failed.
        """
        address = parse_endpoint(endpoint)
        tls: dict[str, Any] = {}
        if address.is_tls:
            tls = {"ssl": context, "server_hostname": server_name or address.host}
        loop = asyncio.get_running_loop()
        until_s = loop.time() + timeout_s
        try:
            places = await within(timeout_s, _find_places(address))
        except (OSError, asyncio.TimeoutError) as error:
            raise _refused(error, endpoint) from None
        order = order or PlaceOrder()
        places = order.arrange(places)
        for left_count in range(len(places), 0, -1):
            connection = cls(endpoint, order)
            share_s = max((until_s - loop.time()) / left_count, 0)
            try:
                await connection._begin(places[-left_count], share_s, tls)
            except Unavailable as error:
                if error.is_permanent or left_count == 1:
                    raise
            else:
                return connection
        raise _refused(OSError(f"{address.host} has no address"), endpoint)

    async def _begin(self, place: Place, timeout_s: float, tls: dict[str, Any]) -> None:
        """Connect to one address, and hear the server.

        Raises:
            Unavailable: not in time.
        """
        until_s = self._loop.time() + timeout_s
        try:
            await within(timeout_s, self._connect(place, tls))
            # See ``Connection._await_greeting``.
            left_s = max(until_s - self._loop.time(), 0.001)
            await within(left_s, self._is_greeted.wait())
        except ssl.SSLError as error:
            raise Unavailable(
                describe_tls_problem(error),
                self.endpoint,
                is_permanent=is_permanent_tls_problem(error),
            ) from None
        except (OSError, asyncio.TimeoutError) as error:
            self.end()
            raise _refused(error, self.endpoint) from None
        except asyncio.CancelledError:
            self.end()
            raise
        problem = self._problem
        if problem is not None:
            raise Unavailable(problem.message, self.endpoint, is_permanent=problem.is_permanent)
        self._place = place
        self._order.reach(place)

    async def _connect(self, place: Place, tls: dict[str, Any]) -> None:
        family, where = place
        raw = socket.socket(family, socket.SOCK_STREAM)
        try:
            raw.setblocking(False)
            if family != socket.AF_UNIX:
                raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await self._loop.sock_connect(raw, where)  # all of it: IPv6 may need the interface
        except BaseException:
            raw.close()
            raise
        if family == socket.AF_UNIX:
            await self._loop.create_unix_connection(lambda: self, sock=raw, **tls)
        else:
            limit_idle_silence(raw)  # pings look after calls, which the server may hold back
            await self._loop.create_connection(lambda: self, sock=raw, **tls)

    @property
    def is_usable(self) -> bool:
        """Whether new calls may be made.

        What is held takes half of the places at most: the other calls need some that come free.
        """
        return (
            self._problem is None
            and self._silence is None
            and not self._session.is_going_away
            and not self._order.is_left(self._place)
            and (not self._held_count or self._held_count * 2 < self._session.streams_max)
        )

    @property
    def has_streams(self) -> bool:
        """Whether calls are in flight."""
        return bool(self._streams)

    async def close(self) -> None:
        """Close; calls in flight fail with ``Unavailable``."""
        self.end()
        with contextlib.suppress(asyncio.TimeoutError):
            await within(CLOSE_S, self._has_ended.wait())
            return
        self._abort()

    def leave(self) -> None:
        """Close it as soon as it has no calls."""
        self._is_left = True
        self._end_if_left()

    def _end_if_left(self) -> None:
        if self._is_left and not self._streams and self._line.is_passable(1):
            self.end()

    def end(self) -> None:
        """Close it without waiting for that."""
        self._break(Unavailable("closed", self.endpoint, is_ambiguous=True))

    def _close_transport(self) -> None:
        """Close it unless the server has begun to: asyncio cannot abort TLS that was closed twice."""
        if self._transport is not None and not self._transport.is_closing():
            self._transport.close()

    def _abort(self) -> None:
        """Drop what nobody takes any more; it would keep the socket open for minutes."""
        if self._transport is not None:
            self._transport.abort()

    def disown(self) -> None:
        """Close only this process's copy of the socket, without a word to the server.

        The transport cannot do it: it would end TLS, on what may be a parent's connection, and call a
        loop that may be closed. So its descriptor now names another file.
        """
        text = "the connection belongs to another event loop"
        self._problem = self._problem or Unavailable(text, self.endpoint, is_ambiguous=True)
        raw = None if self._transport is None else self._transport.get_extra_info("socket")
        descriptor = -1 if raw is None else raw.fileno()
        if descriptor >= 0:  # else it is closed
            null = os.open(os.devnull, os.O_RDWR)
            os.dup2(null, descriptor)
            os.close(null)

    # --- calls ------------------------------------------------------------------------------

    async def unary(
        self,
        path: bytes,
        body: bytes,
        timeout_s: float,
        metadata: Metadata = (),
        *,
        whole_s: float = 0.0,
        is_write: bool = False,
    ) -> bytes:
        """One call: the answer's message, which has to begin in time; ``whole_s`` is for all of it.

        On a new connection, or while other calls are answered, a write may take all of the time: nobody
        else is asked.

        Raises:
            RequestError: the server answered with an error.
            Unavailable: no answer in time, or the connection broke.
        """
        began_s = self._loop.time()
        if not self._line.is_passable(self._free_count):
            await self._wait_for_place(timeout_s)
        stream = self.open(path, body, metadata, end=True)
        stream.is_patient = is_write
        sent_s = self._loop.time()
        try:
            until_s = began_s + max(timeout_s, whole_s)
            try:
                return await self._first_message(stream, began_s + timeout_s, until_s)
            except asyncio.TimeoutError:
                if not is_write or 0 < self._answered_at_s < sent_s:
                    raise
                return await self._first_message(stream, until_s, until_s)
        except asyncio.TimeoutError:
            if self._answered_at_s < sent_s:  # no other call either
                self._order.leave(self._place)
            if self._heard_at_s < sent_s:
                # Later calls reconnect. This one may have been carried out.
                self._silence = Unavailable("connection lost", self.endpoint, is_ambiguous=True)
                self._wake_all()
            raise Unavailable(
                f"no answer within {self._loop.time() - began_s:.1f} s",
                self.endpoint,
                is_ambiguous=True,
            ) from None
        finally:
            self.forget(stream)

    @property
    def _free_count(self) -> int:
        """How many more calls may begin; without a bound when they are to go elsewhere."""
        if self._problem or self._silence or self._session.is_going_away:
            return STREAM_ID_MAX
        return self._session.streams_max - len(self._streams)

    async def _wait_for_place(self, timeout_s: float) -> None:
        """Until the server takes one more call, or none at all over this connection.

        Raises:
            Unavailable: not in time; nothing was sent.
        """
        try:
            has_place = await self._line.wait(timeout_s)
        except asyncio.CancelledError:
            self._line.admit(self._free_count)
            raise
        if not has_place:
            text = f"the server took no further call within {timeout_s:.1f} s"
            raise Unavailable(text, self.endpoint)

    async def _first_message(self, stream: Stream, begin_s: float, until_s: float) -> bytes:
        state = stream.state
        is_over = False
        while not state.is_ended and self._problem_of(stream) is None:
            end_s = until_s if state.data else begin_s
            has_news = await stream.wait(end_s - self._loop.time())
            now_s = self._loop.time()
            if state.data:
                self._session.finish(stream.stream_id)
                self._flush()
            if has_news and (now_s < end_s or state.is_ended):
                continue
            if is_over or (not has_news and now_s < end_s + LATE_S):
                raise asyncio.TimeoutError
            # While the program did something else, the answer may have come: it is read first.
            is_over = True
            begin_s = until_s = now_s + READ_FIRST_S
        found = b""
        has_found = False
        try:
            async for body in self.messages(stream):
                if not has_found:
                    found, has_found = body, True
        except KvClientError:
            if not has_found or not stream.is_ended_by_answer:
                raise
        if not has_found:
            raise Unavailable("empty answer", self.endpoint, is_ambiguous=True)
        self._answered_at_s = self._loop.time()
        return found

    def open(self, path: bytes, body: bytes, metadata: Metadata, *, end: bool) -> Stream:
        """Begin a call.

        Raises:
            Unavailable: the connection broke; nothing was sent.
        """
        problem = self._problem or self._silence
        if problem is not None:
            raise Unavailable(problem.message, self.endpoint)
        if self._session.is_going_away:
            raise Unavailable(NO_MORE_CALLS, self.endpoint, is_untouched=True)
        headers = request_headers(self._scheme, self._authority, path, metadata)
        is_ended_by_answer = end and path == ENDED_BY_ANSWER
        ends_now = end and not is_ended_by_answer
        stream_id = self._session.request(headers, grpc.frame(body), end=ends_now)
        stream = Stream(stream_id, self._session.streams[stream_id])
        stream.is_ended_by_answer = is_ended_by_answer
        self._streams[stream_id] = stream
        if not end:
            stream.is_held = stream.state.is_paced = True
            self._held_count += 1
        self._flush()
        return stream

    async def messages(
        self,
        stream: Stream,
        *,
        first_timeout_s: float | None = None,
        timeout_s: float | None = None,
    ) -> AsyncIterator[bytes]:
        """Messages as they come, until the call ends, within a time limit each; the first one may
        have another.

        Raises:
            RequestError, Unavailable: see ``unary``.
        """
        state = stream.state
        wait_s = timeout_s if first_timeout_s is None else first_timeout_s
        while True:
            if state.data:
                check_is_grpc(state, self.endpoint)
                data = bytes(state.data)
                state.data.clear()
                if state.is_paced:
                    self._session.acknowledge_read(stream.stream_id)
                    self._flush()
                for message in stream.reader.feed(data):
                    wait_s = timeout_s
                    yield message
                continue
            if state.is_ended:
                with self._order.leave_if_unavailable(self._place):
                    check_status(state, self.endpoint)
                return
            if self._loop is not asyncio.get_running_loop():
                self.disown()
            problem = self._problem_of(stream)
            if problem is not None:
                raise problem
            if not await stream.wait(wait_s):  # other calls on this connection may be well
                text = f"no answer within {wait_s:.1f} s"
                raise Unavailable(text, self.endpoint, is_ambiguous=True)

    def forget(self, stream: Stream) -> None:
        """Cancel a call, or release one that has ended."""
        if self._streams.pop(stream.stream_id, None) is not None and stream.is_held:
            self._held_count -= 1
        if stream.state.is_ended:
            self._session.finish(stream.stream_id)
            self._session.streams.pop(stream.stream_id, None)
        elif self._problem is None:
            self._session.cancel(stream.stream_id)
            self._flush()
        if self._silence is not None and not self._streams:
            self.end()
            self._abort()
        self._line.admit(self._free_count)
        self._end_if_left()

    # --- the wire ---------------------------------------------------------------------------

    def _flush(self) -> None:
        output = self._session.take_output()
        if output and self._transport is not None and not self._transport.is_closing():
            self._transport.write(output)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Called by the event loop, as the methods below."""
        self._transport = cast("asyncio.Transport", transport)  # uvloop's is of no such class
        self._heard_at_s = self._loop.time()
        self._next_look = self._loop.call_later(PING_AFTER_S, self._look_for_silence)
        forks.own(self)
        if self._problem is not None:  # nobody waits for it any more
            self._close_transport()
        self._flush()

    def data_received(self, data: bytes) -> None:
        """Hand answers on."""
        self._was_answered = True
        self._heard_at_s = self._loop.time()
        try:
            self._session.receive(data)
        except ConnectionProtocolError as error:
            has_spoken = self._session.has_settings
            self._break(broken_protocol(error.reason, self.endpoint, has_spoken=has_spoken))
            return
        self._flush()
        if self._session.has_settings:
            self._is_greeted.set()
        self._line.admit(self._free_count)
        for stream in self._streams.values():
            if stream.state.data or stream.state.is_ended:
                stream.wake()

    def connection_lost(self, error: Exception | None) -> None:
        """Tell all calls."""
        self._transport = None  # with TLS it must not be closed again
        self._has_ended.set()
        if error is not None:
            self._break(lost_connection(error, self.endpoint, was_answered=self._was_answered))
            return
        text = "the server hung up without an answer: check http:// or https://, the client certificate, and that the port serves gRPC"
        if self._was_answered:
            text = "connection closed by server"
        self._break(Unavailable(text, self.endpoint, is_ambiguous=True))

    def _look_for_silence(self) -> None:
        """Ping a silent server while calls without a time limit are in flight."""
        left_s = self._heard_at_s + PING_AFTER_S - self._loop.time()
        if left_s > 0 or not self._streams:
            wait_s = left_s if left_s > 0 else PING_AFTER_S
            self._next_look = self._loop.call_later(wait_s, self._look_for_silence)
            return
        self._expect_answer()
        self._session.ping()
        self._flush()

    def _expect_answer(self) -> None:
        self._next_look = self._loop.call_later(
            PING_TIMEOUT_S,
            self._look_for_answer,
            self._heard_at_s,
            count_undelivered(self._transport),
        )

    def _look_for_answer(self, heard_at_s: float, undelivered_bytes: int) -> None:
        if self._heard_at_s != heard_at_s:
            self._look_for_silence()
            return
        if count_undelivered(self._transport) < undelivered_bytes:
            self._expect_answer()  # the ping waits behind a slow request
            return
        text = f"no answer within {PING_AFTER_S + PING_TIMEOUT_S:.0f} s, not to a ping either"
        self._break(Unavailable(text, self.endpoint, is_ambiguous=True))
        self._abort()

    def _problem_of(self, stream: Stream) -> Unavailable | None:
        """Why a call has nothing to wait for any more."""
        return self._problem or (None if stream.is_patient else self._silence)

    def _break(self, problem: Unavailable) -> None:
        if self._problem is None:
            self._problem = problem
            self._is_greeted.set()
            self._close_transport()
            if self._next_look is not None:
                self._next_look.cancel()
        self._wake_all()

    def _wake_all(self) -> None:
        self._line.admit(self._free_count)
        for stream in self._streams.values():
            stream.wake()
