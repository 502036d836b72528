"""The usual calls of the KV service, many in one frame: a member's cost for each is what it does.

A worker gathers the simple calls of a turn, and the member their answers. Whenever the dispatcher
has more to do than to count them, each goes through it alone.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import Final, cast

from etcdwire.errors import AUTH_OLD_REVISION, ApiError
from etcdwire.http import grpc
from etcdwire.usual_txn import UsualTxn
from raftkv.api.admission import NORMAL
from raftkv.api.audit.lines import AuditSink, Sender
from raftkv.api.audit.puts import audit_failed_put
from raftkv.api.dispatch import may_batch
from raftkv.api.host import Host
from raftkv.api.measures.counters import MethodCounter
from raftkv.api.services import RANGE_PATH
from raftkv.api.waiters import error_of
from raftkv.replica.codecs.commands import CommandKind
from raftkv.replica.effects import Rejected
from raftkv.replica.state.standby import find_read_refusal
from raftkv.server.workers import frames as f
from raftkv.server.workers.link import Link

_HEADER_BYTES: Final = 28
"""The usual size of the header that the worker adds to a response, for the traffic metric."""
_PUT: Final = bytes((CommandKind.PUT,))
_TXN: Final = bytes((CommandKind.TXN,))
_PATHS: Final = {kind: path for path, kind in f.GATHERED.items()} | {f.LOCAL_RANGES: RANGE_PATH}

Item = tuple[int, int, int, bytes, UsualTxn | None]
"""Connection, slot, request, message, and of a transaction what it says."""


class GatheredCalls:
    """Those of one worker."""

    def __init__(
        self,
        host: Host,
        link: Link,
        call_alone: Callable[[int, int, int, bytes], None],
        find_sender: Callable[[int, int], Sender],
    ) -> None:
        """``call_alone`` takes a connection, a slot, a request and its framed message.

        ``find_sender`` takes the first two of them.
        """
        self.host = host
        self._find_sender = find_sender
        self._link = link
        self._call_alone = call_alone
        self._answers: list[int | bytes] = []
        self._refusals: list[int | str] = []
        link.gather = self._write

    def take(self, kind: int, body: bytes) -> None:
        """Carry out a frame of calls."""
        values = iter(f.load_values(body))
        items: Iterator[Item] = zip(values, values, values, values, values, strict=True)
        host, path = self.host, _PATHS[kind]
        is_write = kind in (f.PUTS, f.TXNS)
        if not may_batch(host, path) or (is_write and host.mode is not NORMAL):
            for connection, slot, request, message, _ in items:
                self._call_alone(connection, slot, request, grpc.frame(message))
            return
        counter = host.metrics.methods[path]
        if is_write:
            self._write_keys(items, counter)
            return
        reads = _Reads(self, items, counter)
        if kind == f.RANGES:
            host.read(reads)
        else:
            reads.ready()

    def _write_keys(self, items: Iterator[Item], counter: MethodCounter) -> None:
        commands: list[bytes] = []
        waiters: list[GatheredWrite] = []
        expect, sink, now_s = self.host.machine.expect, self.host.audit, time.time()
        for connection, slot, request, message, txn in items:
            command = _PUT + message if txn is None else _TXN + message
            if txn is not None:
                expect(command, txn)
            commands.append(command)
            if sink is None:
                waiters.append(GatheredWrite(self, connection, request, counter))
                continue
            waiter = AuditedWrite(self, connection, request, counter)
            waiter.sink = sink
            waiter.asked = message, self._find_sender(connection, slot), now_s
            waiters.append(waiter)
        counter.started += len(commands)
        counter.received_bytes += sum(map(len, commands)) - len(commands)
        self.host.propose_all(commands, waiters)

    # --- answers ----------------------------------------------------------------------------

    def answer(self, connection: int, request: int, revision: int, body: bytes) -> None:
        """Send a message with its header at the end of the turn."""
        self._answers += (connection, request, revision, body)
        self._link.touch()

    def refuse(self, connection: int, request: int, error: ApiError) -> None:
        """Send an error at the end of the turn."""
        self._refusals += (connection, request, int(error.code), error.message)
        self._link.touch()

    def send_rows(self, revision: int, rows: list[int | bytes | None]) -> None:
        """Answer reads: connection, request and KeyValue of each."""
        self._link.send(f.pack_values(f.ROWS, 0, 0, self.host.term, revision, rows))

    def _write(self) -> None:
        output = self._link.output
        if self._answers:
            answers, self._answers = self._answers, []
            output.append(f.pack_values(f.ANSWERS, 0, 0, self.host.term, answers))
        if self._refusals:
            refusals, self._refusals = self._refusals, []
            output.append(f.pack_values(f.REFUSALS, 0, 0, refusals))


class GatheredWrite:
    """A put or transaction under way (``waiters``)."""

    __slots__ = ("_connection", "_counter", "_gathered", "_request")

    def __init__(
        self, gathered: GatheredCalls, connection: int, request: int, counter: MethodCounter
    ) -> None:
        self._gathered = gathered
        self._connection = connection
        self._request = request
        self._counter = counter

    def applied(self, result: object) -> None:
        """Answer."""
        if type(result) is tuple:
            self._counter.succeed(_HEADER_BYTES + len(result[1]))
            self._gathered.answer(self._connection, self._request, *result)
        elif isinstance(result, ApiError):
            self._fail(result)
        else:
            raise TypeError(f"result {result!r} of a write")

    def rejected(self, rejection: Rejected) -> None:
        """Answer that there is no result."""
        self._fail(error_of(rejection))

    def _fail(self, error: ApiError) -> None:
        self._counter.fail(error.code)
        self._gathered.refuse(self._connection, self._request, error)


class AuditedWrite(GatheredWrite):
    """A put that the audit log wants to know of."""

    __slots__ = ("asked", "sink")  # set by who makes it: that is cheaper than an __init__
    asked: tuple[bytes, Sender, float]
    sink: AuditSink

    def applied(self, result: object) -> None:
        """Answer, and log it."""
        if type(result) is tuple:
            message, sender, began_s = self.asked
            key = message[2 : 2 + message[1]]  # workers gather only what ``split_put`` takes
            self.sink.note_put((key, result[0], sender, began_s, message, b""))
        GatheredWrite.applied(self, result)

    def _fail(self, error: ApiError) -> None:
        audit_failed_put(self.sink, *self.asked, error)
        super()._fail(error)


class _Reads:
    """Reads of one key each, which share a round of the leader's (``waiters``)."""

    __slots__ = ("_counter", "_gathered", "_items")

    def __init__(
        self, gathered: GatheredCalls, items: Iterator[Item], counter: MethodCounter
    ) -> None:
        self._gathered = gathered
        self._items = list(items)
        self._counter = counter
        counter.started += len(self._items)
        counter.received_bytes += sum(len(item[3]) for item in self._items)

    def ready(self) -> None:
        """Answer them all."""
        machine = self._gathered.host.machine
        kv = machine.kv
        refusal = kv.refusal
        if machine.is_guarded:
            refusal = refusal or find_read_refusal(machine.standby)
            if machine.auth.enabled:  # since they came: nobody has asked who reads
                refusal = AUTH_OLD_REVISION
        if refusal is not None:
            self._refuse(refusal.copy())
            return
        rows: list[int | bytes | None] = []
        latest = kv.latest
        for connection, _, request, message, _ in self._items:
            rows += (connection, request, latest(message[2 : 2 + message[1]]))
        self._counter.ok += len(self._items)
        found = cast("list[bytes | None]", rows[2::3])
        self._counter.sent_bytes += _HEADER_BYTES * len(found) + sum(map(len, filter(None, found)))
        self._gathered.send_rows(kv.revision, rows)

    def rejected(self, rejection: Rejected) -> None:
        """Answer that there is no result."""
        self._refuse(error_of(rejection))

    def _refuse(self, error: ApiError) -> None:
        for connection, _, request, _, _ in self._items:
            self._counter.fail(error.code)
            self._gathered.refuse(connection, request, error)
