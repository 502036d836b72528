"""The network between real members, in user space: each direction can be cut or slowed by itself.

A relay stands before each member's peer port. Raft's messages go one way per connection, and the
opening line says from whom, so a connection is a direction of a link. Real etcd does not say: there
the process is looked for that holds the other end of the connection.
"""

from __future__ import annotations

import asyncio
import json
import socket
import threading
from dataclasses import dataclass, field
from pathlib import Path

HELLO = b"RKVPEER1\n"
CHUNK_BYTES = 64 << 10
THIN_CHUNK_BYTES = 4 << 10


@dataclass
class Bottleneck:
    """A rate that some directions share."""

    bytes_per_s: int
    free_at_s: float = 0.0

    def reserve(self, size_bytes: int, now_s: float) -> float:
        """Return how long these bytes wait."""
        self.free_at_s = max(self.free_at_s, now_s) + size_bytes / self.bytes_per_s
        return self.free_at_s - now_s


@dataclass
class Conditions:
    """What the network does at the moment."""

    cut: set[tuple[str, str]] = field(default_factory=set)
    """Directions (from, to) in which nothing passes."""
    bytes_per_s: int = 0
    """All connections share this rate; 0 for no limit."""
    bottlenecks: dict[tuple[str, str], Bottleneck] = field(default_factory=dict)
    """The limits of single directions (from, to)."""
    delay_s: float = 0.0
    """Each piece of bytes waits so long."""
    distances_s: dict[tuple[str, str], float] = field(default_factory=dict)
    """How long bytes are on their way in a direction (from, to); others may follow meanwhile."""


class Relays:
    """All relays of a cluster, in a thread of their own."""

    def __init__(self) -> None:
        self.conditions = Conditions()
        self.buffer_bytes = 0
        """If set before ``add``, relays hold about so much. The rest waits at its sender, as on a link."""
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self._listening: list[socket.socket] = []
        self._accepted: list[socket.socket] = []
        self._passing: list[asyncio.Task[None]] = []
        self._names: dict[str, str] = {}
        """Member id in hex to name, as it is learnt."""
        self._processes: dict[int, str] = {}
        self._shared = Bottleneck(0)

    def add(self, name: str, port: int, target_port: int) -> None:
        """Relay one member's peer port."""

        listening = socket.create_server(("127.0.0.1", port))
        self._prepare(listening)

        def accept() -> None:
            # Not asyncio's server: what it accepts while it closes is never closed.
            accepted, _ = listening.accept()
            self._accepted.append(accepted)
            passing = self._pass(name, target_port, accepted)
            self._passing.append(self._loop.create_task(passing))

        async def serve() -> None:
            self._loop.add_reader(listening, accept)
            self._listening.append(listening)

        asyncio.run_coroutine_threadsafe(serve(), self._loop).result(10)

    def _prepare(self, raw: socket.socket) -> None:
        raw.setblocking(False)
        if self.buffer_bytes:
            raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, self.buffer_bytes)

    def learn(self, member_id: int, name: str) -> None:
        """Directions are named by members' names; connections name ids."""
        self._names[f"{member_id:x}"] = name

    def learn_process(self, pid: int, name: str) -> None:
        """Whose connections these are."""
        self._processes = {p: n for p, n in self._processes.items() if n != name} | {pid: name}

    def _caller_at(self, port: int) -> str:
        """The member that holds the connection from this local port; empty when nobody does."""
        rows = [row.split() for row in Path("/proc/net/tcp").read_text().splitlines()[1:]]
        inodes = {row[9] for row in rows if int(row[1].rpartition(":")[2], 16) == port}
        for pid, name in self._processes.items():
            for descriptor in Path(f"/proc/{pid}/fd").glob("*"):  # none once it has ended
                try:
                    target = str(descriptor.readlink())
                except OSError:
                    continue
                if target.startswith("socket:") and target[8:-1] in inodes:
                    return name
        return ""

    def stop(self) -> None:
        """End all of it."""

        async def close() -> None:
            for listening in self._listening:
                self._loop.remove_reader(listening)
                listening.close()
            for passing in self._passing:
                passing.cancel()
            await asyncio.gather(*self._passing, return_exceptions=True)
            await asyncio.sleep(0)  # the turn in which closed transports let go of their sockets
            for accepted in self._accepted:
                accepted.close()  # also of whom nothing had begun

        asyncio.run_coroutine_threadsafe(close(), self._loop).result(10)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(10)
        self._loop.close()

    async def _pass(self, to: str, port: int, accepted: socket.socket) -> None:
        ends: list[asyncio.StreamWriter] = []
        limit = self.buffer_bytes or CHUNK_BYTES
        try:
            reader, writer = await asyncio.open_connection(sock=accepted, limit=limit)
            ends.append(writer)
            first = await reader.readexactly(len(HELLO))
            line = await reader.readline() if first == HELLO else b""
            if line:
                sender = json.loads(line)["from"]
            else:
                sender = self._caller_at(writer.get_extra_info("peername")[1])
            there, back = await asyncio.open_connection(sock=await self._dial(port), limit=limit)
            ends.append(back)
            await self._hold(sender, to)
            back.write(first + line)
            await asyncio.gather(
                self._pump(reader, back, sender, to), self._pump(there, writer, to, sender)
            )
        except (OSError, asyncio.IncompleteReadError):
            pass
        except asyncio.CancelledError:
            for end in ends:
                end.transport.abort()  # whoever is frozen will not take what is left
        finally:
            for end in ends:
                end.close()

    async def _dial(self, port: int) -> socket.socket:
        raw = socket.socket()
        try:
            self._prepare(raw)
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await self._loop.sock_connect(raw, ("127.0.0.1", port))
        except BaseException:
            raw.close()
            raise
        return raw

    async def _pump(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, sender: str, to: str
    ) -> None:
        while data := await reader.read(self._choose_chunk_bytes(sender, to)):
            self._shared.bytes_per_s = self.conditions.bytes_per_s
            limit = self.conditions.bottlenecks.get(self._name(sender, to), self._shared)
            if limit.bytes_per_s:
                await asyncio.sleep(limit.reserve(len(data), self._loop.time()))
            if self.conditions.delay_s:
                await asyncio.sleep(self.conditions.delay_s)
            await self._hold(sender, to)
            distance_s = self._distance_s(sender, to)
            if distance_s:
                self._loop.call_later(distance_s, writer.write, data)
            else:
                writer.write(data)
                await writer.drain()
        self._loop.call_later(self._distance_s(sender, to), writer.close)

    def _name(self, sender: str, to: str) -> tuple[str, str]:
        return self._names.get(sender, sender), self._names.get(to, to)

    def _choose_chunk_bytes(self, sender: str, to: str) -> int:
        is_thin = self._name(sender, to) in self.conditions.bottlenecks
        return THIN_CHUNK_BYTES if is_thin else CHUNK_BYTES

    def _distance_s(self, sender: str, to: str) -> float:
        return self.conditions.distances_s.get(self._name(sender, to), 0.0)

    async def _hold(self, sender: str, to: str) -> None:
        """Nothing passes a cut; TCP delivers it late, as after a pause of the network."""
        while self._is_cut(sender, to):  # noqa: ASYNC110 - a thread changes what it reads
            await asyncio.sleep(0.01)

    def _is_cut(self, sender: str, to: str) -> bool:
        return self._name(sender, to) in self.conditions.cut
