"""A network with limited bandwidth, on which long messages hold up all that follows them."""

from __future__ import annotations

from collections import deque

from raftkv.raft.messages import Message
from raftkv.replica.codecs.peer_messages import FrameReader, encode_frame
from raftkv.replica.inputs import Receiving
from raftkv.values import MemberId
from tests.simulation.clusters.cluster import Cluster
from tests.simulation.clusters.network import Network
from tests.simulation.clusters.world import SECOND


class ThinLinks(Network):
    """Connections share one rate, and take turns to send a packet. Weather loses whole messages."""

    def __init__(self, cluster: Cluster, bytes_per_s: int, packet_bytes: int) -> None:
        super().__init__(cluster.world, cluster._deliver)
        self.sent_bytes = 0
        self._members = cluster.members
        self._bytes_per_s, self._packet_bytes = bytes_per_s, packet_bytes
        self._queues: dict[tuple[int, int], deque[bytes]] = {}
        self._readers: dict[tuple[int, int], FrameReader] = {}

    def send(self, sender: int, to: int, message: Message) -> None:
        if self.is_cut(sender, to) or self._world.happens(self.weather.drop):
            return
        frame, size, was_idle = encode_frame(message), self._packet_bytes, not self._queues
        self.sent_bytes += len(frame)
        packets = (frame[at : at + size] for at in range(0, len(frame), size))
        self._queues.setdefault((sender, to), deque()).extend(packets)
        if was_idle:
            self._begin_packet()

    def _begin_packet(self) -> None:
        way, queue = next(iter(self._queues.items()))
        self._world.after(len(queue[0]) * SECOND // self._bytes_per_s, self._end_packet, *way)

    def _end_packet(self, sender: int, to: int) -> None:
        queue = self._queues.pop((sender, to))
        messages = self._readers.setdefault((sender, to), FrameReader()).feed(queue.popleft())
        if queue:
            self._queues[sender, to] = queue
        if self._queues:
            self._begin_packet()
        for message in messages:
            self._arrive(sender, to, message)
        if not messages and to in self._members and not self.is_cut(sender, to):
            self._members[to].submit(Receiving(MemberId(sender)))
