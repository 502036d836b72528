"""A member's worker processes: started, given connections, and replaced when they end."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import pickle
import signal
import socket
import subprocess
from collections.abc import Mapping, Sequence
from typing import Final

from etcdwire.data_classes import frozen
from raftkv.api.dispatch import Client, Dispatcher, Metadata
from raftkv.api.measures.counters import Metrics
from raftkv.api.services import UNARY_BY_PATH
from raftkv.server.process.python import list_module_command
from raftkv.server.process.standard_error import DroppedLines
from raftkv.server.process.throttle import Throttle
from raftkv.server.settings.config import Config
from raftkv.server.settings.log_settings import LogSettings
from raftkv.server.sockets.connection import AcceptMetrics, Plane
from raftkv.server.sockets.listeners import Bound
from raftkv.server.sockets.outbox import Outbox
from raftkv.server.workers import frames as f
from raftkv.server.workers.carried import CarriedCalls, CarriedRequests
from raftkv.server.workers.gathered import METHODS, GatheredCalls
from raftkv.server.workers.link import Link
from raftkv.server.workers.settings import WorkerSettings

MEMBER_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
"""A terminal or a service manager sends them to the whole group."""
WAITING_MAX: Final = 1024
"""Accepted connections for which there is no worker yet; beyond it the oldest are closed."""
STOP_TIMEOUT_S: Final = 2.0
RETRY_S: Final = 0.01
"""After which a worker may have taken what it was handed."""
RESTART_PAUSE_S: Final = 1.0
"""Before a worker takes the place of one that ended."""
_LOG: Final = logging.getLogger("raftkv.workers")


@frozen
class Planes:
    """What serves plain HTTP, without and with TLS."""

    plain: Plane
    secure: Plane


def make_settings(
    config: Config, listeners: Sequence[Bound], tls_contents: Mapping[str, bytes]
) -> WorkerSettings:
    """What workers have to know of a member."""
    return WorkerSettings(
        listeners=tuple(
            (str(bound.url), bound.url.is_tls, bound.plain_url is not None) for bound in listeners
        ),
        tls=config.client_tls,
        policy=config.client_policy,
        max_request_bytes=config.max_request_bytes,
        max_txn_ops=config.max_txn_ops,
        unary_methods=frozenset(UNARY_BY_PATH),
        log_level=config.log_level,
        tls_contents=tls_contents,
        forwards_log=config.log != LogSettings(),
    )


class Workers:
    """All of them."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        dispatcher: Dispatcher,
        metrics: Metrics,
        outbox: Outbox,
        planes: Planes,
        settings: WorkerSettings,
    ) -> None:
        self.loop = loop
        self.dispatcher, self.metrics = dispatcher, metrics
        self.outbox = outbox
        self.planes = planes
        self.settings = settings
        self._all: list[_Worker] = []
        self._waiting: list[tuple[int, socket.socket]] = []
        self._warnings = Throttle()
        self.is_stopping = False

    def start(self, count: int) -> None:
        """Start so many."""
        for _ in range(count):
            self._start_one()
        self._show_life()

    def _show_life(self) -> None:
        if not self.is_stopping:
            self.loop.call_later(f.ALIVE_INTERVAL_S / 2, self._show_life)
            for worker in self._all:
                worker.link.send(f.pack(f.ALIVE, 0, 0, 0, 0))

    def _start_one(self) -> None:
        if not self.is_stopping:
            worker = _Worker(self)
            self._all.append(worker)
            worker.start()

    def hand_over(self, listener: int, accepted: socket.socket) -> None:
        """Give a new connection to the worker that has the fewest."""
        ready = [worker for worker in self._all if worker.is_ready]
        for worker in sorted(ready, key=lambda worker: worker.load):
            if worker.welcome(listener, accepted):
                return
        self._waiting.append((listener, accepted))
        if len(self._waiting) > WAITING_MAX:
            self._waiting.pop(0)[1].close()
            if self._warnings.admit(self.loop.time()):
                _LOG.warning(
                    "%d connections wait for a worker process: closing the oldest", WAITING_MAX
                )
        if ready and len(self._waiting) == 1:
            self.loop.call_later(RETRY_S, self.hand_over_waiting)

    def hand_over_waiting(self) -> None:
        """A worker has room again, or is new."""
        waiting, self._waiting = self._waiting, []
        for listener, accepted in waiting:
            self.hand_over(listener, accepted)

    def note_lost(self, worker: _Worker, reason: str) -> None:
        """A worker ended; its clients connect again."""
        self._all.remove(worker)
        if not self.is_stopping:
            self.metrics.workers_lost += 1
            _LOG.warning("a worker process ended (%s): starting another one", reason)
            self.loop.call_later(RESTART_PAUSE_S, self._start_one)

    def reload(self, tls_contents: Mapping[str, bytes]) -> None:
        """Certificate files changed."""
        self.settings = dataclasses.replace(self.settings, tls_contents=tls_contents)
        for worker in self._all:
            worker.send_settings(f.RELOAD)

    def drain(self) -> None:
        """Finish what is under way, take nothing new."""
        for worker in self._all:
            worker.drain()

    @property
    def are_busy(self) -> bool:
        """Whether clients are connected."""
        return any(worker.connections for worker in self._all)

    def stop(self) -> None:
        """They end with the links."""
        self.is_stopping = True
        for worker in self._all:
            worker.link.close()
            worker.end_calls()  # while the store is open: a call that ends may read it

    def wait(self) -> None:
        """Until they have ended: then nothing uses this member's files any more."""
        for worker in self._all:
            worker.wait()


class _Worker:
    def __init__(self, pool: Workers) -> None:
        self._pool = pool
        self._process: subprocess.Popen[bytes] | None = None
        self._door, self._its_door = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.link = Link(pool.loop, pool.outbox, self._take, self._lost)
        self.connections: dict[int, CarriedCalls | CarriedRequests] = {}
        self._gathered = GatheredCalls(pool.dispatcher, self.link, self._find_client)
        self.link.gather = self._gathered.flush
        self.is_ready = False
        self._welcomed_count = 0

    @property
    def load(self) -> tuple[int, int]:
        """To compare workers by."""
        return len(self.connections), self._welcomed_count

    def start(self) -> None:
        """Start the process and tell it what to do."""
        self._starting = self._pool.loop.create_task(self._start())

    def send_settings(self, kind: int) -> None:
        settings = pickle.dumps(self._pool.settings)
        self.link.send(f.pack(kind, 0, 0, 0, len(settings)) + settings)

    async def _start(self) -> None:
        loop = self._pool.loop
        ours, its = socket.socketpair()
        self._door.setblocking(False)
        self._its_door.setblocking(False)
        await loop.create_unix_connection(lambda: self.link, sock=ours)
        self.send_settings(f.SETTINGS)
        try:  # in a thread: see ``disks.snapshots.writers``
            self._process = await loop.run_in_executor(None, _start_process, its, self._its_door)
        except OSError as error:
            _LOG.warning("cannot start a worker process: %s", error)
        else:
            self._pool.metrics.processes.add_worker(self._process.pid)

    def welcome(self, listener: int, accepted: socket.socket) -> bool:
        """Hand a connection over; False when too many are on their way."""
        try:
            socket.send_fds(self._door, [bytes([listener])], [accepted.fileno()])
        except OSError:
            return False
        accepted.close()
        self._welcomed_count += 1
        return True

    def _take(self, kind: int, slot: int, connection: int, request: int, body: bytes) -> None:
        carried = self.connections.get(connection)
        if carried is not None:
            if kind == f.CLOSED:
                del self.connections[connection]
                self.link.forget(connection)
                carried.close()
            else:
                try:
                    carried.take(kind, slot, request, body)
                except Exception:  # noqa: BLE001 - our bug: this client goes, the others stay
                    _LOG.exception("a frame of a client failed")
                    self.link.send(f.pack(f.ABORT, 0, connection, 0, 0))
        elif kind in METHODS:
            self._gathered.take(kind, body)
        elif kind == f.OPENED:
            self._open(connection, *f.load_values(body))
        elif kind == f.TRAFFIC:
            received, sent, dropped_lines = f.load_values(body)
            DroppedLines.count += dropped_lines
            metrics = self._pool.metrics
            metrics.received_bytes += received
            metrics.sent_bytes += sent
        elif kind == f.STRAIN:
            self._note_strain(*f.load_values(body))
        elif kind == f.LOG:
            logging.root.handle(logging.makeLogRecord(*f.load_values(body)))
        elif kind == f.READY:
            self.is_ready = True
            self._pool.hand_over_waiting()

    def _note_strain(self, lag_s: float, refused: int) -> None:
        metrics = self._pool.metrics
        metrics.worker_lag_s = max(metrics.worker_lag_s, lag_s)
        AcceptMetrics.delayed += refused

    def _find_client(self, connection: int, slot: int) -> tuple[Client, Metadata]:
        carried = self.connections[connection]  # a worker sends its calls before its end
        assert isinstance(carried, CarriedCalls)
        return carried.find_client(slot)

    def _open(self, number: int, is_tls: bool, is_http2: bool, *names: str) -> None:  # noqa: FBT001
        pool, link = self._pool, self.link
        plane = pool.planes.secure if is_tls else pool.planes.plain
        name, remote = names
        self.connections[number] = (
            CarriedCalls(link, number, pool.loop, pool.dispatcher, plane, (name, remote))
            if is_http2
            else CarriedRequests(link, number, plane, (name, remote))
        )

    def drain(self) -> None:
        """Finish what is under way."""
        for carried in list(self.connections.values()):
            carried.drain()
        self.link.send(f.pack(f.DRAIN, 0, 0, 0, 0))

    def _lost(self) -> None:
        self.is_ready = False
        self._door.close()
        self.end_calls()
        if not self._pool.is_stopping:
            self._reaping = self._pool.loop.create_task(self._reap())

    def end_calls(self) -> None:
        """End those of all connections that it carries."""
        connections, self.connections = self.connections, {}
        for carried in connections.values():
            carried.close()

    async def _reap(self) -> None:
        await self._starting
        reason = "it could not be started"
        if self._process is not None:
            code = await self._pool.loop.run_in_executor(None, self._process.wait)
            self._pool.metrics.processes.remove_worker(self._process.pid)
            reason = f"signal {-code}" if code < 0 else f"exit code {code}"
        self._pool.note_lost(self, reason)

    def wait(self) -> None:
        """Until the process has ended, which the end of the link tells it to do."""
        if self._process is not None:
            try:
                self._process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                self._process.kill()
                self._process.wait()


def _start_process(link: socket.socket, door: socket.socket) -> subprocess.Popen[bytes]:
    descriptors = (link.fileno(), door.fileno())
    command = list_module_command("raftkv.server.workers", *map(str, descriptors))
    # The worker inherits the mask, so none of them ends it, even while it imports.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, MEMBER_SIGNALS)
    try:
        with link, door:
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, pass_fds=descriptors)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
