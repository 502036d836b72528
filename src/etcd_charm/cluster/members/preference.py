"""Leadership by availability zone: the option `leader-zone`.

A write takes one round trip less when the leader is where it comes from. The leader's own unit hands
over, and only while every member answers, so that a lost zone never costs more than an election.
"""

from etcd_charm.cluster.facts import Facts, MemberView, number_of
from etcd_charm.cluster.members.rollout import are_others_healthy


def choose_transferee(facts: Facts) -> MemberView | None:
    """Return the member that is to lead instead of this unit's, if any."""
    wanted, view, own = facts.settings.leader_zone, facts.view, facts.member
    if not wanted or facts.zone == wanted or view is None or own is None:
        return None
    if view.leader_id != own.member_id or not are_others_healthy(facts):
        return None
    there = sorted(
        (peer for peer in facts.peers if peer.zone == wanted and not peer.has_bad_disk),
        key=lambda peer: number_of(peer.unit),
    )
    voters = {member.member_id: member for member in view.voters if member.is_sound}
    return next((voters[peer.member_id] for peer in there if peer.member_id in voters), None)


def is_zone_unknown(facts: Facts) -> bool:
    """Whether no unit is in the zone that the option names."""
    zones = {facts.zone, *(peer.zone for peer in facts.peers)}
    return bool(facts.settings.leader_zone) and facts.settings.leader_zone not in zones
