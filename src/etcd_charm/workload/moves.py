"""A member that moves to another address or port.

Members and clients follow one after another. So its configuration names its former place too, until
the cluster's member list has the new one, and its certificates name that as well. That holds however
the engine comes to start: a machine may lose power between a change of an option and the member's
turn to restart, and members that all listened only where nobody looks for them would never elect a
leader, which alone can change the list.
"""

from dataclasses import replace
from typing import Final
from urllib.parse import urlsplit

from etcd_charm.cluster.facts import ClusterView
from etcd_charm.cluster.notices import Notice
from etcd_charm.cluster.settings import Problem, Settings
from etcd_charm.workload.engines.interface import Addresses, Wanted
from etcd_charm.workload.machine import host, listeners
from etcd_charm.workload.machine.state import AddressState, StatePart, StateStore
from etcdwire.data_classes import frozen


@frozen
class FormerListeners:
    """Where it listened for clients and for members; port 0 for nowhere."""

    client_port: int = 0
    peer_port: int = 0
    client_bind: str = ""
    """Empty for the present address."""
    peer_bind: str = ""
    shared: frozenset[int] = frozenset()
    """Those of the two ports that another program has at some address: not for all interfaces."""


NOWHERE: Final = FormerListeners()


def find_former(known: AddressState, wanted: Wanted) -> FormerListeners:
    """Return where clients and members may still look for this one, other than where it is to be.

    A place that the machine has lost, or that another program has taken, is left out.
    """
    settings, addresses = wanted.settings, wanted.addresses
    client_port, peer_port = known.serving_ports
    client_bind, peer_bind = known.serving_binds
    present = (
        settings.client_port,
        settings.peer_port,
        addresses.client_bind,
        addresses.peer_bind,
    )
    has_announced = known.announced_url in ("", wanted.peer_url)
    if has_announced and (client_port, peer_port, client_bind, peer_bind) == present:
        return NOWHERE
    own = host.list_addresses()
    if known.announced_url == wanted.peer_url:
        peer_port, peer_bind = settings.peer_port, addresses.peer_bind
    elif known.announced_url:
        announced = urlsplit(known.announced_url)
        peer_port = announced.port or peer_port
        # A translated address is none of the machine's: then it is where it listened last.
        peer_bind = announced.hostname if announced.hostname in own else peer_bind
    client_bind, peer_bind = (bind if bind in own else "" for bind in (client_bind, peer_bind))
    taken = listeners.list_taken()
    clients = {client_bind or addresses.client_bind, listeners.LOOPBACK}
    peers = {peer_bind or addresses.peer_bind}
    return FormerListeners(
        0 if listeners.is_taken(client_port, clients, taken) else client_port,
        0 if listeners.is_taken(peer_port, peers, taken) else peer_port,
        client_bind,
        peer_bind,
        shared=frozenset(port for _, port in taken) & {client_port, peer_port},
    )


def find_clash(known: AddressState, settings: Settings) -> tuple[Problem, ...]:
    """Find a port for clients at which other members still look for this one.

    It cannot take both. Of two members neither leads without the other, so nobody could change the
    member list. The same holds for more of them once their machines have lost power together.
    """
    port = urlsplit(known.announced_url).port
    if len(known.last_known_endpoints) <= 1 or port is None or settings.peer_port == port:
        return ()
    reason = (
        f"members use {port} until now: set management_port first, and this once they have moved"
    )
    options = (("port", settings.client_port), (settings.legacy_option, settings.legacy_port))
    return tuple(Problem(option, reason) for option, wanted in options if wanted == port)


def note_places(store: StateStore, view: ClusterView, wanted: Wanted | None) -> None:
    """Remember where the member list has the clients' URLs, and where members reach this one."""
    known = store.addresses.load()
    if view.has_quorum:
        endpoints = tuple(sorted(url for member in view.members for url in member.client_urls))
        store.addresses.note(last_known_endpoints=endpoints, last_known_cluster_id=view.cluster_id)
    if wanted is None:
        return
    urls = next((m.peer_urls for m in view.members if m.name == wanted.member_name), ())
    announced = wanted.peer_url if wanted.peer_url in urls else next(iter(urls), "")
    if announced not in ("", known.announced_url):
        store.addresses.note(announced_url=announced)
        is_same_cluster = view.has_quorum and view.cluster_id == known.last_known_cluster_id
        if is_same_cluster and known.announced_url == wanted.peer_url:
            store.add_notice(Notice.PEER_URL)


def has_lost_address(known: AddressState, wanted: Wanted | None) -> bool:
    """Whether the member was started for an address that Juju and the machine have both given up."""
    if wanted is None:
        return False
    present = (wanted.addresses.client, wanted.addresses.peer)
    return any(map(_is_lost, set(known.serving_addresses[:2]).difference(present)))


def is_listed_elsewhere(known: AddressState) -> bool:
    """Whether the member list last had this member at an address that it has lost."""
    listed = urlsplit(known.announced_url).hostname or ""
    return listed not in ("", *known.serving_addresses) and _is_lost(listed)


def _is_lost(address: str) -> bool:
    own = host.list_addresses()
    return bool(own) and address not in own


def add_former(known: AddressState, addresses: Addresses) -> Addresses:
    """Add where members and clients may still go."""
    starts = (known.serving_addresses, known.former_addresses)
    peers = {
        urlsplit(known.announced_url).hostname or "",
        *(start[1] for start in starts if start),
    }
    peers -= {"", addresses.peer}
    former = peers.union(*starts) - {"", *addresses.served}
    own = host.list_addresses() if former or peers else frozenset()
    return replace(
        addresses, former=tuple(sorted(former & own)), former_peers=tuple(sorted(peers & own))
    )


def record_start(part: StatePart[AddressState], wanted: Wanted) -> None:
    """Record where a member that is about to start will listen."""
    addresses, settings = wanted.addresses, wanted.settings
    part.change(
        serving_url=wanted.client_url,
        serving_ports=(settings.client_port, settings.peer_port),
        serving_binds=(addresses.client_bind, addresses.peer_bind),
        serving_addresses=(addresses.client, addresses.peer, addresses.applications),
        former_addresses=part.load().serving_addresses,
    )
