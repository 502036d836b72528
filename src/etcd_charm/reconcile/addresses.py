"""Addresses of this unit: where it listens, and what it advertises.

Spaces and bindings decide. Within its binding a member keeps its address as long as the machine has
it: Juju may name a floating address or another order of addresses any day. It moves when the
endpoint was bound to another space (`juju bind`), or when the machine lost the address.
"""

from collections.abc import Mapping
from dataclasses import replace

import ops

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.settings import is_host
from etcd_charm.reconcile.relations import bags
from etcd_charm.reconcile.relations.endpoints import list_relations
from etcd_charm.workload.engines.config_files import unbracket
from etcd_charm.workload.engines.interface import Addresses
from etcd_charm.workload.machine import host

PEER_BINDING = "cluster"
CLIENT_BINDING = "db"
APPLICATIONS = "etcd-client"
"""Its space may be another one. It counts as soon as somebody is related."""


def read_addresses(model: ops.Model, shown: Mapping[str, str], public: str) -> Addresses:
    """Return the addresses of both planes.

    `shown` is this unit's own databag, which holds the addresses that the member has.
    `public` is the unit's public address, or empty if it is unknown.

    Raises:
        Retry: while there is no address.
    """
    url = shown.get(bags.PEER_URL, "").removeprefix("https://")
    peer, peer_bind = _read_binding(model, PEER_BINDING, unbracket(url.rpartition(":")[0]))
    client, client_bind = _read_binding(model, CLIENT_BINDING, shown.get(bags.ADDRESS, ""))
    own = Addresses(peer=peer, client=client, peer_bind=peer_bind, client_bind=client_bind)
    public = public or shown.get(bags.PUBLIC, "")
    if public != client and is_host(public):
        own = replace(own, public=public)
    if not list_relations(model, APPLICATIONS):
        return own
    address, bind = _read_binding(model, APPLICATIONS, shown.get(bags.APPLICATIONS, ""))
    if client in _list_addresses(_find_network(model, APPLICATIONS)):
        return own
    return replace(own, applications=address, applications_bind=bind)


def is_reached_publicly(relation: ops.Relation, unit: ops.Unit, addresses: Addresses) -> bool:
    """Whether Juju gives a relation the public address.

    Juju 3.6 does so across models, unless the endpoint is bound to a space. It decides alike for all
    units, which cannot read each other's databags here.
    """
    return (
        bool(addresses.public) and relation.data[unit].get("ingress-address") == addresses.public
    )


def _read_binding(model: ops.Model, endpoint: str, present: str) -> tuple[str, str]:
    """Return the address for others and the one to listen at."""
    network = _find_network(model, endpoint)
    ingress, bind = network.ingress_address, network.bind_address
    if ingress is None and bind is None:
        raise Retry(f"no address for {endpoint} yet")
    chosen = str(ingress or bind), str(bind or ingress)
    if present in ("", chosen[0]):
        return chosen
    listed = {str(interface.address) for interface in network.interfaces}
    if present in listed:
        return present, present
    if present in map(str, network.ingress_addresses):
        return present, chosen[1]
    own = host.list_addresses()
    has_moved = chosen[1] in own and chosen[1] in listed
    return chosen if has_moved or present not in own else (present, present)


def _find_network(model: ops.Model, endpoint: str) -> ops.Network:
    binding = model.get_binding(endpoint)
    if binding is None:
        raise Retry(f"no network for {endpoint} yet")
    try:
        return binding.network
    except ops.ModelError as error:
        raise Retry(f"no network for {endpoint} yet") from error


def _list_addresses(network: ops.Network) -> set[str]:
    listed = {str(interface.address) for interface in network.interfaces}
    return listed | set(map(str, network.ingress_addresses))
