"""The dispatcher's entry point for a batch of simple KV calls, as a worker process gathers them.

Calls that pass every check share their authorization and one proposal or read round. Any other call goes
through ``Dispatcher.call`` alone, which is the one place that refuses, waits for a login or repeats a call.
"""

from __future__ import annotations

import enum
import time
from collections.abc import Iterable
from itertools import groupby, starmap
from operator import itemgetter
from typing import Final, Protocol

from etcdwire.errors import AUTH_OLD_REVISION, ApiError
from etcdwire.usual_txn import UsualTxn
from raftkv.api.access import identify
from raftkv.api.admission import NORMAL
from raftkv.api.audit.lines import PUT, Sender
from raftkv.api.audit.puts import audit_failed_put
from raftkv.api.calls import GatheredBody, find_stale_refusal, has_confirmed_history
from raftkv.api.dispatch import Dispatcher, Metadata
from raftkv.api.host import Host
from raftkv.api.measures.counters import Outcome
from raftkv.api.services import RANGE_PATH, TXN_PATH, UNARY_BY_PATH, Unary
from raftkv.api.v3.kv import PUT_COMMAND, TXN_COMMAND, expect_usual_txn
from raftkv.api.waiters import error_of
from raftkv.auth import policy
from raftkv.auth.rights import Rights
from raftkv.replica.codecs.commands import encode_as_user
from raftkv.replica.effects import Rejected
from raftkv.values import NO_MEMBER

_HEADER_BYTES: Final = 28
"""The usual size of the header that the carrier adds to a response, for the traffic metric."""
Item = tuple[int, int, int, bytes, UsualTxn | None]
"""Connection, slot of its metadata, request, message, and of a transaction what it says.

The message is valid and within the limits. That of a put or a range begins with a key below 128 bytes.
"""
_CLIENT_OF: Final = itemgetter(0, 1)


class Shape(enum.Enum):
    """What all calls of a batch are."""

    PUT = enum.auto()
    """Of a key and a value, and nothing else."""
    TXN = enum.auto()
    READ = enum.auto()
    """Of one key."""
    LOCAL_READ = enum.auto()
    """The same, serializable."""


_PATHS: Final = {
    Shape.PUT: PUT,
    Shape.TXN: TXN_PATH,
    Shape.READ: RANGE_PATH,
    Shape.LOCAL_READ: RANGE_PATH,
}


class Carrier(Protocol):
    """The transport of a batch."""

    def find_client(self, connection: int, slot: int) -> tuple[Dispatcher, Metadata]:
        """Whose calls these are; only valid while the batch is being taken."""

    def answer(self, connection: int, request: int, revision: int, body: bytes) -> None:
        """Send a response, and add its header."""

    def answer_whole(self, connection: int, request: int, message: bytes) -> None:
        """Send one that has its header."""

    def answer_reads(self, revision: int, rows: list[int | bytes | None]) -> None:
        """Send responses to reads: connection, request and KeyValue of each."""

    def refuse(self, connection: int, request: int, error: ApiError) -> None:
        """Send an error."""


def call_batch(host: Host, carrier: Carrier, shape: Shape, items: Iterable[Item]) -> None:
    """Serve unary calls of one shape, of any clients."""
    batch = _Batch(host, carrier, shape)
    calls = batch.admit(items)
    if not calls:
        return
    if shape is Shape.READ:
        host.read(_Reads(batch, calls))
    elif shape is Shape.LOCAL_READ:
        _Reads(batch, calls).ready()
    else:
        commands = [client.prefix + message for client, _, message in calls]
        host.propose_all(commands, list(starmap(_Call, calls)))


class _Client:
    """What the calls of one connection with the same metadata have in common."""

    __slots__ = (
        "batch",
        "connection",
        "dispatcher",
        "is_admitted",
        "metadata",
        "prefix",
        "rights",
        "sender",
    )
    sender: Sender

    def __init__(self, batch: _Batch, connection: int, slot: int) -> None:
        host = batch.host
        self.batch, self.connection = batch, connection
        self.dispatcher, self.metadata = batch.carrier.find_client(connection, slot)
        self.is_admitted = batch.is_admitted
        self.prefix = batch.prefix
        """Of the commands of its writes."""
        self.rights: Rights | None = None
        """None if it may do everything."""
        if batch.sink is not None:
            self.sender = self.dispatcher.find_sender(self.metadata)
        if self.is_admitted and host.machine.auth.enabled:
            try:
                who = identify(host, self.dispatcher.find_caller(self.metadata))
                self.prefix = encode_as_user(who.name, who.revision, self.prefix)
                self.rights = None if who.rights.is_root else who.rights
            except ApiError:
                self.is_admitted = False


_Request = tuple[_Client, int, bytes]
"""Whose call it is, its number, and its message."""


class _Batch:
    """What all calls of a batch have in common."""

    def __init__(self, host: Host, carrier: Carrier, shape: Shape) -> None:
        self.host, self.carrier = host, carrier
        self.prefix = PUT_COMMAND if shape is Shape.PUT else TXN_COMMAND
        self.method: Unary = UNARY_BY_PATH[_PATHS[shape]]
        self.counter = host.metrics.methods[self.method.path]
        self.sink = sink = host.audit
        self.began_s = time.time()
        auth = host.machine.auth
        self.auth = auth, auth.revision, auth.enabled
        self.is_write = shape in (Shape.PUT, Shape.TXN)
        if self.is_write:
            is_logged_alone = sink is not None and shape is Shape.TXN
            is_open = host.mode is NORMAL and (not auth.enabled or has_confirmed_history(host))
        else:
            is_logged_alone, is_open = sink is not None and sink.reads, True
        is_plain = not is_logged_alone and self.counter.handling is None
        self.is_admitted = is_open and is_plain and host.leader_id != NO_MEMBER

    def admit(self, items: Iterable[Item]) -> list[_Request]:
        """Count the calls, and return those that stay together; the others are served alone."""
        calls: list[_Request] = []
        counter, size = self.counter, 0
        for (connection, slot), some in groupby(items, _CLIENT_OF):
            client = _Client(self, connection, slot)
            is_admitted, rights = client.is_admitted, client.rights
            for _, _, request, message, txn in some:
                if (
                    not is_admitted
                    or counter.to_time
                    or (rights is not None and not self._is_allowed(rights, message, txn))
                ):
                    outcome = client.dispatcher.count(self.method.path, len(message))
                    _Call(client, request, message).serve_alone(outcome)
                    continue
                if txn is not None:
                    expect_usual_txn(self.host, TXN_COMMAND + message, txn)
                size += len(message)
                calls.append((client, request, message))
        counter.started += len(calls)
        counter.received_bytes += size
        return calls

    def _is_allowed(self, rights: Rights, message: bytes, txn: UsualTxn | None) -> bool:
        if txn is not None:
            return policy.may_run_usual_txn(rights, txn)
        key = _key_of(message)
        return rights.may_write(key) if self.is_write else rights.may_read(key)


def _key_of(message: bytes) -> bytes:
    return message[2 : 2 + message[1]]


class _Call:
    """One call: the waiter of its write (``ResultWaiter``), or a ``Call`` that is served alone."""

    __slots__ = ("_outcome", "client", "message", "request")
    identity: Final = None

    def __init__(self, client: _Client, request: int, message: bytes) -> None:
        self.client = client
        self.request = request
        self.message = message

    def applied(self, result: object) -> None:
        client = self.client
        batch = client.batch
        if type(result) is tuple:
            revision, body = result
            if batch.sink is not None:
                key = _key_of(self.message)
                batch.sink.note_put(
                    (key, revision, client.sender, batch.began_s, self.message, b"")
                )
            batch.counter.succeed(_HEADER_BYTES + len(body))
            batch.carrier.answer(client.connection, self.request, revision, body)
        elif result == AUTH_OLD_REVISION:
            self.serve_alone(batch.counter)
        elif isinstance(result, ApiError):
            self._end(result)
        else:
            raise TypeError(f"result {result!r} of a write")

    def rejected(self, rejection: Rejected) -> None:
        self._end(error_of(rejection))

    def _end(self, error: ApiError) -> None:
        batch = self.client.batch
        if batch.sink is not None and batch.is_write:
            audit_failed_put(batch.sink, self.message, self.client.sender, batch.began_s, error)
        self._outcome: Outcome = batch.counter
        self.fail(error)

    def serve_alone(self, outcome: Outcome) -> None:
        """Pass this call, which is counted as started, to the dispatcher."""
        self._outcome = outcome
        client = self.client
        client.dispatcher.call(client.batch.method, client.metadata, self, self.message)

    def on_close(self, callback: object) -> None:
        """None of these calls waits for others."""

    def begin(self, length: int) -> GatheredBody:  # noqa: ARG002 - see ``Call``
        return GatheredBody(self)

    def ok(self, body: bytes) -> None:
        self._outcome.succeed(len(body))
        self.client.batch.carrier.answer_whole(self.client.connection, self.request, body)

    def fail(self, error: ApiError) -> None:
        self._outcome.fail(error.code)
        self.client.batch.carrier.refuse(self.client.connection, self.request, error)


class _Reads:
    """Reads of one key each, which share a round (``ReadyWaiter``)."""

    __slots__ = ("_batch", "_calls")

    def __init__(self, batch: _Batch, calls: list[_Request]) -> None:
        self._batch = batch
        self._calls = calls

    def ready(self) -> None:
        batch = self._batch
        kv, auth = batch.host.machine.kv, batch.host.machine.auth
        if batch.auth != (auth, auth.revision, auth.enabled) or find_stale_refusal(batch.host):
            for call in starmap(_Call, self._calls):
                call.serve_alone(batch.counter)
            return
        rows: list[int | bytes | None] = []
        latest, size = kv.latest, 0
        for client, request, message in self._calls:
            row = latest(message[2 : 2 + message[1]])
            rows += (client.connection, request, row)
            if row is not None:
                size += len(row)
        batch.counter.ok += len(self._calls)
        batch.counter.sent_bytes += _HEADER_BYTES * len(self._calls) + size
        batch.carrier.answer_reads(kv.revision, rows)

    def rejected(self, rejection: Rejected) -> None:
        for call in starmap(_Call, self._calls):
            call.rejected(rejection)
