"""The fast path for auditing puts.

Most logged calls are puts. Their key and revision reach the log from the handler: decoding the request
and the response again would cost more than writing the line.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from etcdwire.errors import ApiError
from raftkv.api.audit.lines import PUT, AuditSink, Sender, request_of_put
from raftkv.api.calls import BodyWriter, Call, WriteWaiter, note_done, propose_as
from raftkv.api.host import Host
from raftkv.api.services import UNARY_BY_PATH
from raftkv.api.v3.kv import PUT_COMMAND, accept_put


def audit_failed_put(
    sink: AuditSink, message: bytes, sender: Sender, began_s: float, error: ApiError
) -> None:
    """Log a put that ended with an error."""
    failed = request_of_put((b"", 0, sender, began_s, message, b""), time.time())
    failed.error = error.message
    sink.note(failed)


class AuditedPut:
    """Both the call (``calls.Call``) and the method that serves it (``access.Method``)."""

    __slots__ = ("_call", "began_s", "key", "message", "sender", "sink")
    identity: Final = None
    level: Final = UNARY_BY_PATH[PUT].level

    def __init__(
        self, call: Call, sink: AuditSink, message: bytes, sender: Sender, began_s: float
    ) -> None:
        self._call = call
        self.sink = sink
        self.message = message
        self.sender = sender
        self.began_s = began_s

    def handler(self, host: Host, call: Call, data: bytes) -> None:
        """Do what ``kv.put`` does; ``call`` is this one, or its guard while auth is on."""
        self.key = accept_put(host, call, data)
        waiter = _AuditedWaiter(host, call)
        waiter.put = self
        propose_as(host, call.identity, PUT_COMMAND + data, waiter)

    def on_close(self, callback: Callable[[], None] | None) -> None:
        self._call.on_close(callback)

    def begin(self, length: int) -> BodyWriter | None:
        return self._call.begin(length)

    def ok(self, body: bytes) -> None:
        self._call.ok(body)

    def fail(self, error: ApiError) -> None:
        """Log the error and answer with it."""
        audit_failed_put(self.sink, self.message, self.sender, self.began_s, error)
        self._call.fail(error)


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
