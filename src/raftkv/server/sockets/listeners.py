"""Listening sockets: bound before anything else is touched, served with replaceable contexts."""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from etcdwire.data_classes import frozen
from kvclient.connections.endpoints import probe_when_silent
from raftkv.server.settings.config import Config, Url
from raftkv.server.settings.flags import ConfigError
from raftkv.server.sockets.accepting import Acceptor, Handshakes, serve_or_refuse
from raftkv.server.sockets.connection import (
    CLIENT_DESCRIPTORS_END,
    METRICS_DESCRIPTORS_END,
    PEER_DESCRIPTORS_END,
)

BACKLOG: Final = 1024
PROBE_EVERY_S: Final = 30
"""etcd's: a client whose host is gone without a word is let go after some minutes."""
_DESCRIPTORS_ENDS: Final = {"peer": PEER_DESCRIPTORS_END, "metrics": METRICS_DESCRIPTORS_END}
_EVERYWHERE: Final = frozenset({"0.0.0.0", "::"})
_LOG: Final = logging.getLogger("raftkv")


@frozen
class Bound:
    """One socket of one plane."""

    plane: str
    url: Url
    socket: socket.socket
    plain_url: Url | None = None
    """The same address without TLS, where both are served: clients change over one by one."""

    @property
    def urls(self) -> str:
        """As they are logged."""
        return f"{self.url} and {self.plain_url}" if self.plain_url else str(self.url)


class Listener:
    """One address being served."""

    def __init__(
        self,
        bound: Bound,
        factory: Callable[[], asyncio.Protocol],
        plain_factory: Callable[[], asyncio.Protocol] | None = None,
    ) -> None:
        """``plain_factory`` is for those who speak no TLS on an address that serves both."""
        self.plane = bound.plane
        self.bound = bound
        self._factory = factory
        self._plain_factory = plain_factory or factory
        self._server: asyncio.Server | Acceptor | None = None
        self._handshakes: Handshakes | None = None
        self.pass_on: Callable[[socket.socket], None] | None = None
        """Takes accepted connections where another process carries them."""

    async def serve(self, context: ssl.SSLContext | None) -> None:
        """Begin to serve.

        Raises:
            ConfigError: another process got the address meanwhile.
        """
        try:
            self._server = await self._start(context if self.bound.url.is_tls else None)
        except OSError as error:
            raise _refusal(self.bound.url, error) from None
        _LOG.info("listening for %s on %s", self.plane, self.bound.urls)

    def queue_connections(self) -> None:
        """Let clients connect. They wait in the kernel's backlog until ``serve``."""
        try:
            self.bound.socket.listen(BACKLOG)
        except OSError as error:
            raise _refusal(self.bound.url, error) from None

    def use(self, context: ssl.SSLContext | None) -> None:
        """Go on with this context; who is connected stays."""
        if self._handshakes is not None and context is not None and self.bound.url.is_tls:
            self._handshakes.context = context

    async def _start(self, context: ssl.SSLContext | None) -> asyncio.Server | Acceptor:
        loop, listening = asyncio.get_running_loop(), self.bound.socket
        if self.pass_on is not None:
            listening.listen(BACKLOG)
            return Acceptor(loop, listening, self.pass_on)
        end = _DESCRIPTORS_ENDS.get(self.plane, CLIENT_DESCRIPTORS_END)
        # Only ``Handshakes`` closes callers of the peer port that say nothing.
        if context is None and self.plane != "peer":
            factory = partial(serve_or_refuse, listening, end, self._factory)
            create = loop.create_unix_server if self.bound.url.socket_path else loop.create_server
            own = listening.dup()
            try:
                return await create(factory, sock=own, backlog=BACKLOG)
            except OSError:
                own.close()
                raise
        listening.listen(BACKLOG)
        plain = self._plain_factory if self.bound.plain_url else None
        name = str(self.bound.url)
        self._handshakes = shaking = Handshakes(loop, name, self._factory, context, plain)
        return Acceptor(loop, listening, shaking.take, shaking.drop_oldest, end)

    def close(self) -> None:
        """No new connections."""
        if self.bound.socket.fileno() < 0:
            return
        for serving in (self._server, self._handshakes):
            if serving is not None:
                serving.close()
        self.bound.socket.close()
        if self.bound.url.socket_path:
            Path(self.bound.url.socket_path).unlink(missing_ok=True)


def bind_all(config: Config, planes: Sequence[str] = ("peer", "client", "metrics")) -> list[Bound]:
    """Bind every address first: a busy port must not leave a half-made data directory.

    Raises:
        ConfigError: names the address and why it cannot be used.
    """
    out: list[Bound] = []
    for plane, urls in (
        ("peer", config.listen_peer),
        ("client", config.listen_client),
        ("metrics", config.listen_metrics),
    ):
        if plane not in planes:
            continue
        joined = _join_schemes(urls) if plane == "client" else [(url, None) for url in urls]
        for url, plain_url in joined:
            for listener in bind(url):
                _check_is_free(url, listener, out)
                out.append(Bound(plane, url, listener, plain_url))
    return with_both_families(out)


def with_both_families(given: Sequence[Bound]) -> list[Bound]:
    """Add what is missing of ``0.0.0.0`` and ``[::]``: each means all addresses, as for etcd.

    Only where the machine has addresses of the other family, and the port is free there.
    """
    out = list(given)
    for bound in given:
        if bound.url.host not in _EVERYWHERE:
            continue
        url = replace(bound.url, host="::" if bound.url.host == "0.0.0.0" else "0.0.0.0")
        try:
            listeners = bind(url)
        except ConfigError as error:
            _LOG.info("%s serves one family of addresses only: %s", bound.url, error)
            continue
        for listener in listeners:
            if any(_overlap(listener, other.socket) for other in out):
                listener.close()
            else:
                out.append(replace(bound, socket=listener))
    return out


def _join_schemes(urls: Sequence[Url]) -> list[tuple[Url, Url | None]]:
    """Each address once: (URL, the same address without TLS if that is served too)."""
    found: dict[tuple[str, int, str], list[Url]] = {}
    for url in urls:
        found.setdefault((url.host, url.port, url.socket_path), []).append(url)
    out: list[tuple[Url, Url | None]] = []
    for same in found.values():
        plain = next((url for url in same if not url.is_tls), None)
        tls = next((url for url in same if url.is_tls), None)
        out.append((tls, plain) if tls else (same[0], None))
    return out


def _check_is_free(url: Url, listener: socket.socket, others: Sequence[Bound]) -> None:
    """The kernel lets addresses be bound twice as long as no socket listens there.

    Raises:
        ConfigError: another URL of this process has the address.
    """
    for other in others:
        if _overlap(listener, other.socket):
            raise ConfigError(
                f"cannot listen on {url}: {other.url} of --listen-{other.plane}-urls has that address"
            )


def _overlap(one: socket.socket, other: socket.socket) -> bool:
    if one.family != other.family:
        return False
    address, taken = one.getsockname(), other.getsockname()
    if one.family == socket.AF_UNIX:
        return bool(address == taken)
    hosts = {address[0], taken[0]}
    return bool(address[1] == taken[1] and (len(hosts) == 1 or hosts & _EVERYWHERE))


def _refusal(url: Url, error: OSError) -> ConfigError:
    return ConfigError(f"cannot listen on {url}: {error.strerror or error}")


def bind(url: Url) -> list[socket.socket]:
    """Bind all addresses of one URL.

    Raises:
        ConfigError: see ``bind_all``.
    """
    if url.socket_path:
        return [_bind_file(url)]
    out: list[socket.socket] = []
    try:
        found = socket.getaddrinfo(
            url.host, url.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
    except OSError as error:
        raise _refusal(url, error) from None
    for family, kind, protocol, _, address in dict.fromkeys(found):
        try:
            listener = socket.socket(family, kind, protocol)
        except OSError:
            continue  # no IPv6 on this machine
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        probe_when_silent(listener, PROBE_EVERY_S)  # connections inherit it
        if family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        try:
            listener.bind(address)
        except OSError as error:
            listener.close()
            if family == socket.AF_INET6 and out:
                continue
            raise _refusal(url, error) from None
        listener.setblocking(False)
        out.append(listener)
    return out


def _bind_file(url: Url) -> socket.socket:
    """Bind a Unix socket, in place of the file that a killed process left."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        if _is_left_over(url.socket_path):
            Path(url.socket_path).unlink()
        listener.bind(url.socket_path)
    except OSError as error:
        listener.close()
        raise _refusal(url, error) from None
    listener.setblocking(False)
    return listener


def _is_left_over(path: str) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        try:
            probe.connect(path)
        except ConnectionRefusedError:
            return Path(path).is_socket()
        except OSError:
            return False  # there is none, or binding says what is wrong
    return False
