"""The member's end of the calls that a worker gathers: many in one frame, and their answers too."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from etcdwire.errors import ApiError
from etcdwire.http import grpc
from raftkv.api.batches import Shape, call_batch
from raftkv.api.dispatch import Dispatcher, Metadata
from raftkv.api.host import Host
from raftkv.server.workers import frames as f
from raftkv.server.workers.link import Link

SHAPES: Final = {
    f.PUTS: Shape.PUT,
    f.TXNS: Shape.TXN,
    f.RANGES: Shape.READ,
    f.LOCAL_RANGES: Shape.LOCAL_READ,
}


class GatheredCalls:
    """Those of one worker (``batches.Carrier``)."""

    def __init__(
        self,
        host: Host,
        link: Link,
        find_client: Callable[[int, int], tuple[Dispatcher, Metadata]],
    ) -> None:
        self._host = host
        self._link = link
        self._find_client = find_client
        self._answers: list[int | bytes] = []
        self._refusals: list[int | str] = []
        link.gather = self._write

    def take(self, kind: int, body: bytes) -> None:
        """Serve a frame of calls."""
        values = iter(f.load_values(body))
        items = zip(values, values, values, values, values, strict=True)
        call_batch(self._host, self, SHAPES[kind], items)

    def find_client(self, connection: int, slot: int) -> tuple[Dispatcher, Metadata]:
        return self._find_client(connection, slot)

    def answer(self, connection: int, request: int, revision: int, body: bytes) -> None:
        self._answers += (connection, request, revision, body)
        self._link.touch()

    def answer_whole(self, connection: int, request: int, message: bytes) -> None:
        body = grpc.frame(message)
        self._link.send_whole(
            connection, f.pack(f.ANSWER, 0, connection, request, len(body)) + body
        )

    def answer_reads(self, revision: int, rows: list[int | bytes | None]) -> None:
        self._link.send(f.pack_values(f.ROWS, 0, 0, self._host.term, revision, rows))

    def refuse(self, connection: int, request: int, error: ApiError) -> None:
        self._refusals += (connection, request, int(error.code), error.message)
        self._link.touch()

    def _write(self) -> None:
        """End the frames of this turn."""
        output = self._link.output
        if self._answers:
            answers, self._answers = self._answers, []
            output.append(f.pack_values(f.ANSWERS, 0, 0, self._host.term, answers))
        if self._refusals:
            refusals, self._refusals = self._refusals, []
            output.append(f.pack_values(f.REFUSALS, 0, 0, refusals))
