"""The one way into the v3 API, for gRPC, JSON, WebSockets and worker processes alike.

A transport finds a request's method in ``services`` and passes the request here. The dispatcher audits
it, checks for a leader, authorizes the caller and runs the handler. Unary calls arrive in batches, which
share that work; a single call is a batch of one.

A call ends alike on every transport: at its deadline, at a shutdown, when a message is too large, and
when a malformed message follows valid ones, which are served first.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import field
from functools import partial
from typing import Final
from weakref import WeakSet

from etcdwire.data_classes import changeable, frozen
from etcdwire.errors import NO_LEADER, STOPPED, ApiError, Code
from etcdwire.protobuf import DecodeError
from raftkv.api.access import Authorizer, Caller, GuardedCall, Level, caller_of
from raftkv.api.audit.calls import Auditor
from raftkv.api.audit.lines import NO_SENDER, Sender
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import Batch, Call, OutStream, StreamHandler, to_api_error
from raftkv.api.interfaces import Consensus
from raftkv.api.measures.counters import MethodCounter, Outcome, TimedOutcome
from raftkv.api.services import Barrier, Streamed, Unary
from raftkv.api.settings import Limits
from raftkv.api.turns import Turns
from raftkv.api.v3.snapshot import SnapshotStream
from raftkv.values import NO_MEMBER

DEADLINE_EXCEEDED: Final = ApiError(Code.DEADLINE_EXCEEDED, "context deadline exceeded")

Metadata = dict[bytes, bytes]
"""gRPC metadata or HTTP headers, with lower-case names."""


@changeable
class Client:
    """The connection that calls arrive on."""

    client_id: int
    """Calls with the same ID share one queue for expensive reads."""
    common_name: str
    remote: str
    sender: tuple[Metadata | None, Sender] = (None, NO_SENDER)
    """Whom the audit log names, cached while calls carry the same metadata."""


def _requires_leader(metadata: Metadata) -> bool:
    """Whether the client prefers an error to waiting for a leader."""
    return (metadata.get(b"hasleader") or metadata.get(b"grpc-metadata-hasleader")) == b"true"


def _refuse(call: Call, error: Exception) -> None:
    if isinstance(call, GuardedCall):
        call.refuse(to_api_error(error))
    else:
        call.fail(to_api_error(error))


@changeable
class Dispatcher:
    """Routes calls to the services."""

    services: Mapping[str, object]
    """By gRPC name."""
    consensus: Consensus
    authorizer: Authorizer
    auditor: Auditor
    barrier: ReadBarrier
    turns: Turns
    limits: Limits
    counters: dict[bytes, MethodCounter]
    _streams: WeakSet[OutStream] = field(default_factory=WeakSet)
    _streams_needing_leader: WeakSet[OutStream] = field(default_factory=WeakSet)
    _snapshots: WeakSet[OutStream] = field(default_factory=WeakSet)
    _is_stopped: bool = False

    def count(self, path: bytes, size_bytes: int = 0) -> Outcome:
        """Count a call that starts. The transport reports its end to the result."""
        counter = self.counters[path]
        counter.started += 1
        counter.received_bytes += size_bytes
        is_timed = counter.to_time or counter.handling is not None
        return TimedOutcome(counter) if is_timed else counter

    def call(self, client: Client, method: Unary, metadata: Metadata, batch: Batch) -> None:
        """Serve unary calls."""
        self.turns.client = client.client_id
        if self.auditor.sink is not None:
            batch = self.auditor.wrap_batch(
                method.path, batch, self._find_sender(client, metadata)
            )
        if self.consensus.leader_id == NO_MEMBER and _requires_leader(metadata):
            for call, _, _ in batch:
                call.fail(NO_LEADER)
        elif self.authorizer.auth().enabled:
            caller = caller_of(metadata, client.common_name)
            self.authorizer.admit_batch(caller, method.level, batch, partial(self._handle, method))
        else:
            self._handle(method, batch)

    def _handle(self, method: Unary, batch: Batch) -> None:
        service = self.services[method.service]
        if method.takes_batch:
            try:
                method.handler(service, batch, _refuse)  # such as ``KVService.put``
            except Exception as error:  # noqa: BLE001 - a bug fails these calls, not their connection
                failure = to_api_error(error)
                for call, _, _ in batch:
                    call.fail(failure)
            return
        for call, message, _ in batch:
            try:
                if method.barrier is Barrier.NONE:
                    method.handler(service, call, message)
                else:
                    self._handle_after_barrier(method, call, message)
            except Exception as error:  # noqa: BLE001 - a bug fails this call, not the member
                _refuse(call, error)

    def _handle_after_barrier(self, method: Unary, call: Call, message: bytes) -> None:
        handle = partial(self._handle_if_current, method, message)
        if method.level is Level.OPEN:
            self.barrier.wait(partial(handle, call), call.fail)
        else:
            self.barrier.read(call, handle)

    def _handle_if_current(self, method: Unary, message: bytes, call: Call) -> None:
        if method.barrier is Barrier.KEYS and (refusal := self.barrier.find_stale_refusal()):
            call.fail(refusal)
        else:
            method.handler(self.services[method.service], call, message)

    def open(
        self, client: Client, method: Streamed, metadata: Metadata, stream: OutStream
    ) -> OpenCall | None:
        """Start a streaming call; None if it has ended already."""
        self.turns.client = client.client_id
        if self._is_stopped or (self.consensus.withdrawal and method.open is not SnapshotStream):
            stream.finish(STOPPED)
            return None
        (self._snapshots if method.open is SnapshotStream else self._streams).add(stream)
        if _requires_leader(metadata):
            if self.consensus.leader_id == NO_MEMBER:
                stream.finish(NO_LEADER)
                return None
            self._streams_needing_leader.add(stream)
        caller = caller_of(metadata, client.common_name)
        try:
            handler = method.open(self.services[method.service], stream, caller)
        except Exception as error:  # noqa: BLE001 - a bug fails this call, not the member
            stream.finish(to_api_error(error))
            return None
        requests = _Requests(handler, stream)
        receive: Callable[[bytes], None] = requests.handle
        if method.level is not None:
            receive = partial(self._authorize, caller, method.level, requests)
        if self.auditor.sink is not None:
            sender = self._find_sender(client, metadata)
            receive = self.auditor.wrap_stream(receive, method.path, sender)
        return OpenCall(receive, requests.refuse, requests.half_close, handler.close)

    def _authorize(
        self, caller: Caller, level: Level, requests: _Requests, message: bytes
    ) -> None:
        handle = partial(requests.handle, message)
        self.authorizer.admit(caller, level, handle, requests.stream.finish)

    def end_streams_needing_leader(self) -> None:
        for stream in list(self._streams_needing_leader):
            stream.finish(NO_LEADER)

    def stop(self) -> None:
        """End all streams with an error that sends their clients to another member."""
        self._is_stopped = True
        for stream in [*self._streams, *self._snapshots]:
            stream.finish(STOPPED)

    def end_streams_except_snapshots(self) -> None:
        for stream in list(self._streams):
            stream.finish(STOPPED)

    def _find_sender(self, client: Client, metadata: Metadata) -> Sender:
        if metadata is not client.sender[0]:
            sender = self.auditor.find_sender(
                caller_of(metadata, client.common_name), client.remote
            )
            client.sender = metadata if sender.find_again is None else None, sender
        return client.sender[1]


@frozen
class OpenCall:
    """The receiving half of a streaming call; see ``StreamHandler``."""

    receive: Callable[[bytes], None]
    refuse: Callable[[ApiError], None]
    half_close: Callable[[], None]
    close: Callable[[], None]


@changeable
class _Requests:
    """Passes a stream's requests to its handler, up to the first that is refused."""

    handler: StreamHandler
    stream: OutStream
    is_refused: bool = False

    def handle(self, message: bytes) -> None:
        if self.is_refused or not self.stream.is_open:  # the client may leave during its login
            return
        try:
            self.handler.receive(message)
        except DecodeError as malformed:
            self.refuse(to_api_error(malformed))
        except Exception as error:  # noqa: BLE001 - a bug fails this call, not the member
            self.stream.finish(to_api_error(error))

    def refuse(self, error: ApiError) -> None:
        """A request is malformed or too large: end the call once the earlier ones are answered."""
        if not self.is_refused:
            self.is_refused = True
            if not self.handler.defer_error(error):
                self.stream.finish(error)

    def half_close(self) -> None:
        if not self.is_refused:
            self.handler.half_close()
