"""A second connection to a peer, for the small messages that reads and leases wait for.

It is open only while entries clog the first one. Raft takes messages in any order, and every release
accepts several connections from one member.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, cast

from etcdwire.own_services.samples import UNACKNOWLEDGED_MS
from raftkv.dialling import end_when_silent
from raftkv.raft.messages import (
    Heartbeat,
    HeartbeatReply,
    LeaderTime,
    LeaseAsk,
    LeaseReply,
    ReadIndex,
    ReadIndexReply,
)
from raftkv.server.peers.introductions import HELLO_BYTES_MAX, read_json

URGENT: Final = frozenset(
    {Heartbeat, HeartbeatReply, ReadIndex, ReadIndexReply, LeaseAsk, LeaseReply, LeaderTime}
)
"""The leader's time must arrive ahead of its answer to a read: v2 TTLs rely on that."""
UNSENT_BYTES_MAX: Final = 64 << 10
"""Beyond it, this connection is no faster than the other."""


class SideLink(asyncio.Protocol):
    """One attempt. If it fails, messages keep to the first connection."""

    def __init__(
        self, dial: Callable[[asyncio.Protocol], Awaitable[object]], opening: bytes
    ) -> None:
        self._opening = opening
        self._answer = b""
        self._transport: asyncio.Transport | None = None
        self._is_accepted = False
        self._task = asyncio.ensure_future(self._connect(dial))

    async def _connect(self, dial: Callable[[asyncio.Protocol], Awaitable[object]]) -> None:
        with suppress(OSError, ValueError, asyncio.TimeoutError):
            await dial(self)

    @property
    def has_ended(self) -> bool:
        return self._task.done() and self._transport is None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop has its own classes
        end_when_silent(transport, UNACKNOWLEDGED_MS)
        self._transport.write(self._opening)

    def data_received(self, data: bytes) -> None:
        if not self._is_accepted and len(self._answer) <= HELLO_BYTES_MAX:
            self._answer += data
            line, newline, _ = self._answer.partition(b"\n")
            self._is_accepted = bool(newline and read_json(line).get("ok"))

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's name
        self._transport = None

    def write(self, frame: bytes) -> bool:
        """Return whether the frame was taken."""
        transport = self._transport
        if transport is None or not self._is_accepted or transport.is_closing():
            return False
        if transport.get_write_buffer_size() > UNSENT_BYTES_MAX:
            return False
        transport.write(frame)
        return True

    def close(self) -> None:
        self._task.cancel()
        if self._transport is not None:
            self._transport.close()
