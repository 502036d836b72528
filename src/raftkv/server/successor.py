"""Whom a leader hands over to when it stops, or when its disk is full."""

from __future__ import annotations

from raftkv.api.host import Host, list_reached
from raftkv.values import NO_MEMBER, MemberId


def choose_successor(host: Host) -> MemberId:
    """The most caught-up of the voters that were heard last; ``NO_MEMBER`` if none was lately."""
    reached = list_reached(host)  # nobody is active for a round trip after each quorum check
    ranks = [
        (member in reached, known.is_active, known.match, member)
        for member, known in host.progress().items()
        if member in host.membership.voters and (known.is_active or member in reached)
    ]
    return max(ranks)[-1] if ranks else NO_MEMBER
