"""A client's end of a connection, without sockets; time passes when it is told to."""

from __future__ import annotations

import asyncio
import heapq
import itertools
from collections.abc import Callable
from functools import partial
from typing import Any, cast

from etcdwire.http.http2_client import ClientSession
from raftkv.server.protocols.http1 import Http1Codec
from raftkv.server.protocols.http2_calls import Http2Calls
from raftkv.server.protocols.http2_codec import Http2Codec
from raftkv.server.settings.client_policy import ClientPolicy
from raftkv.server.sockets.connection import Codec, Connection, Connections
from raftkv.server.trust.guard import Guard
from tests.kit.one_member import OneMember


class Timer:
    """What ``call_later`` returns."""

    is_cancelled = False

    def cancel(self) -> None:
        self.is_cancelled = True


class Loop:
    """An event loop whose time passes when it is told to."""

    def __init__(self) -> None:
        self._now_s = 1000.0
        self._order = itertools.count()
        self._timers: list[tuple[float, int, Timer, Callable[[], None]]] = []

    def time(self) -> float:
        return self._now_s

    def call_at(self, at_s: float, callback: Callable[..., None], *given: Any) -> Timer:
        timer = Timer()
        heapq.heappush(self._timers, (at_s, next(self._order), timer, partial(callback, *given)))
        return timer

    def call_later(self, delay_s: float, callback: Callable[..., None], *given: Any) -> Timer:
        return self.call_at(self._now_s + delay_s, callback, *given)

    def call_soon(self, callback: Callable[..., None], *given: Any) -> Timer:
        return self.call_at(self._now_s, callback, *given)

    def run(self, seconds: float) -> None:
        until_s = self._now_s + seconds
        while self._timers and self._timers[0][0] <= until_s:
            at_s, _, timer, callback = heapq.heappop(self._timers)
            self._now_s = max(self._now_s, at_s)
            if not timer.is_cancelled:
                callback()
        self._now_s = until_s


class ClientEnd(asyncio.Transport):
    """A client's end of the wire; it answers pings for as long as it lives."""

    def __init__(self, policy: ClientPolicy, *, speaks_http2: bool) -> None:
        super().__init__()
        self.loop = Loop()
        self.is_alive = True
        self.is_read = True
        self.is_closed = False
        self.answers_bytes = 0
        self.session = ClientSession() if speaks_http2 else None
        self.host = host = OneMember()
        loop = cast(asyncio.AbstractEventLoop, self.loop)
        plane = host.api.http.handle

        def make(connection: Connection, is_http2: bool) -> Codec:
            if is_http2:
                calls = Http2Calls(connection, host.api.dispatcher, plane, grpc=True)
                return Http2Codec(connection, calls)
            return Http1Codec(
                connection,
                host.limits.max_request_bytes,
                lambda _, reply: reply.respond(200, (), b""),
            )

        self.connection = Connection(Connections(loop, make, Guard(), policy))
        self.connection.connection_made(self)
        if self.session is not None:
            self.connection.data_received(self.session.take_output())

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return default

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def get_write_buffer_size(self) -> int:
        return 0

    def write(self, data: bytes) -> None:  # type: ignore[override]
        self.answers_bytes += len(data)
        if self.session is not None and self.is_alive:
            self.session.receive(data)
            answer = self.session.take_output()
            if answer:
                self.loop.call_soon(lambda: self.connection.data_received(answer))

    def pause_reading(self) -> None:
        self.is_read = False

    def resume_reading(self) -> None:
        self.is_read = True

    def abort(self) -> None:
        self.is_closed = True
        self.connection.connection_lost(None)
