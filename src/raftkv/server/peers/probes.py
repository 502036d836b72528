"""Round trips to peers, for etcd's metric. Heartbeats measure them only on the leader."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
import time
from collections.abc import Callable
from typing import Final
from urllib.parse import urlsplit

from raftkv.dialling import dial
from raftkv.server.trust.contexts import PEER_SERVER_NAME

FIRST_PROBE_S: Final = 2.0
PROBE_EVERY_S: Final = 30.0
"""As often as etcd probes its peers."""
PROBE_TIMEOUT_S: Final = 5.0
_REQUEST: Final = b"GET /version HTTP/1.1\r\nHost: peer\r\nConnection: close\r\n\r\n"


async def keep_probing(
    url: str, get_context: Callable[[], ssl.SSLContext | None], observe: Callable[[float], None]
) -> None:
    """Report the seconds of each round trip, until cancelled. The link reports failures."""
    await asyncio.sleep(FIRST_PROBE_S)
    while True:
        with contextlib.suppress(OSError, asyncio.TimeoutError):
            observe(await asyncio.wait_for(_probe(url, get_context()), PROBE_TIMEOUT_S))
        await asyncio.sleep(PROBE_EVERY_S)


async def _probe(url: str, context: ssl.SSLContext | None) -> float:
    """Time one request, without the handshakes."""
    reader, writer = await open_peer_port(url, context)
    try:
        began_s = time.monotonic()
        writer.write(_REQUEST)
        if not await reader.read(1024):
            raise ConnectionResetError(f"{url} closed the connection")
        return time.monotonic() - began_s
    finally:
        writer.close()


async def open_peer_port(
    url: str, context: ssl.SSLContext | None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect as a member does."""
    parts = urlsplit(url)
    return await dial(
        asyncio.open_connection,
        parts.hostname or "",
        parts.port or 0,
        context if parts.scheme == "https" else None,
        PEER_SERVER_NAME,
    )
