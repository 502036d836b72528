"""The one way into the v3 API, for gRPC, JSON and WebSockets alike.

A transport decodes a request, finds its method in ``services`` and passes it here. The dispatcher
counts and audits the call, checks for a leader, authorizes the caller and runs the handler. It turns
every exception into the call's error. ``batches`` takes many simple calls at once.

A call ends alike on every transport: at its deadline, at a shutdown, when a message is too large, and
when a malformed message follows valid ones, which are served first.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from etcdwire.errors import NO_LEADER, STOPPED, ApiError, Code, internal_error
from etcdwire.protobuf import DecodeError
from raftkv.api.access import Caller, GuardedCall, Level, Method, admit, caller_of
from raftkv.api.audit.calls import audit, audit_messages, sender_of
from raftkv.api.audit.lines import NO_SENDER, PUT, Sender
from raftkv.api.audit.puts import AuditedPut
from raftkv.api.calls import Call, OutStream, StreamHandler, undecodable
from raftkv.api.host import Host
from raftkv.api.measures.counters import Outcome, TimedOutcome
from raftkv.api.services import Streamed, Unary
from raftkv.values import NO_MEMBER

_LOG: Final = logging.getLogger("raftkv.api")
DEADLINE_EXCEEDED: Final = ApiError(Code.DEADLINE_EXCEEDED, "context deadline exceeded")

Metadata = dict[bytes, bytes]
"""gRPC metadata or HTTP headers, with lower-case names."""


class Client(Protocol):
    """The connection that a request arrives on."""

    @property
    def common_name(self) -> str:
        """The CN of the client's certificate; empty unless the listener requires one."""

    @property
    def remote(self) -> str:
        """The client's address."""


def _requires_leader(metadata: Metadata) -> bool:
    """Whether the client prefers an error to waiting for a leader."""
    return (metadata.get(b"hasleader") or metadata.get(b"grpc-metadata-hasleader")) == b"true"


def _to_api_error(error: Exception, path: bytes) -> ApiError:
    if isinstance(error, ApiError):
        return error
    if isinstance(error, DecodeError):
        return undecodable(error)
    _LOG.error("call %s failed", path.decode(), exc_info=error)
    return internal_error(error)


class Dispatcher:
    """Serves the calls of one client."""

    __slots__ = ("_client", "_client_id", "_host", "_sender", "_sender_metadata")

    def __init__(self, host: Host, client: Client, client_id: int) -> None:
        """``client_id``: calls with the same number share one queue for expensive reads."""
        self._host = host
        self._client = client
        self._client_id = client_id
        self._sender = NO_SENDER
        self._sender_metadata: Metadata | None = None

    def count(self, path: bytes, size_bytes: int = 0) -> Outcome:
        """Count a call that starts. The transport reports its end to the result."""
        counter = self._host.metrics.methods[path]
        counter.started += 1
        counter.received_bytes += size_bytes
        is_timed = counter.to_time or counter.handling is not None
        return TimedOutcome(counter) if is_timed else counter

    def call(self, method: Unary, metadata: Metadata, call: Call, message: bytes) -> None:
        """Serve a unary call."""
        host = self._host
        host.turns.client = self._client_id
        served: Method = method
        sink = host.audit
        if sink is not None:
            sender = self.find_sender(metadata)
            if method.path == PUT:
                call = served = AuditedPut(call, sink, message, sender, time.time())
            else:
                call = audit(host, call, method.path, message, sender)
        try:
            if host.leader_id == NO_MEMBER and _requires_leader(metadata):
                call.fail(NO_LEADER)
            elif host.machine.auth.enabled:
                caller = self.find_caller(metadata)
                GuardedCall(host, call, caller, served, message).run()
            else:
                served.handler(host, call, message)
        except Exception as error:  # noqa: BLE001 - a bug fails this call, not the member
            call.fail(_to_api_error(error, method.path))

    def open(self, method: Streamed, metadata: Metadata, stream: OutStream) -> OpenCall | None:
        """Start a streaming call; None if it has ended already."""
        host = self._host
        host.turns.client = self._client_id
        if host.open_streams.is_stopped:
            stream.finish(STOPPED)
            return None
        host.open_streams.add(stream)
        if _requires_leader(metadata):
            if host.leader_id == NO_MEMBER:
                stream.finish(NO_LEADER)
                return None
            host.streams_needing_leader.add(stream)
        caller = self.find_caller(metadata)
        try:
            handler = method.open(host, stream, caller)
        except Exception as error:  # noqa: BLE001 - a bug fails this call, not the member
            stream.finish(_to_api_error(error, method.path))
            return None
        requests = _Requests(handler, stream, method.path)
        handle, level = requests.handle, method.level

        def authorize(level: Level, message: bytes) -> None:
            admit(host, caller, level, partial(handle, message), stream.finish)

        receive: Callable[[bytes], None] = handle if level is None else partial(authorize, level)
        if host.audit is not None:
            receive = audit_messages(host, receive, method.path, self.find_sender(metadata))
        return OpenCall(receive, requests)

    def find_caller(self, metadata: Metadata) -> Caller:
        """Return what a call says about who sent it."""
        return caller_of(metadata, self._client.common_name)

    def find_sender(self, metadata: Metadata) -> Sender:
        """Return whom the audit log names; cached while calls carry the same metadata."""
        if metadata is not self._sender_metadata:
            caller = self.find_caller(metadata)
            self._sender = sender_of(self._host, caller, self._client.remote)
            self._sender_metadata = metadata if self._sender.find_again is None else None
        return self._sender


class OpenCall:
    """The receiving half of a streaming call; see ``StreamHandler``."""

    __slots__ = ("close", "half_close", "receive", "refuse")

    def __init__(self, receive: Callable[[bytes], None], requests: _Requests) -> None:
        self.receive = receive
        self.refuse = requests.refuse
        self.half_close = requests.half_close
        self.close = requests.handler.close


class _Requests:
    """Passes a stream's requests to its handler, up to the first that is refused."""

    __slots__ = ("_is_refused", "_path", "_stream", "handler")

    def __init__(self, handler: StreamHandler, stream: OutStream, path: bytes) -> None:
        self.handler = handler
        self._stream = stream
        self._path = path
        self._is_refused = False

    def handle(self, message: bytes) -> None:
        if self._is_refused or not self._stream.is_open:  # the client may leave during its login
            return
        try:
            self.handler.receive(message)
        except DecodeError as error:
            self.refuse(undecodable(error))
        except Exception as error:  # noqa: BLE001 - a bug fails this call, not the member
            self._stream.finish(_to_api_error(error, self._path))

    def refuse(self, error: ApiError) -> None:
        """A request is malformed or too large: end the call once the earlier ones are answered."""
        if not self._is_refused:
            self._is_refused = True
            if not self.handler.defer_error(error):
                self._stream.finish(error)

    def half_close(self) -> None:
        if not self._is_refused:
            self.handler.half_close()
