"""The transport of short KV calls: a worker sends many in one frame, and gets their responses in one."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import field
from itertools import groupby
from operator import itemgetter
from typing import ClassVar, Final

from etcdwire.data_classes import changeable
from etcdwire.errors import ApiError
from raftkv.api.calls import BufferedBody
from raftkv.api.dispatch import Client, Dispatcher, Metadata
from raftkv.api.measures.counters import Outcome
from raftkv.api.services import UNARY_BY_PATH
from raftkv.server import limits
from raftkv.server.workers import frames as f
from raftkv.server.workers.link import Link

METHODS: Final = {kind: UNARY_BY_PATH[path] for path, kind in f.GATHERED.items()}
_CONNECTION_AND_SLOT: Final = itemgetter(0, 1)


@changeable
class GatheredCalls:
    """Passes one worker's calls to the dispatcher, as one batch for each client."""

    dispatcher: Dispatcher
    link: Link
    find_client: Callable[[int, int], tuple[Client, Metadata]]
    responses: list[int | bytes] = field(default_factory=list)

    def take(self, kind: int, body: bytes) -> None:
        method, count, values = METHODS[kind], self.dispatcher.count, iter(f.load_values(body))
        items = zip(values, values, values, values, values, strict=True)
        for (connection, slot), calls in groupby(items, _CONNECTION_AND_SLOT):
            batch = [
                (_Call(self, connection, request, count(method.path, len(message))), message, txn)
                for _, _, request, message, txn in calls
            ]
            client, metadata = self.find_client(connection, slot)
            self.dispatcher.call(client, method, metadata, batch)

    def flush(self) -> None:
        if self.responses:
            responses, self.responses = self.responses, []
            self.link.output.append(f.pack_values(f.ANSWERS, 0, 0, *responses))


@changeable
class _Call:
    """Implements ``api.calls.Call``. The worker enforces its deadline."""

    carrier: GatheredCalls
    connection: int
    request: int
    outcome: Outcome
    identity: ClassVar[None] = None

    def on_close(self, callback: object) -> None:
        """None of these calls takes long."""

    def begin(self, length: int) -> BufferedBody:  # noqa: ARG002 - see ``Call``
        return BufferedBody(self)

    def ok(self, body: bytes) -> None:
        carrier, size = self.carrier, len(body)
        self.outcome.succeed(size)
        if size < limits.WHOLE_BYTES:
            if not carrier.responses:
                carrier.link.touch()
            carrier.responses += (self.connection, self.request, body)
        else:
            frame = f.pack_values(f.ANSWERS, 0, 0, self.connection, self.request, body)
            carrier.link.send_whole(self.connection, frame)

    def fail(self, error: ApiError) -> None:
        self.outcome.fail(error.code)
        status = int(error.code), error.message
        self.carrier.link.send(f.pack_values(f.REFUSAL, self.connection, self.request, *status))
