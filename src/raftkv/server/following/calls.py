"""Calls of the service ``raftkv.Standby``, which a primary has if it is one of us."""

from __future__ import annotations

import contextlib
import time
from typing import Final, TypeVar

from etcdwire.errors import NOT_CAPABLE
from etcdwire.own_services import standby as m
from etcdwire.protobuf import Message
from kvclient import Client, KvClientError, Unavailable

RETRY_S: Final = 0.2
ANNOUNCE_S: Final = 1.0
"""One that does not answer keeps nobody waiting for longer."""
PREPARED_S: Final = 5.0
"""Within some election timeouts a cluster's leader raises its level."""
UNPREPARED: Final = (
    f"{NOT_CAPABLE.message}: only its leader prepares a cluster for this, once all members are upgraded: "
    "name all of its members in --follow or --endpoints"
)
_Answer = TypeVar("_Answer", bound=Message)


def announce(client: Client) -> None:
    """Tell every endpoint that it is followed: its leader then prepares the cluster."""
    path, request = m.SERVICE + b"StandbyStatus", m.StandbyStatusRequest(is_standby=True)
    for endpoint in client.endpoints:
        with contextlib.suppress(KvClientError):  # one that is down hears of it later
            client.call(
                path, request, m.StandbyStatusResponse, endpoint=endpoint, timeout_s=ANNOUNCE_S
            )


def call_when_prepared(
    client: Client, method: bytes, request: Message, response: type[_Answer]
) -> _Answer:
    """Send what only members understand that may follow or be followed; first make them prepare."""
    deadline = time.monotonic() + PREPARED_S
    while True:
        try:
            return client.call(m.SERVICE + method, request, response, is_write=True)
        except KvClientError as error:
            if NOT_CAPABLE.message not in error.message:
                raise
            if time.monotonic() > deadline:
                raise Unavailable(UNPREPARED, error.endpoint) from None
            announce(client)
            time.sleep(RETRY_S)
