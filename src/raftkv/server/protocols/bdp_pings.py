"""Delays the acknowledgement of grpc-go's bandwidth probes while they cannot change anything.

grpc-go sends a WINDOW_UPDATE and a PING whenever data arrives and no such ping is outstanding. With few
concurrent calls, that costs both sides a wake-up and a TLS record per call. The client only enlarges its
window if two thirds of it, at least 42 KiB, arrive before the acknowledgement (``bdp_estimator.go``).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from etcdwire.http import frames

PAYLOAD: Final = bytes((2, 4, 16, 16, 9, 14, 7, 7))
"""Keepalive pings have another one, and are acknowledged at once."""
DELAY_S: Final = 0.1
SENT_BYTES_MAX: Final = 32 << 10
_ACK: Final = frames.build(frames.PING, frames.ACK, 0, PAYLOAD)


class BdpPings:
    """Holds at most one ping of a connection."""

    __slots__ = ("_is_overdue", "_loop", "_sent_bytes", "_timer", "_touch")

    def __init__(self, loop: asyncio.AbstractEventLoop, touch: Callable[[], None]) -> None:
        self._loop, self._touch = loop, touch
        self._timer: asyncio.TimerHandle | None = None
        self._is_overdue = False
        self._sent_bytes = 0
        """Since the last acknowledgement."""

    def hold(self, payload: bytes) -> bool:
        """Return False if the caller must acknowledge this ping now."""
        if payload != PAYLOAD or self._timer is not None:
            return False
        if self._sent_bytes >= SENT_BYTES_MAX:
            self._sent_bytes = 0
            return False
        self._timer = self._loop.call_later(DELAY_S, self._expire)
        return True

    def add_ack(self, output: list[bytes]) -> None:
        """Count the frames that are about to be written, and append the acknowledgement if it is due."""
        if self._sent_bytes < SENT_BYTES_MAX:
            self._sent_bytes += sum(map(len, output))
        if self._timer is not None and (self._is_overdue or self._sent_bytes >= SENT_BYTES_MAX):
            output.append(_ACK)
            self.reset()

    def reset(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._is_overdue, self._sent_bytes = None, False, 0

    def _expire(self) -> None:
        self._is_overdue = True
        self._touch()
