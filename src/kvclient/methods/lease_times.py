"""Granted times of many leases, asked for together."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode

if TYPE_CHECKING:
    from kvclient.client import Client

PATH: Final = b"/etcdserverpb.Lease/LeaseTimeToLive"


def read_lease_times(client: Client, lease_ids: Sequence[int]) -> dict[int, int]:
    """Seconds by lease; those that have ended are missing.

    The first call finds an endpoint that answers, and logs in if necessary. The others go there over
    one connection, without waiting for each other.

    Raises:
        RequestError, Unavailable: see ``Client.call``.
    """
    if not lease_ids:
        return {}
    first = client.call(PATH, m.LeaseTimeToLiveRequest(lease_ids[0]), m.LeaseTimeToLiveResponse)
    times = {lease_ids[0]: first.grantedTTL}
    if len(lease_ids) > 1:
        requests = (encode(m.LeaseTimeToLiveRequest(lease_id)) for lease_id in lease_ids[1:])
        metadata = client.metadata()
        connection = client.dial()
        try:
            answers = connection.unary_many(PATH, requests, client.share_s, metadata)
            found = (decode(m.LeaseTimeToLiveResponse, answer) for answer in answers)
            times.update({answer.ID: answer.grantedTTL for answer in found})
        finally:
            connection.close()
    # Not by the time that is left: at an etcd that takes no writes, leases outlive that.
    return {lease_id: seconds for lease_id, seconds in times.items() if seconds > 0}
