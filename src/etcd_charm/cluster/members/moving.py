"""A member announces a new address or port only after another unit has reached it there.

Only a quorum changes the member list. Members that are listed behind a firewall have none, so no
option could bring them back. Connections to the former place stand until the next restart, so the
first member that moves shows nothing of it either.

Each unit therefore tries where the others are about to move to, and shows what it has reached.
"""

from etcd_charm.cluster.facts import Facts, MemberView, name_member
from etcd_charm.cluster.urls import host_of


def list_moves(facts: Facts) -> frozenset[str]:
    """Return the URLs that other units show, and that their members are not listed with yet."""
    members = facts.view.members if facts.view else ()
    listed = {member.name: member.peer_urls for member in members}
    return frozenset(
        peer.peer_url
        for peer in facts.peers
        if peer.unit in facts.units_alive
        and peer.peer_url
        and peer.peer_url not in listed.get(name_member(peer.unit), (peer.peer_url,))
    )


def choose_announced_url(facts: Facts) -> str:
    """Return the URL to list this member with.

    The engines refuse a URL that another member still has, so machines that have swapped addresses would
    wait for each other. A zero before the port makes another URL for the same place.
    """
    others = [one for one in facts.view.members if one != facts.member] if facts.view else []
    if not any(facts.peer_url in one.peer_urls for one in others):
        return facts.peer_url
    host, _, port = facts.peer_url.rpartition(":")
    return f"{host}:0{port}"


def is_unreached(facts: Facts) -> bool:
    """Whether this member stays where it is listed, because no other unit has reached its new place.

    That holds as well while this member or another voter takes no part: it may be back in a moment.
    A learner that takes none may be waiting for this very move.
    """
    own = facts.member
    if facts.view is None or own is None or facts.peer_url in own.peer_urls:
        return False
    present = {one.name for one in facts.view.members if one.takes_part or not one.is_learner}
    others = [
        peer
        for peer in facts.peers
        if peer.unit in facts.units_alive and name_member(peer.unit) in present
    ]
    if not others:
        return _awaits_leavers(facts, own)
    return not any(facts.peer_url in peer.reached for peer in others)


def _awaits_leavers(facts: Facts, own: MemberView) -> bool:
    """Whether only units that leave could try the new port. They try nothing, and still vote.

    A learner, or a member whose former address may be lost, moves all the same: they may wait for it.
    """
    if facts.view is None or own.is_learner:
        return False
    leaving = set(map(name_member, facts.units_known - facts.units_alive - {facts.unit}))
    is_same_host = host_of(facts.peer_url) in map(host_of, own.peer_urls)
    return is_same_host and any(voter.name in leaving for voter in facts.view.voters)
