"""The choice of the next leader, when this one stops or its disk is full."""

from __future__ import annotations

from raftkv.api.interfaces import Consensus, PeerHealth, list_reachable
from raftkv.values import NO_MEMBER, MemberId


def choose_transferee(consensus: Consensus, peers: PeerHealth) -> MemberId:
    """Return the most caught-up of the responsive voters, or ``NO_MEMBER``."""
    reached = list_reachable(
        consensus, peers
    )  # nobody is active for a round trip after each quorum check
    ranks = [
        (member in reached, known.is_active, known.match, member)
        for member, known in consensus.status.progress().items()
        if member in consensus.membership.voters and (known.is_active or member in reached)
    ]
    return max(ranks)[-1] if ranks else NO_MEMBER
