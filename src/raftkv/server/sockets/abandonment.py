"""Requests that waited in the kernel until their client closed the connection.

That happens in the backlog of a member that catches up, and at any member that was frozen. The client
has probably given up and written elsewhere, so its old write must not run.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from typing import Final

WAITED_MS: Final = 1000
"""A client that only closes its half is served sooner by a member that is well."""
_TCP_INFO: Final = struct.Struct("B51xI")
"""``state`` and ``last_data_recv``."""
_ESTABLISHED: Final = 1


def is_abandoned(transport: asyncio.BaseTransport) -> bool:
    try:
        raw = transport.get_extra_info("socket")
        info = raw.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    except (AttributeError, OSError):  # not TCP
        return False
    state, waited_ms = _TCP_INFO.unpack(info)
    return bool(state != _ESTABLISHED and waited_ms >= WAITED_MS)
