"""What Linux knows about the delivery of a connection's bytes."""

from __future__ import annotations

import socket
import struct
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from kvclient.connections.endpoints import SILENT_MS

if TYPE_CHECKING:
    import asyncio

_UNKNOWN: Final = (ImportError, AttributeError, OSError, ValueError)
"""Not Linux, not TCP, or closed already."""
_TCP_INFO: Final = struct.Struct("2xBB40xI4xII")
"""``retransmits``, ``probes``, ``last_data_sent``, ``last_data_recv`` and ``last_ack_recv``."""


def count_undelivered(transport: asyncio.WriteTransport | None) -> int:
    """Return the bytes that the other machine has yet to acknowledge, as far as known."""
    size_bytes = 0
    if transport is not None:
        with suppress(*_UNKNOWN):
            import fcntl  # noqa: PLC0415 - not on every system
            import termios  # noqa: PLC0415

            size_bytes = transport.get_write_buffer_size()
            descriptor = transport.get_extra_info("socket").fileno()
            queued = fcntl.ioctl(descriptor, termios.TIOCOUTQ, bytes(4))
            size_bytes += int.from_bytes(queued, sys.byteorder)
    return size_bytes


class SilenceCheck:
    """Tells a lost machine from a program that does not read, whose machine still answers probes.

    ``TCP_USER_TIMEOUT`` would end both.
    """

    __slots__ = ("_unanswered_ms",)

    def __init__(self) -> None:
        self._unanswered_ms = 0.0

    def is_lost(self, transport: asyncio.BaseTransport, every_s: float) -> bool:
        """Whether TCP has asked in vain for ``SILENT_MS``. Call this at the given interval."""
        try:
            raw = transport.get_extra_info("socket")
            info = raw.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        except _UNKNOWN:
            return False
        retransmits, probes, sent_ms, data_ms, ack_ms = _TCP_INFO.unpack(info)
        heard_ms = min(data_ms, ack_ms)
        tries: int = probes + (retransmits if sent_ms < heard_ms else 0)
        silent_ms: float = min(self._unanswered_ms, heard_ms)
        self._unanswered_ms = silent_ms + every_s * 1000 if tries else 0.0
        return tries > 1 and silent_ms >= SILENT_MS  # a single probe may get lost
