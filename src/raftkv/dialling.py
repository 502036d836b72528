"""Outgoing connections of members and proxies.

The event loop gets only addresses. It would look names up in four threads, which one slow name fills.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, TypeVar

from kvclient.connections.delivery import SilenceCheck
from kvclient.connections.endpoints import limit_silence, probe_when_silent
from raftkv.host_names import look_up_host

PROBE_EVERY_S: Final = 3
CHECK_EVERY_S: Final = 2
T = TypeVar("T")


async def dial(
    connect: Callable[..., Awaitable[T]],
    host: str,
    port: int,
    context: ssl.SSLContext | None = None,
    server_name: str = "",
) -> T:
    """Try a host's addresses in turn. ``connect`` takes the arguments of ``asyncio.open_connection``.

    Raises:
        OSError: with the errors of all addresses in its text.
    """
    lookup = look_up_host(host, port)
    places = lookup.result() if lookup.done() else await asyncio.wrap_future(lookup)
    name = (server_name or host) if context else None
    problems = []
    for family, where in places:
        has_interface = family == socket.AF_INET6 and where[3]
        address = f"{where[0]}%{where[3]}" if has_interface else where[0]
        try:
            return await connect(address, port, ssl=context, server_hostname=name)
        except OSError as error:
            if len(places) == 1 or isinstance(error, ssl.SSLError):
                raise
            problems.append(str(error))
    raise OSError(", ".join(dict.fromkeys(problems)))


def end_when_silent(transport: asyncio.BaseTransport, limit_ms: int = 0) -> None:
    """See ``limit_silence``."""
    with suppress(AttributeError, OSError):  # closed already
        limit_silence(transport.get_extra_info("socket"), PROBE_EVERY_S, limit_ms)


def end_when_lost(transport: asyncio.Transport) -> None:
    """Like ``end_when_silent``, where the other end may stop reading for any time."""
    with suppress(AttributeError, OSError):  # closed already
        probe_when_silent(transport.get_extra_info("socket"), PROBE_EVERY_S)
    _check_silence(transport, SilenceCheck())


def _check_silence(transport: asyncio.Transport, check: SilenceCheck) -> None:
    with suppress(AttributeError):  # a closed transport may have no socket
        if transport.get_extra_info("socket").fileno() < 0:
            return
        if check.is_lost(transport, CHECK_EVERY_S):
            transport.abort()
        else:
            asyncio.get_running_loop().call_later(CHECK_EVERY_S, _check_silence, transport, check)
