"""``grpc.health.v1.Health``: what load balancers and clients of gRPC ask. As in etcd it needs no login.

The one name that is known is the empty one: all services. It is served for as long as there is somebody
to answer; whether a quorum is there ``/health`` and ``/readyz`` tell.
"""

from __future__ import annotations

import enum
from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.errors import ApiError, Code
from etcdwire.protobuf import Message, decode, encode, of
from raftkv.api.access import Caller
from raftkv.api.calls import Call, OutStream, StreamHandler

SERVICE: Final = b"/grpc.health.v1.Health/"


class Status(enum.IntEnum):
    """``ServingStatus``."""

    SERVING = 1
    SERVICE_UNKNOWN = 3


@changeable
class HealthCheckRequest(Message):
    """About which service."""

    service: str = of(1, "string")


@changeable
class HealthCheckResponse(Message):
    """How it is."""

    status: int = of(1, "int32")


def check(_service: None, call: Call, data: bytes) -> None:
    """Answer once."""
    if decode(HealthCheckRequest, data).service:
        call.fail(ApiError(Code.NOT_FOUND, "unknown service"))
    else:
        call.ok(encode(HealthCheckResponse(Status.SERVING)))


class HealthStream(StreamHandler):
    """One Watch call. The status stays the same until the member stops."""

    def __init__(self, _service: None, stream: OutStream, _caller: Caller) -> None:
        self._stream = stream

    def receive(self, data: bytes) -> None:
        is_unknown = bool(decode(HealthCheckRequest, data).service)
        status = Status.SERVICE_UNKNOWN if is_unknown else Status.SERVING
        self._stream.send(encode(HealthCheckResponse(status)))
