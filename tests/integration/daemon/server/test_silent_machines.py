"""Each kind of connection to a member whose machine loses power, when idle and in a transfer."""

from __future__ import annotations

import asyncio
import ctypes
import random
import socket
import struct
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftkv.api.measures.counters import Metrics
from raftkv.proxy.directory import Directory
from raftkv.proxy.grpc_link import Link
from raftkv.proxy.keepalive import KeepalivePolicy
from raftkv.proxy.splice import Gateway, Incoming
from raftkv.proxy.upstream import Timeouts, Upstream
from raftkv.raft.messages import Forward
from raftkv.server.peers.links import PeerLink
from raftkv.server.peers.snapshots import Spool, send_snapshot
from raftkv.server.process.event_loop import new_event_loop
from raftkv.server.process.pace import Pace
from raftkv.values import EntryKind, Membership

pytestmark = pytest.mark.long

LIMIT_S = 30
SO_ATTACH_FILTER, BPF_RETURN = 26, 6
ACCEPTED = b'{"ok": true, "level": 2, "offset": 0}\n'
Ended = Callable[..., None]


def cut_power(raw: socket.socket) -> None:
    """Make the kernel drop all packets for this socket, so that it acknowledges none."""
    program = ctypes.create_string_buffer(struct.pack("HBBI", BPF_RETURN, 0, 0, 0))
    raw.setsockopt(
        socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(program))
    )


class Callers:
    """Each method sends ``data`` to a port, and calls ``ended`` when it gives the connection up."""

    def __init__(
        self, stack: ExitStack, folder: Path, port: int, data: bytes, ended: Ended
    ) -> None:
        self.stack, self.file, self.data, self.ended = stack, folder / str(port), data, ended
        self.address, self.url = f"127.0.0.1:{port}", f"http://127.0.0.1:{port}"
        self.loop = asyncio.get_running_loop()
        self.host = Mock(cluster_id=1, member_id=1, metrics=Metrics(), membership=Membership())

    def messages(self) -> None:
        def send(*_: object) -> None:
            link.send(Forward(EntryKind.COMMANDS, self.data))
            link.flush()

        self.host.configure_mock(peer_member=lambda _: None, peer_level=send, peer_lost=self.ended)
        link = self.stack.enter_context(
            closing(PeerLink(self.host, 2, (self.url,), None, self.loop))
        )

    def snapshot(self) -> None:
        self.file.write_bytes(self.data)
        spool, pace = Spool(self.file, "1a", 1, 1, len(self.data)), Pace(1 << 30, lambda: 0)
        task = self.loop.create_task(send_snapshot(self.host, 2, self.url, spool, 1, None, pace))
        task.add_done_callback(lambda _: task.cancelled() or self.ended(task.exception()))
        self.stack.callback(task.cancel)

    def gateway(self) -> None:
        directory = Directory(1, random.Random(0))
        directory.replace([self.address])
        incoming = Incoming(Gateway(self.loop, directory))
        client = Mock(is_closing=lambda: False, close=self.ended, get_extra_info={}.get)
        incoming.connection_made(client)
        incoming.data_received(self.data)
        self.stack.callback(incoming.connection_lost, None)

    def http_proxy(self) -> None:
        upstream, sink = Upstream(self.loop, None, Timeouts(5, 0, 0)), Mock(fail=self.ended)
        self.stack.callback(upstream.request(self.url, b"PUT", b"", self.data, sink))

    def grpc_proxy(self) -> None:
        link = Link(self.loop, self.url, None, self.ended, KeepalivePolicy())
        self.stack.callback(link.close)


async def is_given_up(kind: str, state: str, folder: Path) -> bool:
    loop, ended = asyncio.get_running_loop(), asyncio.Event()
    with ExitStack() as stack:
        listening = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        listening.setblocking(False)
        data = bytes(1 if "idle" in state else 16 << 20)
        port = listening.getsockname()[1]
        getattr(Callers(stack, folder, port, data, lambda *_, **__: ended.set()), kind)()
        raw = stack.enter_context((await loop.sock_accept(listening))[0])
        await loop.sock_recv(raw, 4096)
        if kind in ("messages", "snapshot"):
            raw.sendall(ACCEPTED)
            await loop.sock_recv(raw, 4096)
        if "silent" in state:
            cut_power(raw)
        until_s = loop.time() + LIMIT_S
        while not ended.is_set() and loop.time() < until_s:
            await asyncio.sleep(0.1)  # also the pace of a slow reader
            if state == "slow":
                await loop.sock_recv(raw, 8192)
        return ended.is_set()


def test_a_silent_connection_ends_within_30_s_and_a_slow_one_stays(tmp_path: Path) -> None:
    kinds = "messages", "snapshot", "gateway", "http_proxy"
    cases = [(kind, state) for kind in kinds for state in ("silent", "slow")]
    cases += [
        (kind, state) for kind in (*kinds, "grpc_proxy") for state in ("idle", "idle silent")
    ]

    async def try_all() -> list[bool]:
        found = await asyncio.gather(*(is_given_up(*case, tmp_path) for case in cases))
        await asyncio.sleep(0)  # transports close in the next turn
        return found

    with closing(new_event_loop()) as loop:
        found = loop.run_until_complete(try_all())
    assert dict(zip(cases, found, strict=True)) == {case: "silent" in case[1] for case in cases}
