"""Starting and stopping the daemon: everything is checked before anything is touched."""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import signal
import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from raftkv.api.pages.origins import Origins
from raftkv.api.versions import API_VERSION, PROGRAM_VERSION
from raftkv.backend.address_space import describe_shortage
from raftkv.backend.errors import StorageError as BackendError
from raftkv.log.errors import StorageError as LogError
from raftkv.replica.codecs.commands import LOGGED_DEPTH_MAX
from raftkv.server.audit.log import AuditLog
from raftkv.server.disks.directory import data_dir
from raftkv.server.disks.directory.data_dir import Opened
from raftkv.server.disks.directory.needs_repair import recording_reason
from raftkv.server.disks.directory.owners import naming_owner
from raftkv.server.disks.pressure.space import make_room
from raftkv.server.disks.snapshots.leftovers import remove_leftovers
from raftkv.server.member import LocalMember, build_member
from raftkv.server.peers.accepted import PeerConnection, PeerConnections
from raftkv.server.peers.url_file import PeerUrlsFile
from raftkv.server.process.event_loop import new_event_loop
from raftkv.server.process.garbage import start_collecting
from raftkv.server.process.notify import StartProgress, notify_systemd, start_logging
from raftkv.server.process.standard_error import print_last_line
from raftkv.server.protocols.http1 import Http1Codec
from raftkv.server.protocols.http2_calls import Http2Calls
from raftkv.server.protocols.http2_codec import Http2Codec
from raftkv.server.settings import flag_table, flags
from raftkv.server.settings.config import Config, check, check_first_start, list_doubts
from raftkv.server.settings.flag_values import ConfigError
from raftkv.server.sockets.connection import (
    Codec,
    Connection,
    Connections,
    Plane,
    use_all_descriptors,
)
from raftkv.server.sockets.listeners import Bound, Listener, bind_all
from raftkv.server.startup.force_new_cluster import check_forced_first_start, force
from raftkv.server.startup.history_check import check_not_called, check_not_seen, check_restart
from raftkv.server.startup.join import ask_members
from raftkv.server.startup.readiness import log_ready
from raftkv.server.trust.contexts import Contexts, load_contexts
from raftkv.server.trust.guard import Guard
from raftkv.server.trust.reloading import Reloader
from raftkv.server.workers.pool import Planes, Workers, make_settings
from raftkv.values import Member

STOP_TIMEOUT_S: Final = 5.0
SWITCH_INTERVAL_S: Final = 0.001
"""The disk threads need the interpreter for microseconds; the default would make them wait 5 ms."""
_NO_GUARD: Final = Guard()
"""The peer plane has its own, before it knows whether a caller is a peer."""
_LOG: Final = logging.getLogger("raftkv")


def run(arguments: Sequence[str], heed_hang_up: Callable[[], object] = int) -> int:
    """Run ``raftkvd``; the exit code. ``heed_hang_up`` is called once no audit log needs SIGHUP."""
    use_all_descriptors()
    if arguments and arguments[0] in ("gateway", "grpc-proxy"):
        heed_hang_up()
    if arguments and arguments[0] == "gateway":
        from raftkv.server.proxies.tcp import run_gateway  # noqa: PLC0415 - members need none of them

        return run_gateway(arguments[1:])
    if arguments and arguments[0] == "grpc-proxy":
        from raftkv.server.proxies.grpc import run_grpc_proxy  # noqa: PLC0415

        return run_grpc_proxy(arguments[1:])
    question = flags.find_question(arguments)
    if question == "version":
        if os.path.basename(sys.argv[0]) == "etcd":  # noqa: PTH119 - scripts read etcd's first line
            print(f"etcd Version: {API_VERSION}")
        print(f"raftkvd Version: {PROGRAM_VERSION} (etcd API level {API_VERSION})")
        print(f"Python: {sys.version.split()[0]}")
        return 0
    if question == "help":
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # a pager may close early
        print(flag_table.format_help())
        return 0
    try:
        raw = flags.read(arguments, os.environ)
        config = check(raw)
        if config.audit is None:
            heed_hang_up()
        start_logging(config.log_level, config.log)
        for doubt in list_doubts(raw, config):
            _LOG.warning("%s", doubt)
        if config.proxy.mode != "off":
            from raftkv.server.proxies.v2 import run_proxy  # noqa: PLC0415

            return run_proxy(config)
        if config.follow.endpoints:
            from kvclient import tls  # noqa: PLC0415 - other members need no client

            tls.SETTINGS.update(
                ca="--follow-trusted-ca-file", cert="--follow-cert-file and --follow-key-file"
            )
        with naming_owner(config.data_dir, config.wal_dir):
            return _Daemon(config).run()
    except KeyboardInterrupt:
        return 130
    except (ConfigError, BackendError, LogError, OSError) as error:
        print_last_line(f"raftkvd: {error}")
        return 1


class _Daemon:
    """One run of the daemon."""

    # ``_serve`` sets these before any callback or signal handler can need them.
    _loop: asyncio.AbstractEventLoop
    _member: LocalMember
    _peers: PeerConnections

    def __init__(self, config: Config) -> None:
        self._config = config
        self._groups: list[Connections] = []
        self._listeners: list[Listener] = []
        self._stopped = asyncio.Event()
        self._is_stopping = self._is_behind = False
        self._audit_log: AuditLog | None = None
        self._workers: Workers | None = None
        self._progress = StartProgress()
        self._url_file = PeerUrlsFile(config.peer_urls_file)

    def run(self) -> int:
        """Check, open, serve, stop."""
        # While SIGCHLD is ignored, as a parent may have left it, every child seems to have succeeded.
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        with recording_reason(data_dir.paths(self._config)[0]):
            opened, contexts, bound, known = self._open()
        if opened.repaired_bytes:
            _LOG.warning("log: cut off %d bytes of an unfinished write", opened.repaired_bytes)
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        sys.setrecursionlimit(sys.getrecursionlimit() + LOGGED_DEPTH_MAX)
        loop = new_event_loop()
        try:
            loop.run_until_complete(self._serve(loop, opened, contexts, bound, known))
            self._close_files()
        finally:
            loop.set_exception_handler(lambda *_: None)  # tasks that are cut off have not failed
            loop.close()
            if self._workers is not None:
                self._workers.wait()
        return 0

    def _open(self) -> tuple[Opened, Contexts, Sequence[Bound], list[Member]]:
        """Check flags, files and what the cluster knows; the last result is a joiner's peers."""
        config, moved = self._config, self._url_file.urls
        if shortage := describe_shortage(config.quota_bytes):
            raise ConfigError(shortage)
        data_dir.move_restored_log(config)
        is_restart = data_dir.has_member(config)
        if not is_restart:
            if config.force_new_cluster:
                check_forced_first_start(config)
            check_first_start(config)
        planes = (config.client_tls, config.peer_tls)
        self._reloader = Reloader(planes, partial(load_contexts, config))
        contexts = load_contexts(config)
        bound = bind_all(config)
        if config.audit is not None:
            self._audit_log = log = AuditLog(config.audit)
            signal.signal(signal.SIGHUP, lambda *_: log.reopen())
        known: list[Member] = []
        if not is_restart:
            if config.is_new_cluster:
                check_not_seen(config, contexts.dial, moved)
                check_not_called(config, bound, contexts.members)
                data_dir.found_cluster(config)
            else:
                data_dir.make_data_dir(config)
                cluster_id, member_id, known = ask_members(config, contexts.dial, moved)
                data_dir.create_files(config, cluster_id, member_id, ())
        remove_leftovers(data_dir.paths(config)[0])
        make_room(data_dir.paths(config))
        gc.disable()  # what is loaded now stays; see ``garbage``
        opened = data_dir.open_files(config, self._progress)
        if config.force_new_cluster:
            force(opened, contexts.dial, moved)
        elif is_restart:
            self._is_behind = check_restart(config, opened, contexts.dial, moved)
        return opened, contexts, bound, known

    async def _serve(
        self,
        loop: asyncio.AbstractEventLoop,
        opened: Opened,
        contexts: Contexts,
        bound: Sequence[Bound],
        known: Sequence[Member],
    ) -> None:
        self._loop = loop
        self._member = member = build_member(
            self._config, opened, loop, contexts.dial, known, self._url_file, self._audit_log,
            self._stop_now,
        )  # fmt: skip
        if self._audit_log is not None:
            self._audit_log.start()
            loop.add_signal_handler(signal.SIGHUP, self._audit_log.reopen)
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._stop_gracefully)
        planes = self._client_planes(member)
        factories = self._factories(contexts, planes)
        self._listeners = [
            Listener(
                one,
                factories["client_tls" if _is_client_tls(one) else one.plane],
                factories[one.plane],
            )
            for one in bound
        ]
        if self._config.workers_count:
            self._start_workers(planes, contexts)
        self._peers.use(contexts.peer_guard, contexts.client_guard, contexts.members)
        self._contexts = contexts
        await self._listen("peer", "metrics")
        if opened.member_id not in member.driver.membership.members:
            # It joins: until it has caught up it would call an empty store the cluster's.
            member.readiness.announce = self._admit_clients
        elif self._is_behind:
            for listener in self._client_listeners():
                listener.queue_connections()
            self._opening = loop.create_task(self._open_after_catch_up())
        else:
            await self._listen("client")
        self._reloader.watch(loop, self._use)
        _LOG.info(
            "starting member %x %r in cluster %x",
            opened.member_id,
            self._config.name,
            opened.cluster_id,
        )
        if self._config.advertise_client:
            _LOG.info("dashboard: %s/dashboard", self._config.advertise_client[0])
        member.start(self._withdraw)
        start_collecting()
        await self._stopped.wait()
        member.stop()
        if self._workers is not None:
            self._workers.stop()

    def _close_files(self) -> None:
        """Only after the loop's last iteration, whose timers and requests may read the store."""
        self._member.close()
        if self._audit_log is not None:
            self._audit_log.stop()
        _LOG.info("stopped")

    async def _listen(self, *planes: str) -> None:
        """Serve the listeners of some planes."""
        contexts = self._contexts
        for listener in self._listeners:
            if listener.plane in planes:
                await listener.serve(
                    contexts.peer if listener.plane == "peer" else contexts.client
                )

    def _admit_clients(self) -> None:
        """This member has joined: it knows what its cluster holds."""
        if not self._is_stopping:
            self._opening = self._loop.create_task(self._open_to_clients())

    async def _open_to_clients(self) -> None:
        try:
            await self._listen("client")
        except ConfigError as error:
            self._stop_now(str(error), 1)
        log_ready()

    async def _open_after_catch_up(self) -> None:
        """Until a connection is accepted, gRPC clients send their requests to the other members."""
        member, election_s = self._member, self._config.election_ms / 1000
        _LOG.info("catching up with the leader: client connections wait meanwhile")
        await member.readiness.wait_for_catch_up(election_s, lambda: member.store.space.is_full)
        if not self._is_stopping:
            await self._listen("client")

    def _client_planes(self, member: LocalMember) -> Planes:
        """What serves clients' plain HTTP."""
        origins = Origins(self._config.cors, self._config.host_whitelist)
        serve = member.api.http.handle
        return Planes(origins.protect(serve, is_tls=False), origins.protect(serve, is_tls=True))

    def _start_workers(self, planes: Planes, contexts: Contexts) -> None:
        """Have other processes carry the client connections."""
        member = self._member
        bound = [one.bound for one in self._client_listeners()]
        settings = make_settings(self._config, bound, contexts.client_files)
        self._workers = workers = Workers(
            self._loop,
            member.api.dispatcher,
            member.driver.metrics,
            member.driver.outbox,
            planes,
            settings,
        )
        for index, listener in enumerate(self._client_listeners()):
            listener.pass_on = partial(workers.hand_over, index)
        workers.start(self._config.workers_count)

    def _client_listeners(self) -> list[Listener]:
        return [listener for listener in self._listeners if listener.plane == "client"]

    def _factories(
        self, contexts: Contexts, planes: Planes
    ) -> dict[str, Callable[[], asyncio.Protocol]]:
        """What each plane makes of a new connection."""
        member, guard = self._member, contexts.client_guard
        client, client_tls = (
            self._group(plane, guard, grpc=True) for plane in (planes.plain, planes.secure)
        )
        for group in (client, client_tls):
            group.takes_common_names = self._config.client_tls.client_cert_auth
        metrics = self._group(member.api.http.handle_metrics_plane, guard, grpc=False)
        peer_plain = self._group(member.api.http.handle_peer_plane, _NO_GUARD, grpc=False)
        peers = PeerConnections(member.peers, lambda: Connection(peer_plain))
        self._peers = peers
        member.peers.adopt = peers.adopt
        return {
            "client": lambda: Connection(client),
            "client_tls": lambda: Connection(client_tls),
            "metrics": lambda: Connection(metrics),
            "peer": lambda: PeerConnection(peers),
        }

    def _use(self, contexts: Contexts) -> None:
        """Use certificate files that changed; clients that are still accepted stay connected."""
        self._contexts = contexts
        self._member.peers.use_context(contexts.dial)
        self._peers.use(contexts.peer_guard, contexts.client_guard, contexts.members)
        for listener in self._listeners:
            listener.use(contexts.peer if listener.plane == "peer" else contexts.client)
        for group in self._groups:
            if group.guard is not _NO_GUARD:
                group.use_guard(contexts.client_guard)
        if self._workers is not None:
            self._workers.reload(contexts.client_files)

    def _group(self, plane: Plane, guard: Guard, *, grpc: bool) -> Connections:
        member = self._member

        def make(connection: Connection, is_http2: bool) -> Codec:  # noqa: FBT001 - see group
            if is_http2:
                return Http2Codec(
                    connection, Http2Calls(connection, member.api.dispatcher, plane, grpc=grpc)
                )
            return Http1Codec(connection, self._config.max_request_bytes, plane)

        group = Connections(
            self._loop, make, guard, self._config.client_policy, member.driver.outbox
        )
        group.traffic = member.driver.metrics
        self._groups.append(group)
        return group

    # --- stopping ---------------------------------------------------------------------------

    def _withdraw(self) -> None:
        """The files have moved. With the peer port closed, the others elect a leader at once."""
        for listener in self._listeners:
            if listener.plane == "peer":
                listener.close()
        self._peers.close()
        self._member.withdraw()

    def _stop_gracefully(self) -> None:
        """SIGTERM: no new connections, leadership handed over, requests under way answered."""
        if self._is_stopping:
            return
        self._is_stopping = True
        _LOG.info("stopping")
        notify_systemd("STOPPING=1")
        self._reloader.stop()
        for listener in self._listeners:
            listener.close()
        if self._member.driver.leader_id == self._member.driver.member_id:
            self._member.driver.step_down(self._drain)
        else:
            self._drain()

    def _drain(self) -> None:
        self._member.api.dispatcher.stop()
        for group in self._groups:
            group.drain()
        if self._workers is not None:
            self._workers.drain()
        self._drain_deadline = self._loop.time() + STOP_TIMEOUT_S
        self._wait_drained()

    def _wait_drained(self) -> None:
        are_busy = any(group.open for group in self._groups)
        if self._workers is not None and self._workers.are_busy:
            are_busy = True
        if not are_busy:
            self._stopped.set()
        elif self._loop.time() > self._drain_deadline:
            _LOG.warning("closing connections that are still busy after %g s", STOP_TIMEOUT_S)
            self._stopped.set()
        else:
            self._loop.call_later(0.02, self._wait_drained)

    def _stop_now(self, reason: str, exit_code: int) -> None:
        """The member cannot or may not go on. Only a removal has the exit code 0."""
        if exit_code:  # also while it stops already
            _LOG.error("%s", reason)
            logging.shutdown()
            os._exit(exit_code)  # a disk thread may hang for ever: do not wait for it
        if self._is_stopping:
            return
        self._is_stopping = True
        _LOG.warning("stopping: %s", reason)
        self._member.systemd.announce_final("removed from the cluster")
        # Those who asked for the removal still get their answer.
        self._loop.call_later(1.0, self._drain)


def _is_client_tls(bound: Bound) -> bool:
    return bound.plane == "client" and bound.url.is_tls
