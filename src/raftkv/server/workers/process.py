"""A worker process: it serves connections that its member has accepted."""

from __future__ import annotations

import asyncio
import gc
import itertools
import logging
import os
import pickle
import socket
import ssl
import time
from collections.abc import Callable
from functools import partial
from typing import Final

from raftkv.server.process.event_loop import new_event_loop
from raftkv.server.process.garbage import start_collecting
from raftkv.server.process.notify import start_logging
from raftkv.server.process.standard_error import DroppedLines
from raftkv.server.protocols.http2_codec import Http2Codec
from raftkv.server.settings.flag_values import ConfigError
from raftkv.server.sockets.accepting import Handshakes
from raftkv.server.sockets.connection import (
    CLIENT_DESCRIPTORS_END,
    AcceptMetrics,
    Codec,
    Connection,
    Connections,
    note_refusal,
    use_all_descriptors,
)
from raftkv.server.sockets.outbox import Outbox
from raftkv.server.trust.contexts import guard_of, server_context
from raftkv.server.trust.file_copies import opening_copies
from raftkv.server.trust.guard import Guard
from raftkv.server.workers import frames as f
from raftkv.server.workers.link import Link
from raftkv.server.workers.relays import Gathering, RelayedCalls, RelayedHttp1
from raftkv.server.workers.settings import WorkerSettings

SILENT_INTERVALS_MAX: Final = 5
"""Seconds without a sign of life of the member, after which its clients should go elsewhere."""
LOAD_INTERVAL_S: Final = 1.0
HANDED_OVER_AT_ONCE: Final = 64
LOOK_S: Final = 0.25
"""So often a worker looks how late it is, as its member does."""
USUAL_LAG_S: Final = 0.02
_LOG: Final = logging.getLogger("raftkv.workers")


def run(link_fd: int, door_fd: int) -> None:
    """Serve until the member hangs up. It has blocked its own signals here."""
    use_all_descriptors()
    gc.disable()
    loop = new_event_loop()
    worker = _Worker(loop, socket.socket(fileno=door_fd))
    loop.run_until_complete(worker.connect(socket.socket(fileno=link_fd)))
    start_collecting()
    loop.run_forever()


class _ForwardingHandler(logging.Handler):
    """Only one process may write and rotate a log file."""

    def __init__(self, link: Link) -> None:
        super().__init__()
        self._link = link

    def emit(self, record: logging.LogRecord) -> None:
        self.format(record)  # it fills in the message and the traceback
        names = (
            "name",
            "levelno",
            "levelname",
            "filename",
            "lineno",
            "created",
            "msecs",
            "exc_text",
        )
        fields = {name: getattr(record, name) for name in names} | {"msg": record.message}
        self._link.send(f.pack_values(f.LOG, 0, 0, fields))


class _Worker:
    def __init__(self, loop: asyncio.AbstractEventLoop, door: socket.socket) -> None:
        self._loop = loop
        self._door = door
        self._outbox = Outbox(loop)
        self._link = Link(loop, self._outbox, self._take, _end)
        self._link.on_congestion = self._hold_clients
        self._held: list[Connection] = []
        self._gathering: Gathering
        self._relays: dict[int, RelayedCalls | RelayedHttp1] = {}
        self._calls: dict[int, RelayedCalls] = {}
        """Those over HTTP/2."""
        self._numbers = itertools.count(1)
        self._groups: list[Connections] = []
        self._listeners: list[Callable[[socket.socket], None]] = []
        self._handshakes: list[Handshakes] = []
        self._settings: WorkerSettings
        self._reported = (0, 0, 0)
        self._has_heard = False
        self._silent_intervals = 0
        self._connecting: set[asyncio.Task[object]] = set()

    async def connect(self, link: socket.socket) -> None:
        """Hear what there is to do."""
        await self._loop.create_unix_connection(lambda: self._link, sock=link)

    # --- the member -------------------------------------------------------------------------

    def _take(self, kind: int, slot: int, connection: int, request: int, body: bytes) -> None:
        self._has_heard = True
        if connection:
            relay = self._relays.get(connection)
            if relay is None:
                pass  # it was closed meanwhile
            elif kind == f.ABORT:
                relay.abort()
            else:
                relay.take(kind, slot, request, body)
        elif kind == f.SHARED:
            receivers, piece = f.load_values(body)
            values = iter(receivers)
            for number, request in zip(values, values, strict=True):
                relay = self._relays.get(number)
                if relay is not None:
                    relay.take(f.DATA, 0, request, piece)
        elif kind == f.ANSWERS:
            values = iter(f.load_values(body))
            for number, stream, message in zip(values, values, values, strict=True):
                if (calls := self._calls.get(number)) is not None:
                    calls.answer(stream, message)
        elif kind == f.SETTINGS:
            self._settings = pickle.loads(body)  # noqa: S301 - our own member's
            start_logging(self._settings.log_level)
            if self._settings.forwards_log:
                logging.root.handlers = [_ForwardingHandler(self._link)]
            self._gathering = Gathering(self._link, self._settings)
            self._begin()
        elif kind == f.RELOAD:
            self._settings = pickle.loads(body)  # noqa: S301 - our own member's
            self._reload()
        elif kind == f.DRAIN:
            for group in self._groups:
                group.drain()

    def _begin(self) -> None:
        """Serve as soon as the certificate files can be used."""
        try:
            context, guard = self._load()
        except (ConfigError, OSError) as error:
            _LOG.warning("waiting for certificate files: %s", error)
            self._loop.call_later(LOAD_INTERVAL_S, self._begin)
            return
        plain, secure = self._make_group(guard), self._make_group(guard)
        self._groups = [plain, secure]
        for url, is_tls, is_plain_too in self._settings.listeners:
            if is_tls and context is not None:
                shaking = Handshakes(
                    self._loop,
                    url,
                    lambda: Connection(secure),
                    context,
                    (lambda: Connection(plain)) if is_plain_too else None,
                )
                self._handshakes.append(shaking)
                self._listeners.append(shaking.take)
            else:
                self._listeners.append(partial(self._connect_plain, plain))
        self._loop.add_reader(self._door, self._welcome)
        self._link.send(f.pack(f.READY, 0, 0, 0, 0))
        self._look_after()
        self._report_strain(time.monotonic(), 0)

    def _load(self) -> tuple[ssl.SSLContext | None, Guard]:
        with opening_copies(self._settings.tls, self._settings.tls_contents) as tls:
            context = server_context(tls, plane="client") if tls.cert_file else None
            return context, guard_of(tls, "client")

    def _reload(self) -> None:
        """The member uses certificate files that changed."""
        try:
            context, guard = self._load()
        except (ConfigError, OSError) as error:
            _LOG.warning("cannot load the new certificate files yet: %s", error)
            self._loop.call_later(LOAD_INTERVAL_S, self._reload)
            return
        for shaking in self._handshakes:
            if context is not None:
                shaking.context = context
        for group in self._groups:
            group.use_guard(guard)

    def _look_after(self) -> None:
        """Once a second: report what was carried, and see whether the member is alive.

        A worker answers pings by itself: clients would wait for ever for a member that hangs. Seconds
        are counted, so that it does not matter if both were suspended.
        """
        self._loop.call_later(f.ALIVE_INTERVAL_S, self._look_after)
        self._report_traffic()
        self._silent_intervals = 0 if self._has_heard else self._silent_intervals + 1
        self._has_heard = False
        if self._silent_intervals == SILENT_INTERVALS_MAX:
            _LOG.warning("the member hangs: its clients are disconnected")
        if self._silent_intervals >= SILENT_INTERVALS_MAX:  # a handshake may end later
            for group in self._groups:
                for connection in list(group.open):
                    connection.abort()

    def _report_traffic(self) -> None:
        received = sum(group.traffic.received_bytes for group in self._groups)
        sent = sum(group.traffic.sent_bytes for group in self._groups)
        before, self._reported = self._reported, (received, sent, DroppedLines.count)
        if self._reported != before:
            changes = (now - then for now, then in zip(self._reported, before, strict=True))
            self._link.send(f.pack_values(f.TRAFFIC, 0, 0, *changes))

    def _report_strain(self, due_s: float, reported: int) -> None:
        """For the member's samples: it notices nothing of what keeps clients waiting here."""
        now_s, refused = time.monotonic(), AcceptMetrics.delayed
        self._loop.call_later(LOOK_S, self._report_strain, now_s + LOOK_S, refused)
        if now_s - due_s > USUAL_LAG_S or refused > reported:
            self._link.send(f.pack_values(f.STRAIN, 0, 0, now_s - due_s, refused - reported))

    def _hold_clients(self, is_congested: bool) -> None:  # noqa: FBT001 - see ``Link``
        """The member is slow to read: so are we."""
        if is_congested:
            self._held = [connection for group in self._groups for connection in group.open]
            for connection in self._held:
                connection.hold()
        else:
            held, self._held = self._held, []
            for connection in held:
                connection.resume(_nothing)

    # --- clients ----------------------------------------------------------------------------

    def _make_group(self, guard: Guard) -> Connections:
        settings = self._settings
        group = Connections(self._loop, self._make_codec, guard, settings.policy, self._outbox)
        group.takes_common_names = settings.tls.client_cert_auth
        return group

    def _make_codec(self, connection: Connection, is_http2: bool) -> Codec:  # noqa: FBT001
        number = next(self._numbers)
        names = (connection.common_name, connection.remote)
        opened = f.pack_values(f.OPENED, number, 0, connection.is_tls, is_http2, *names)
        self._link.send(opened)
        if is_http2:
            calls = RelayedCalls(
                connection, self._link, number, self._settings, self._gathering, self._forget
            )
            self._relays[number] = self._calls[number] = calls
            return Http2Codec(connection, calls)
        requests = RelayedHttp1(connection, self._link, number, self._settings, self._forget)
        self._relays[number] = requests
        return requests

    def _forget(self, number: int) -> None:
        """A connection is gone."""
        self._calls.pop(number, None)
        if self._relays.pop(number, None) is not None:
            self._gathering.write()  # the member still knows who has sent them
            self._link.send(f.pack(f.CLOSED, 0, number, 0, 0))

    def _welcome(self) -> None:
        """Take connections that the member has accepted."""
        for _ in range(HANDED_OVER_AT_ONCE):
            try:
                listener, descriptors, _, _ = socket.recv_fds(self._door, 1, 1)
            except BlockingIOError:
                return
            if not listener:
                self._loop.remove_reader(self._door)
                return
            self._has_heard = True  # a member that goes on may accept before it sends a frame
            if not descriptors:  # none was free, so the kernel has closed the connection
                AcceptMetrics.delayed += 1
            for descriptor in descriptors:
                if descriptor >= CLIENT_DESCRIPTORS_END:  # the rest is for certificate files
                    note_refusal("a client")
                    os.close(descriptor)
                    continue
                accepted = socket.socket(fileno=descriptor)
                accepted.setblocking(False)
                self._listeners[listener[0]](accepted)

    def _connect_plain(self, group: Connections, accepted: socket.socket) -> None:
        connecting = self._loop.connect_accepted_socket(lambda: Connection(group), accepted)
        task = self._loop.create_task(connecting)
        self._connecting.add(task)
        task.add_done_callback(self._connecting.discard)


def _nothing() -> None:
    """Only read on."""


def _end() -> None:
    """The member is gone: what it has not answered cannot be answered."""
    os._exit(0)
