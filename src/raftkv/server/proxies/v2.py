"""``--proxy on|readonly``: a process that passes v2 requests on to the members, and stores nothing."""

from __future__ import annotations

import asyncio
import logging
import random
import signal
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

from raftkv.proxy.directory import Directory
from raftkv.proxy.members import MemberFinder, remembered_peer_urls
from raftkv.proxy.reverse import ReverseProxy
from raftkv.proxy.upstream import Timeouts, Upstream
from raftkv.server.disks.directory import data_dir
from raftkv.server.process.event_loop import new_event_loop
from raftkv.server.process.notify import notify_systemd
from raftkv.server.protocols.http1 import Http1Codec
from raftkv.server.settings.config import Config
from raftkv.server.settings.flags import ConfigError
from raftkv.server.sockets.connection import Codec, Connection, Connections
from raftkv.server.sockets.listeners import Bound, Listener, bind_all
from raftkv.server.trust.contexts import ProxyContexts, load_proxy_contexts
from raftkv.server.trust.reloading import Reloader

DRAIN_S: Final = 5.0
QUESTION_S: Final = 5.0
"""A member that takes longer to say who the members are is passed over."""
_LOG: Final = logging.getLogger("raftkv.proxy")


def run_proxy(config: Config) -> int:
    """Serve until a signal arrives; the exit code.

    Raises:
        ConfigError: the directory holds a member, no member is named, or an address is busy.
    """
    if data_dir.has_member(config):
        raise ConfigError(
            f"--data-dir {config.data_dir} holds a member: start it without --proxy, or give the "
            "proxy another directory",
        )
    file = config.data_dir / "proxy" / "cluster"
    peer_urls = remembered_peer_urls(file) or tuple(
        url for urls in config.initial_cluster.values() for url in urls
    )
    reloader = Reloader((config.client_tls, config.peer_tls), partial(load_proxy_contexts, config))
    contexts = load_proxy_contexts(config)
    bound = bind_all(config, planes=("client",))
    loop = new_event_loop()
    try:
        proxy = _Proxy(config, loop, contexts)
        reloader.watch(loop, proxy.use)
        loop.run_until_complete(proxy.serve(bound, peer_urls, file))
    finally:
        loop.close()
    return 0


class _Proxy:
    """One run."""

    def __init__(
        self, config: Config, loop: asyncio.AbstractEventLoop, contexts: ProxyContexts
    ) -> None:
        self._loop = loop
        self._contexts = contexts
        self._settings = settings = config.proxy
        self._stopped = asyncio.Event()
        timeouts = Timeouts(settings.dial_s, settings.write_s, settings.read_s)
        self._directory = Directory(settings.failure_wait_s, random.Random())  # noqa: S311 - order
        self._upstream = Upstream(loop, contexts.members, timeouts)
        self._finder_upstream = Upstream(
            loop, contexts.peers, Timeouts(settings.dial_s, settings.write_s, QUESTION_S)
        )
        reverse = ReverseProxy(
            self._directory, self._upstream, is_readonly=settings.mode == "readonly"
        )

        def make(connection: Connection, is_http2: bool) -> Codec:  # noqa: ARG001, FBT001 - see group
            return Http1Codec(connection, config.max_request_bytes, reverse.handle, feeds=False)

        self._group = Connections(loop, make, contexts.guard, config.client_policy)
        self._listeners: list[Listener] = []

    def use(self, contexts: ProxyContexts) -> None:
        """Go on with certificate files that changed."""
        self._contexts = contexts
        self._upstream.use_context(contexts.members)
        self._finder_upstream.use_context(contexts.peers)
        self._group.use_guard(contexts.guard)
        for listener in self._listeners:
            listener.use(contexts.listen)

    async def serve(self, bound: Sequence[Bound], peer_urls: tuple[str, ...], file: Path) -> None:
        """Serve until a signal comes, then finish what is under way."""
        for number in (signal.SIGTERM, signal.SIGINT):
            self._loop.add_signal_handler(number, self._stopped.set)
        finder = MemberFinder(
            self._directory,
            self._finder_upstream,
            peer_urls,
            file,
            self._settings.refresh_s,
        )
        finder.refresh()
        for one in bound:
            listener = Listener(one, lambda: Connection(self._group))
            self._listeners.append(listener)
            await listener.serve(self._contexts.listen)
            _LOG.info("proxy: listening for client requests on %s", one.url)
        notify_systemd("READY=1")
        await self._stopped.wait()
        notify_systemd("STOPPING=1")
        for listener in self._listeners:
            listener.close()
        await self._group.finish(DRAIN_S)
        self._upstream.close()
        self._finder_upstream.close()
        _LOG.info("stopped")
