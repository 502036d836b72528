"""What archivers and standbys ask of a cluster that may take no writes: it follows, or has retired."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from etcdwire.errors import Code
from etcdwire.own_services import standby as m
from kvclient.errors import RequestError
from kvclient.methods.lease_times import read_lease_times

if TYPE_CHECKING:
    from kvclient.client import Client


def read_status(client: Client) -> m.StandbyStatusResponse | None:
    """What a cluster says of its part; None for an etcd."""
    path, request = m.SERVICE + b"StandbyStatus", m.StandbyStatusRequest()
    try:
        return client.call(path, request, m.StandbyStatusResponse)
    except RequestError as error:
        if error.code != Code.UNIMPLEMENTED:
            raise
        return None


def read_part(client: Client) -> m.StandbyStatusResponse:
    """Whether a cluster follows or has retired; no phase where it does not say, as etcd."""
    try:
        return read_status(client) or m.StandbyStatusResponse()
    except RequestError:
        return m.StandbyStatusResponse()


def read_grants(client: Client, lease_ids: Sequence[int]) -> tuple[dict[int, int], list[int]]:
    """Seconds by lease, without those that have ended; and the leases of which that may be a guess.

    Raises:
        RequestError, Unavailable: see ``Client.call``.
    """
    try:
        times = read_lease_times(client, lease_ids)
    except RequestError:
        if read_part(client).phase != "retired":
            raise
        request = m.GrantsRequest(list(lease_ids))
        seconds = client.call(m.SERVICE + b"Grants", request, m.GrantsResponse).seconds
        return {lease: time for lease, time in zip(lease_ids, seconds, strict=True) if time}, []
    unsure = [lease for lease, time in times.items() if time == m.UNKNOWN_TTL_S]
    return times, unsure if unsure and read_part(client).phase == "following" else []
