"""How writes to a raftkvd are stopped: by a call, after which it waits for its successor for a while.

Each attempt has a number, and the next one makes it void. So whoever leads the standby after a member
that died in a switch can let the primary go on at once, and no former leader can end what is new.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import Final

from etcdwire.own_services import standby as api
from kvclient import Client, KvClientError, RequestError, Unavailable
from raftkv.replica.state.standby import VOID
from raftkv.server.following.calls import call_when_prepared

_NO_ATTEMPT: Final = (1 << 63) - 1
"""Attempts have the index of an entry for their number."""
_LAPSED: Final = (
    "the primary waits for this promotion no longer: another one came between, or this one took too "
    "long. See `standby status`"
)


class UnconfirmedError(Exception):
    """The primary may have stopped for good, and it is not known yet whether this standby took over."""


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
