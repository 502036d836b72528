"""HTTP/2 on a connection: frames in and out."""

from __future__ import annotations

from typing import Protocol

from etcdwire.http import frames, http2
from raftkv.server.protocols.bdp_pings import BdpPings
from raftkv.server.sockets.connection import Connection


class RequestHandler(http2.Handler, Protocol):
    """Serves one connection: ``http2_calls.Http2Calls``, or in a worker ``workers.relays.RelayedCalls``."""

    messages_count: int
    """Messages of calls that take several."""
    handled_count: int
    """Messages of streams that this turn has taken."""

    def begin(self, session: http2.ServerSession) -> None:
        """Answer into this session from now on."""

    def end_read(self) -> None:
        """All requests of one read have been delivered."""

    def close(self) -> None:
        """The connection is gone."""

    def drain(self) -> None:
        """Finish what is under way, take nothing new."""


class Http2Codec:
    """Implements ``connection.Codec``."""

    def __init__(self, connection: Connection, handler: RequestHandler) -> None:
        self._connection = connection
        self._handler = handler
        self._session = http2.ServerSession(handler, connection.policy.streams_max)
        self._pings = BdpPings(connection.loop, connection.touch)
        self._session.hold_ping = self._pings.hold
        handler.begin(self._session)
        self._failed = False

    def receive(self, data: bytes) -> None:
        """Take bytes."""
        if self._connection.is_abandoned:  # no client of HTTP/2 closes only its half
            self._connection.abort()
            return
        self._handler.handled_count = 0
        try:
            self._session.receive(data)
        except frames.ConnectionProtocolError as error:
            self._failed = True
            self._session.goaway(error.error_code, error.reason)
        self._handler.end_read()
        if self._session.output or self._session.draining:  # the session answers control frames
            self._connection.touch()

    def take_output(self) -> list[bytes]:
        """Bytes to be written now."""
        output = self._session.take_output()
        self._pings.add_ack(output)
        return output

    def close(self) -> None:
        """The connection is gone."""
        self._pings.reset()
        self._handler.close()

    def drain(self) -> None:
        """See ``RequestHandler``."""
        self._handler.drain()

    def end_input(self) -> bool:
        """See ``Codec``: a connection of HTTP/2 ends as a whole."""
        return False

    @property
    def should_close(self) -> bool:
        """After a protocol error, or drained and idle."""
        return self._failed or (self._session.draining and not self._session.streams)

    @property
    def is_mid_request(self) -> bool:
        """Whether a frame or a request has begun and its end has not come."""
        return self._session.is_mid_request

    @property
    def requests_count(self) -> int:
        """Calls, and messages of those that take several."""
        return self._session.opened_count + self._handler.messages_count

    def ask(self) -> bool:
        """See ``Codec``."""
        self._session.ping()
        return True
