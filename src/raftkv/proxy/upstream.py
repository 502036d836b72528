"""HTTP/1.1 towards the members: kept connections, answers passed on as they come."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol, cast
from urllib.parse import urlsplit

from etcdwire.data_classes import frozen
from etcdwire.http.http1 import (
    HEAD_BYTES_MAX,
    UNTIL_CLOSE,
    BodyReader,
    MessageRefusedError,
    ResponseHead,
    find_head_end,
    read_response_head,
)
from raftkv.dialling import dial, end_when_silent

IDLE_PER_ENDPOINT: Final = 32
"""Connections kept for the next request; more are closed."""
BEHIND_LOOK_S: Final = 0.02
Header = tuple[bytes, bytes]


class Sink(Protocol):
    """Who receives an answer."""

    def begin(self, status: int, headers: list[Header], *, has_length: bool) -> None:
        """Status and headers."""

    def body(self, piece: bytes) -> None:
        """A piece of the body."""

    def is_behind(self) -> bool:
        """Whether the next piece has to wait."""

    def end(self) -> None:
        """The answer is complete."""

    def fail(self, *, was_sent: bool, has_begun: bool) -> None:
        """There will be no (more) answer. ``was_sent``: the member may have acted on it."""


@frozen
class Timeouts:
    """Seconds; 0 means none."""

    dial_s: float
    write_s: float
    read_s: float


def _describe(error: Exception) -> str:
    """Why a member could not be reached, with the remedy where it is a wrong setting."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return (
            f"its certificate is not trusted ({error.verify_message}): check the proxy's CA file"
        )
    if isinstance(error, asyncio.TimeoutError):
        return "no connection in time"
    return str(error)


class Upstream:
    """Connections to all members."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        context: ssl.SSLContext | None,
        timeouts: Timeouts,
    ) -> None:
        self.loop = loop
        self.timeouts = timeouts
        self._context = context
        self._idle: dict[str, list[_Connection]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self.problem = ""
        """Why the last connection could not be made."""

    def use_context(self, context: ssl.SSLContext | None) -> None:
        """Dial with this from now on; connections that stand stay."""
        self._context = context

    def request(
        self, endpoint: str, method: bytes, head: bytes, body: bytes, sink: Sink
    ) -> Callable[[], None]:
        """Send one request (``head`` ends with an empty line); what is returned gives it up."""
        idle = self._idle.get(endpoint, [])
        while idle:
            connection = idle.pop()
            if connection.is_usable:
                connection.send(method, head, body, sink)
                return connection.abort
        connection = _Connection(self, endpoint)
        task = self.loop.create_task(self._dial(connection, method, head, body, sink))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return connection.abort

    async def _dial(
        self, connection: _Connection, method: bytes, head: bytes, body: bytes, sink: Sink
    ) -> None:
        url = urlsplit(connection.endpoint)
        is_tls = url.scheme == "https"
        try:
            await asyncio.wait_for(
                dial(
                    partial(self.loop.create_connection, lambda: connection),
                    url.hostname or "",
                    url.port or (443 if is_tls else 80),
                    self._context if is_tls else None,
                ),
                self.timeouts.dial_s or None,
            )
        except (OSError, asyncio.TimeoutError) as error:
            self.problem = f"{connection.endpoint}: {_describe(error)}"
            sink.fail(was_sent=False, has_begun=False)
            return
        if connection.is_aborted:
            connection.abort()
            sink.fail(was_sent=False, has_begun=False)
            return
        connection.send(method, head, body, sink)

    def keep(self, connection: _Connection) -> None:
        """Keep a connection whose answer is complete."""
        idle = self._idle.setdefault(connection.endpoint, [])
        if len(idle) < IDLE_PER_ENDPOINT:
            idle.append(connection)
        else:
            connection.abort()

    def close(self) -> None:
        """Let all idle connections go."""
        for idle in self._idle.values():
            for connection in idle:
                connection.abort()
        self._idle.clear()


class _Connection(asyncio.Protocol):
    """One connection to one member, one request at a time."""

    def __init__(self, upstream: Upstream, endpoint: str) -> None:
        self.endpoint = endpoint
        self.is_aborted = False
        self._upstream = upstream
        self._transport: asyncio.Transport | None = None
        self._sink: Sink | None = None
        self._rest = b""
        """What came and is not read yet."""
        self._is_to_head = False
        self._is_paused = False
        self._head: ResponseHead | None = None
        """Of the answer that has begun."""
        self._body = BodyReader(0)
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_usable(self) -> bool:
        """Whether another request may be sent."""
        return self._transport is not None and not self._transport.is_closing()

    def send(self, method: bytes, head: bytes, body: bytes, sink: Sink) -> None:
        """Send one request."""
        assert self._transport is not None
        self._sink = sink
        self._rest = b""
        self._is_to_head = method == b"HEAD"
        self._head = None
        self._transport.write(head + body)
        write_s = self._upstream.timeouts.write_s
        if write_s and self._transport.get_write_buffer_size():
            self._upstream.loop.call_later(write_s, self._break_if_unsent)
        self._watch()

    def abort(self) -> None:
        """Give up; the answer is not needed."""
        self.is_aborted = True
        self._sink = None
        if self._transport is not None:
            self._transport.abort()

    def _watch(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        timeout_s = self._upstream.timeouts.read_s
        if timeout_s and self._sink is not None and not self._is_paused:
            self._timer = self._upstream.loop.call_later(timeout_s, self._break)

    def _break_if_unsent(self) -> None:
        if self._transport is not None and self._transport.get_write_buffer_size():
            self._transport.abort()

    def _break(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def _finish(self, *, keep: bool) -> None:
        sink, self._sink = self._sink, None
        self._watch()
        if keep and self.is_usable:
            self._upstream.keep(self)
        elif self._transport is not None:
            self._transport.close()
        if sink is not None:
            sink.end()

    # --- asyncio ----------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the transport."""
        self._transport = cast(asyncio.Transport, transport)  # uvloop has its own classes
        end_when_silent(transport)

    def data_received(self, data: bytes) -> None:
        """A piece of the answer; unexpected bytes end the connection."""
        if self._sink is None:
            self._break()
            return
        self._watch()
        try:
            self._read(self._rest + data)
        except MessageRefusedError:
            self._break()
        if not self._is_paused:
            self._pause_while_behind()

    def _pause_while_behind(self) -> None:
        if self._transport is None or self._transport.is_closing():
            return
        was_paused = self._is_paused
        self._is_paused = self._sink is not None and self._sink.is_behind()
        if self._is_paused:
            if not was_paused:
                self._transport.pause_reading()
            self._upstream.loop.call_later(BEHIND_LOOK_S, self._pause_while_behind)
        elif was_paused:
            self._transport.resume_reading()
        if self._is_paused != was_paused:
            self._watch()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's name
        """An answer under way is lost, unless its end is the end of the connection."""
        self._transport = None
        sink, self._sink = self._sink, None
        self._watch()
        if sink is None:
            return
        if self._head is not None and self._head.body_bytes == UNTIL_CLOSE:
            sink.end()
        else:
            sink.fail(was_sent=True, has_begun=self._head is not None)

    # --- the answer -------------------------------------------------------------------------

    def _read(self, data: bytes) -> None:
        at = 0
        while self._sink is not None and at < len(data):
            stop = self._begin(data, at) if self._head is None else self._read_body(data, at)
            if stop == at:
                break
            at = stop
        self._rest = data[at:]

    def _begin(self, data: bytes, at: int) -> int:
        """Read a head, and pass on what it says; where to go on."""
        end = find_head_end(data, at)
        if end < 0:
            if len(data) - at > HEAD_BYTES_MAX:
                raise MessageRefusedError(502, "headers too large")
            return at
        head = read_response_head(data, at, end, is_to_head=self._is_to_head)
        if head.status >= 200 and self._sink is not None:
            self._head = head
            self._body = BodyReader(head.body_bytes)
            has_length = any(name.lower() == b"content-length" for name, _ in head.fields)
            self._sink.begin(
                head.status, list(head.fields), has_length=has_length or self._is_to_head
            )
            if not head.body_bytes:
                self._finish(keep=head.keeps_alive and end == len(data))
        return end

    def _read_body(self, data: bytes, at: int) -> int:
        piece, stop, is_whole = self._body.read(data, at)
        if piece and self._sink is not None:
            self._sink.body(piece)
        if is_whole and self._head is not None:
            self._finish(keep=self._head.keeps_alive and stop == len(data))
        return stop
