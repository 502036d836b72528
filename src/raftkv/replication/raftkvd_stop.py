"""How writes to a raftkvd are stopped: by a call, after which it waits for its successor for a while.

Each attempt has a number, and the next one makes it void. So whoever leads the standby after a member
that died in a switch can let the primary go on at once, and no former leader can end what is new.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Sequence
from typing import Final, TypeVar

from etcdwire.errors import NOT_CAPABLE
from etcdwire.own_services import standby as api
from etcdwire.protobuf import Message
from kvclient import Client, KvClientError, RequestError, Unavailable
from raftkv.replica.state.standby import VOID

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
_NO_ATTEMPT: Final = (1 << 63) - 1
"""Attempts have the index of an entry for their number."""
_LAPSED: Final = (
    "the primary waits for this promotion no longer: another one came between, or this one took too "
    "long. See `standby status`"
)


class UnconfirmedError(Exception):
    """The primary may have stopped for good, and it is not known yet whether this standby took over."""


def announce(client: Client) -> None:
    """Tell every endpoint that it is followed: its leader then prepares the cluster."""
    path, request = api.SERVICE + b"StandbyStatus", api.StandbyStatusRequest(is_standby=True)
    for endpoint in client.endpoints:
        with contextlib.suppress(KvClientError):  # one that is down hears of it later
            client.call(
                path, request, api.StandbyStatusResponse, endpoint=endpoint, timeout_s=ANNOUNCE_S
            )


def call_when_prepared(
    client: Client, method: bytes, request: Message, response: type[_Answer]
) -> _Answer:
    """Send what only members understand that may follow or be followed; first make them prepare."""
    deadline = time.monotonic() + PREPARED_S
    while True:
        try:
            return client.call(api.SERVICE + method, request, response, is_write=True)
        except KvClientError as error:
            if NOT_CAPABLE.message not in error.message:
                raise
            if time.monotonic() > deadline:
                raise Unavailable(UNPREPARED, error.endpoint) from None
            announce(client)
            time.sleep(RETRY_S)


def demand_prepared(client: Client) -> None:
    """See whether a raftkvd could be stopped, by a command that is void.

    Raises:
        KvClientError: it could not.
    """
    request = api.RetireRequest(_NO_ATTEMPT, go_on=True)
    try:
        call_when_prepared(client, b"Retire", request, api.RetireResponse)
    except RequestError as error:
        if error.message != VOID.message:
            raise


class StoppedRaftkvd:
    """A raftkvd that takes no writes from now on, for a switch."""

    def __init__(self, client: Client, client_urls: Sequence[str], cluster_id: int) -> None:
        """Stop it in favour of a cluster.

        Raises:
            KvClientError: it is an etcd (UNIMPLEMENTED), did not answer, or takes no writes itself.
        """
        self._client = client
        request = api.HandOverRequest(",".join(client_urls), cluster_id)
        answer = call_when_prepared(client, b"HandOver", request, api.HandOverResponse)
        self.number = answer.number

    def retire(self) -> None:
        """For good.

        Raises:
            KvClientError: it has gone on meanwhile, or stopped for another attempt.
            UnconfirmedError: it did not answer, and may have retired.
        """
        try:
            self._end(go_on=False)
        except Unavailable as error:
            raise UnconfirmedError(
                f"the primary was told to retire, and did not answer: {error}"
            ) from None
        except RequestError as error:
            if error.message != VOID.message:
                raise
            raise KvClientError(_LAPSED) from None

    def go_on(self) -> None:
        """Take writes again; should this not arrive, it does so by itself."""
        with contextlib.suppress(KvClientError):
            self._end(go_on=True)

    def _end(self, *, go_on: bool) -> None:
        request = api.RetireRequest(self.number, go_on)
        self._client.call(api.SERVICE + b"Retire", request, api.RetireResponse, is_write=True)
