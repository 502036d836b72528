"""Relation data of the endpoints `db` and `proxy`.

Both are old interfaces with unit scope: every unit publishes the same content in its own bag,
because a consumer reads whichever it meets first. The form is in `lib/charms/etcd/v0`.
"""

from collections.abc import Iterable, Mapping

from etcd_charm.cluster.facts import ClusterView, Facts, name_member


def list_client_urls(view: ClusterView) -> tuple[str, ...]:
    """Return the client URLs of all voters, sorted as texts: equal on every unit."""
    return tuple(sorted({url for _, url in _list_endpoints(view)}))


def _list_endpoints(view: ClusterView) -> list[tuple[str, str]]:
    """Return names and client URLs of the voters. No client is sent to another cluster."""
    pairs = ((voter.name, url) for voter in view.voters for url in voter.client_urls)
    return [(name, url) for name, url in pairs if url not in view.foreign_urls]


def list_application_urls(facts: Facts) -> tuple[str, ...]:
    """Return the client URLs of all voters in the space of `etcd-client`, sorted as texts."""
    if facts.view is None:
        return ()
    addresses = {name_member(peer.unit): peer.applications_address for peer in facts.peers}
    addresses[name_member(facts.unit)] = facts.clients.applications_address
    return _move_all(facts.view, addresses)


def list_public_urls(facts: Facts) -> tuple[str, ...]:
    """Return the client URLs of all voters, at their public addresses where they have one."""
    if facts.view is None:
        return ()
    addresses = {name_member(peer.unit): peer.public_address for peer in facts.peers}
    addresses[name_member(facts.unit)] = facts.clients.public_address
    return _move_all(facts.view, addresses)


def _move_all(view: ClusterView, addresses: Mapping[str, str]) -> tuple[str, ...]:
    urls = {_move(url, addresses.get(name, "")) for name, url in _list_endpoints(view)}
    return tuple(sorted(urls))


def _move(url: str, address: str) -> str:
    """Return a URL with another host, if there is one."""
    if not address:
        return url
    host = f"[{address}]" if ":" in address else address
    return f"{url.partition('://')[0]}://{host}:{url.rpartition(':')[2]}"


def list_peer_pairs(view: ClusterView) -> tuple[str, ...]:
    """Return `name=peer_url` of all voters that ever started, sorted."""
    pairs: Iterable[str] = (
        f"{voter.name}={url}" for voter in view.voters if voter.name for url in voter.peer_urls
    )
    return tuple(sorted(set(pairs)))


def list_client_pairs(view: ClusterView) -> tuple[str, ...]:
    """Return `name=client_url` of all voters that ever started, sorted."""
    return tuple(sorted({f"{name}={url}" for name, url in _list_endpoints(view) if name}))


def list_served_ports(facts: Facts) -> frozenset[int]:
    """Return the ports at which members are to be reached or still are; none if it is unknown.

    Members follow a changed port one after another, and each listens at the former one too.
    """
    if facts.view is None or not facts.view.has_quorum:
        return frozenset()
    members = facts.view.members
    urls = [url for member in members for url in (*member.peer_urls, *member.client_urls)]
    urls += [facts.peer_url, facts.client_url, facts.serving_url]
    return frozenset(int(url.rpartition(":")[2]) for url in urls if url)


def is_publishable(view: ClusterView | None) -> bool:
    """Whether consumers may get the connection details: the list is current and has voters."""
    return view is not None and view.has_quorum and bool(list_client_urls(view))
