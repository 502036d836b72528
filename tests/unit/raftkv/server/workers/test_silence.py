"""A worker whose member sends no frames."""

from __future__ import annotations

import asyncio
import pickle
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftkv.server.settings.client_policy import ClientPolicy
from raftkv.server.settings.config import TlsFiles
from raftkv.server.workers import frames as f
from raftkv.server.workers import process
from raftkv.server.workers.process import SILENT_INTERVALS_MAX
from raftkv.server.workers.settings import WorkerSettings
from tests.kit.authority import Authority

PLAIN, SECURE = 0, 1
TURNS = 10
"""Of the loop: more than a connection needs from the door to its group."""


class SteppedLoop(asyncio.SelectorEventLoop):
    now_s = 0.0

    def time(self) -> float:
        return self.now_s

    def turn(self) -> None:
        for _ in range(TURNS):
            self.call_soon(self.stop)
            self.run_forever()


class SilentMember:
    """It tells a worker its settings, and from then on only hands connections over."""

    def __init__(self, stack: ExitStack, tls: TlsFiles) -> None:
        self._stack = stack
        self.loop = SteppedLoop()
        link, its_link = self._pair(socket.SOCK_STREAM)
        self._door, its_door = self._pair(socket.SOCK_SEQPACKET)
        its_door.setblocking(False)
        stack.callback(self.loop.close)
        self.loop.run_until_complete(process._Worker(self.loop, its_door).connect(its_link))
        listeners = (("http://a:1", False, False), ("https://a:2", True, False))
        settings = WorkerSettings(listeners, tls, ClientPolicy(), 1, 1, frozenset(), "info", {})
        body = pickle.dumps(settings)
        link.sendall(f.pack(f.SETTINGS, 0, 0, 0, len(body)) + body)
        self.loop.turn()
        stack.callback(self.loop.turn)
        stack.callback(link.close)

    def _pair(self, kind: int) -> list[socket.socket]:
        return [self._stack.enter_context(end) for end in socket.socketpair(type=kind)]

    def accept(self, listener: int) -> socket.socket:
        client, accepted = self._pair(socket.SOCK_STREAM)
        with accepted:
            socket.send_fds(self._door, [bytes([listener])], [accepted.fileno()])
        self.loop.turn()
        client.setblocking(False)
        return client

    def keep_silent(self, intervals: int) -> None:
        for _ in range(intervals):
            self.loop.now_s += f.ALIVE_INTERVAL_S
            self.loop.turn()


@pytest.fixture
def member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[SilentMember]:
    monkeypatch.setattr(process, "_end", lambda: None)
    monkeypatch.setattr(process, "start_logging", lambda _: None)
    certificate = Authority(tmp_path, "servers").issue("server")
    with ExitStack() as stack:
        yield SilentMember(stack, TlsFiles(*map(str, certificate)))


def is_connected(client: socket.socket) -> bool:
    try:
        while client.recv(1 << 16):
            pass
    except (BlockingIOError, ssl.SSLWantReadError):
        return True
    except BrokenPipeError:  # TLS answers the end with an alert, which nobody takes
        return False
    return False


@pytest.mark.parametrize("intervals", range(SILENT_INTERVALS_MAX + 2))
def test_a_new_connection_is_a_sign_of_life(member: SilentMember, intervals: int) -> None:
    member.keep_silent(intervals)
    client = member.accept(PLAIN)
    member.keep_silent(SILENT_INTERVALS_MAX)
    assert is_connected(client)
    member.keep_silent(1)
    assert not is_connected(client)


def test_a_handshake_that_ends_late_is_disconnected(member: SilentMember) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with context.wrap_socket(member.accept(SECURE), do_handshake_on_connect=False) as client:
        member.keep_silent(SILENT_INTERVALS_MAX + 1)
        with pytest.raises(ssl.SSLWantReadError):
            client.do_handshake()
        member.loop.turn()
        client.do_handshake()
        member.loop.turn()
        assert is_connected(client)
        member.keep_silent(1)
        assert not is_connected(client)
