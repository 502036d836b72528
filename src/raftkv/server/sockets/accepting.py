"""Accepting connections; with TLS, what says nothing costs a descriptor, not a TLS state.

A TLS state is some 50 KiB before the first byte has come. A client that opens ten thousand connections and
says nothing would have the member's memory for it (GHSA-6vch-q96h-7gc3 describes the like in etcd).
So a connection waits as a bare socket until its first byte can be read; only then it gets a state
and a handshake, which have a time limit of their own.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import re
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from raftkv.server.process.throttle import Throttle
from raftkv.server.sockets.connection import (
    CLIENT_DESCRIPTORS_END,
    CONNECTIONS_MAX,
    AcceptMetrics,
    address_of,
    note_refusal,
)
from raftkv.server.trust.contexts import HANDSHAKE_FAILURES

TLS_TIMEOUT_S: Final = 10.0
"""A connection that says nothing is gone after this; so is one that does not end its handshake."""
SILENT_MAX: Final = CONNECTIONS_MAX // 2
"""Beyond it the one that has been silent the longest makes room: descriptors are for those who talk."""
ACCEPTS_PER_TURN: Final = 64
"""The loop has other things to do than to welcome a flood."""
NO_DESCRIPTORS_PAUSE_S: Final = 0.5
TLS_HANDSHAKE: Final = b"\x16"
"""With this byte, the type of its first record, TLS begins (RFC 8446, 5.1); no HTTP does."""
_LACKING: Final = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
_OPENSSL_DETAILS: Final = re.compile(r"^\[SSL.*?\] | \(_ssl\.c:\d+\)$")
_LOG: Final = logging.getLogger("raftkv.connections")


class Acceptor:
    """Accepts on one listening socket."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        listening: socket.socket,
        take: Callable[[socket.socket], None],
        make_room: Callable[[], bool] = lambda: False,
        descriptors_end: int = CLIENT_DESCRIPTORS_END,
    ) -> None:
        """``make_room`` closes a connection that does not matter; whether there was one."""
        self._loop = loop
        self._listening = listening
        self._take = take
        self._make_room = make_room
        self._descriptors_end = descriptors_end
        self._pause: asyncio.TimerHandle | None = None
        self._warnings = Throttle()
        loop.add_reader(listening, self._accept)

    def close(self) -> None:
        """Accept no more."""
        self._loop.remove_reader(self._listening)
        if self._pause is not None:
            self._pause.cancel()

    def _accept(self) -> None:
        for _ in range(ACCEPTS_PER_TURN):
            try:
                _demand_descriptor(self._listening, self._descriptors_end)
                accepted, _ = self._listening.accept()
            except (BlockingIOError, InterruptedError, ConnectionAbortedError):
                return
            except OSError as error:
                if error.errno not in _LACKING:
                    raise
                self._wait_for_room(error)
                return
            AcceptMetrics.accepted += 1
            accepted.setblocking(False)
            self._take(accepted)

    def _wait_for_room(self, error: OSError) -> None:
        """No descriptor is left: the backlog keeps callers until there is one."""
        AcceptMetrics.delayed += 1
        if self._warnings.admit(self._loop.time()):
            _LOG.warning("cannot accept on %s: %s", self._listening.getsockname(), error.strerror)
        if self._make_room():
            return
        self._loop.remove_reader(self._listening)
        self._pause = self._loop.call_later(
            NO_DESCRIPTORS_PAUSE_S, self._loop.add_reader, self._listening, self._accept
        )


def _demand_descriptor(listening: socket.socket, descriptors_end: int) -> None:
    """Fail as ``accept`` does if the next free descriptor is one that this process keeps."""
    descriptor = os.dup(listening.fileno())
    os.close(descriptor)
    if descriptor >= descriptors_end:
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))


def serve_or_refuse(
    listening: socket.socket, descriptors_end: int, factory: Callable[[], asyncio.Protocol]
) -> asyncio.Protocol:
    """The protocol for a connection that the event loop has accepted, without an ``Acceptor``."""
    try:
        _demand_descriptor(listening, descriptors_end)
    except OSError:
        return _Refused()
    return factory()


class _Refused(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        note_refusal(address_of(transport))
        transport.close()


class Handshakes:
    """Makes connections of accepted sockets, with a context that may be replaced at any time."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        name: object,
        factory: Callable[[], asyncio.Protocol],
        context: ssl.SSLContext | None,
        plain_factory: Callable[[], asyncio.Protocol] | None = None,
    ) -> None:
        """``plain_factory`` serves those whose first byte begins no TLS; without it all have to."""
        self.context = context
        """For the handshakes from now on; None on an address without TLS."""
        self._loop = loop
        self._name = name
        """Of the address, for the log."""
        self._factory = factory
        self._plain_factory = plain_factory
        self._silent: dict[socket.socket, float] = {}
        """When each one has to have said something; the oldest first."""
        self._handshakes: set[asyncio.Task[None]] = set()
        self._sweeper: asyncio.TimerHandle | None = None
        self._warnings = Throttle()
        self._unreported_count = 0

    def close(self) -> None:
        """Close those that sent nothing; handshakes continue."""
        if self._sweeper is not None:
            self._sweeper.cancel()
        for quiet in list(self._silent):
            self._forget(quiet)
            quiet.close()

    def take(self, accepted: socket.socket) -> None:
        """Wait for the first byte of a new connection."""
        if len(self._silent) >= SILENT_MAX:
            self.drop_oldest()
        self._silent[accepted] = self._loop.time() + TLS_TIMEOUT_S
        self._loop.add_reader(accepted, self._begin, accepted)
        if self._sweeper is None:
            self._sweeper = self._loop.call_later(TLS_TIMEOUT_S, self._sweep)

    def drop_oldest(self) -> bool:
        """Close the connection that has been silent the longest; whether there was one."""
        if not self._silent:
            return False
        oldest = next(iter(self._silent))
        self._forget(oldest)
        oldest.close()
        return True

    def _forget(self, quiet: socket.socket) -> None:
        del self._silent[quiet]
        self._loop.remove_reader(quiet)

    def _sweep(self) -> None:
        self._sweeper = None
        now, gone = self._loop.time(), 0
        while self._silent and next(iter(self._silent.values())) <= now:
            self.drop_oldest()
            gone += 1
        if gone:
            _LOG.info(
                "closed %d connections to %s that said nothing for %.0f s",
                gone,
                self._name,
                TLS_TIMEOUT_S,
            )
        if self._silent:
            wait_s = next(iter(self._silent.values())) - now
            self._sweeper = self._loop.call_later(wait_s, self._sweep)

    def _begin(self, speaking: socket.socket) -> None:
        """The first byte is there, or the caller is gone."""
        self._forget(speaking)
        task = self._loop.create_task(self._shake_hands(speaking))
        self._handshakes.add(task)
        task.add_done_callback(self._handshakes.discard)

    async def _shake_hands(self, speaking: socket.socket) -> None:
        with suppress(OSError):  # the caller is gone
            if self.context is None:
                await self._loop.connect_accepted_socket(self._factory, speaking)
            elif self._plain_factory and not _begins_tls(speaking):
                await self._loop.connect_accepted_socket(self._plain_factory, speaking)
            else:
                await self._begin_tls(speaking)

    async def _begin_tls(self, speaking: socket.socket) -> None:
        """A caller that just hangs up, such as a port check, is not worth a line."""
        caller = _describe_caller(speaking)
        failures: list[str] = []
        HANDSHAKE_FAILURES.set(failures)
        try:
            await self._loop.connect_accepted_socket(
                self._factory, speaking, ssl=self.context, ssl_handshake_timeout=TLS_TIMEOUT_S
            )
        except (ssl.SSLError, ConnectionAbortedError) as error:  # the latter is the time limit
            failures.append(str(error))
        finally:
            if failures:
                self._report(caller, failures[0])

    def _report(self, caller: str, reason: str) -> None:
        if not self._warnings.admit(self._loop.time()):
            self._unreported_count += 1
            return
        count, self._unreported_count = self._unreported_count, 0
        more = f" ({count} more since the last report)" if count else ""
        _LOG.warning(
            "TLS handshake from %s to %s failed: %s%s",
            caller,
            self._name,
            _OPENSSL_DETAILS.sub("", reason),
            more,
        )


def _describe_caller(speaking: socket.socket) -> str:
    with suppress(OSError):
        if speaking.family != socket.AF_UNIX:
            host, port, *_ = speaking.getpeername()
            return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    return "an unknown address"


def _begins_tls(speaking: socket.socket) -> bool:
    try:
        return speaking.recv(1, socket.MSG_PEEK) == TLS_HANDSHAKE
    except OSError:
        return True  # the caller is gone, and the handshake cleans up
