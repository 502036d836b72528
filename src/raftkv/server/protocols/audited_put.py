"""A put over gRPC beside an audit log.

Most logged calls are such. Key and revision reach the log from where they are known anyway: decoding
request and answer again would cost more than making the line.
"""

from __future__ import annotations

import time
from typing import Final

from etcdwire.errors import ApiError
from raftkv.api.audit.lines import PUT, AuditSink, Sender, request_of_put
from raftkv.api.calls import Call, WriteWaiter, note_done, propose_as
from raftkv.api.host import Host
from raftkv.api.services import UNARY_BY_PATH
from raftkv.api.v3.kv import PUT_COMMAND, accept_put
from raftkv.server.protocols.grpc_calls import UnaryCall


class AuditedPut(UnaryCall):
    """The call, and the method that serves it (``access.Method``)."""

    __slots__ = ("began_s", "key", "message", "sender", "sink")  # cheaper without an __init__
    began_s: float
    message: bytes
    sender: Sender
    sink: AuditSink
    level: Final = UNARY_BY_PATH[PUT].level

    def handler(self, host: Host, call: Call, data: bytes) -> None:
        """Do what ``kv.put`` does; ``call`` is this one, or its guard while auth is on."""
        self.key = accept_put(host, call, data)
        waiter = _AuditedWaiter(host, call)
        waiter.put = self
        propose_as(host, call.identity, PUT_COMMAND + data, waiter)

    def fail(self, error: ApiError) -> None:
        """Answer with a status only, and log it."""
        put = b"", 0, self.sender, self.began_s, self.message, b""
        failed = request_of_put(put, time.time())
        failed.error = error.message
        self.sink.note(failed)
        super().fail(error)


class _AuditedWaiter(WriteWaiter):
    __slots__ = ("put",)
    put: AuditedPut

    def applied(self, result: object) -> None:
        """Answer, and log it."""
        if type(result) is not tuple:
            WriteWaiter.applied(self, result)
            return
        host, put = self._host, self.put
        answer = host.headers.encode(result[0], host.term) + result[1]
        put.sink.note_put((put.key, result[0], put.sender, put.began_s, put.message, answer))
        note_done(self._call)
        self._call.ok(answer)
