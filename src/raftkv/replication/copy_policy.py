"""When a standby keeps its data instead of copying the cluster at its primary's address. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

from etcdwire import messages as m
from etcdwire.own_services.standby import StandbyStatusResponse
from raftkv.replica.state.standby import Phase, StandbyState
from raftkv.replication.session import ReplicaPosition


def find_loss(position: ReplicaPosition, header: m.ResponseHeader, endpoints: str) -> str:
    """Why a primary that answers so is not to take the place of what is here; empty if it may.

    One that lost its data is empty only until a client writes. A primary, or the successor of a
    retired one, had all that is here: it is known by one of its endpoints or by its ID. Who names
    another cluster, or lets this one retire in nobody's favour, gives its data up.
    """
    state, revision = position.state, header.revision
    if revision <= 1 < position.revision:
        return "the primary is empty, and may have lost its data: what is here stays"
    had_all = _is_as_before(state, endpoints) or header.cluster_id == state.source_id != 0
    if (
        state.phase in (Phase.FOLLOWING, Phase.RETIRED)
        and had_all
        and 2 * revision <= position.revision
    ):
        return (
            "the primary has no more than half of the revisions that are here, and may have lost its "
            "data: what is here stays. `standby promote --force` lets this cluster take over; "
            "`standby retire` after that gives its data up for the primary's"
        )
    return ""


def _is_as_before(state: StandbyState, endpoints: str) -> bool:
    return not set(state.other.split(",")).isdisjoint(endpoints.split(","))


def is_no_successor(position: ReplicaPosition, endpoints: str, promoted_at: int) -> bool:
    """Whether this cluster retired for another one than the one at these endpoints.

    ``--follow`` may still name the primary that it once took over from by force. A successor, and its
    own ones, are also known by ``promoted_at``, the revision at which they took over. IDs do not tell:
    clusters with the default peer URL have the same.
    """
    state = position.state
    if state.phase != Phase.RETIRED or not state.other:
        return False
    return not _is_as_before(state, endpoints) and promoted_at < position.revision


def leads_in_circle(
    position: ReplicaPosition, status: StandbyStatusResponse, endpoints: str
) -> bool:
    """Whether the endpoints that were followed now lead to another cluster, which follows them, too.

    A name or a load balancer was turned to a standby, perhaps this one: nothing new comes from there.
    """
    state = position.state
    return (
        _is_another_standby(state, status)
        and _is_as_before(state, endpoints)
        and _is_as_before(state, status.other)
    )


def leads_back(
    position: ReplicaPosition,
    status: StandbyStatusResponse,
    cluster_id: int,
    own_urls: Collection[str],
    list_its_urls: Callable[[], Iterable[str]],
) -> bool:
    """Whether who answers so is this standby itself, or follows it.

    A copy would bring nothing new. And once one of itself has begun, no later leader can complete it.
    ``list_its_urls``: those that it advertises, as standbys with the default peer URL have equal IDs.
    """
    if not _is_another_standby(position.state, status):
        return False
    urls, header = set(own_urls), status.header or m.ResponseHeader()
    if not urls.isdisjoint(status.other.split(",")):
        return True
    return header.cluster_id == cluster_id and not urls.isdisjoint(list_its_urls())


def _is_another_standby(state: StandbyState, status: StandbyStatusResponse) -> bool:
    """Whether a complete copy is here, and a standby answers that it was not made of."""
    header = status.header or m.ResponseHeader()
    return (
        state.phase == Phase.FOLLOWING
        and status.phase == "following"
        and header.cluster_id != state.source_id
    )
