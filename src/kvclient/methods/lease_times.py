"""Granted times of many leases, asked for together."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from typing import TYPE_CHECKING, Final

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from kvclient.errors import Unavailable

if TYPE_CHECKING:
    from kvclient.client import Client

PATH: Final = b"/etcdserverpb.Lease/LeaseTimeToLive"


def read_lease_times(client: Client, lease_ids: Sequence[int]) -> dict[int, int]:
    """Seconds by lease; those that have ended are missing.

    The first call finds an endpoint that answers, and logs in if necessary. The others go there over
    one connection, without waiting for each other. If that takes no more calls, as nginx after 1,000,
    the rest goes over a new one.

    Raises:
        RequestError, Unavailable: see ``Client.call``.
    """
    if not lease_ids:
        return {}
    first = client.call(PATH, m.LeaseTimeToLiveRequest(lease_ids[0]), m.LeaseTimeToLiveResponse)
    times = {lease_ids[0]: first.grantedTTL}
    count = 1
    while count < len(lease_ids):
        requests = (encode(m.LeaseTimeToLiveRequest(lease_id)) for lease_id in lease_ids[count:])
        metadata, before = client.metadata(), count
        with closing(client.dial()) as connection:
            try:
                for body in connection.unary_many(PATH, requests, client.share_s, metadata):
                    answer = decode(m.LeaseTimeToLiveResponse, body)
                    times[answer.ID], count = answer.grantedTTL, count + 1
            except Unavailable as error:
                if not error.is_untouched or count == before:
                    raise
    # Not by the time that is left: at an etcd that takes no writes, leases outlive that.
    return {lease_id: seconds for lease_id, seconds in times.items() if seconds > 0}
