"""Rolling restarts: one member at a time, while all others are healthy.

A new configuration or engine takes effect in such a restart only: until then the machine starts what
it has. `guard` lists the restarts that need no turn.
"""

from etcd_charm.cluster.facts import Facts, MemberView, name_member
from etcd_charm.cluster.interfaces.access import UNKNOWN, is_about_to_follow
from etcd_charm.cluster.members import guard, refresh
from etcd_charm.cluster.members.turns import holds_turn
from etcd_charm.cluster.operations.trial import decisions as trial
from etcd_charm.cluster.steps import RestartMember, Step, Waiting, WokenBy
from etcdwire.data_classes import frozen

UNHEALTHY_RETRY_S = 10
"""Another member may be in the middle of its own restart."""
TURN_COMMIT_S = 1
"""A turn that the leader grants itself is committed at the end of the hook."""


@frozen
class RestartDecision:
    """What becomes of a wanted restart in this hook."""

    step: Step | None = None
    wanted: str = ""
    waiting: Waiting | None = None


def decide_restart(facts: Facts) -> RestartDecision:
    """Decide whether this unit restarts now, waits for its turn, or has no wish."""
    if not is_restart_due(facts):
        return RestartDecision()
    upgrades = may_upgrade(facts)
    step = refresh.make_upgrade(facts) if upgrades else RestartMember(facts.wanted)
    # No other unit's databag brings back a lone member, which may have to announce a new address or to
    # change users after its restart. A new engine changes what is wanted.
    follow_up = Waiting("restarted with new settings", WokenBy.TIMER, TURN_COMMIT_S)
    if is_about_to_follow(facts) and facts.record.access != UNKNOWN:
        who = WokenBy.TIMER if facts.is_leader else WokenBy.PEER
        waiting = Waiting("letting in no limited users before it follows", who, TURN_COMMIT_S)
        return RestartDecision(wanted=facts.wanted, waiting=waiting)
    if not guard.needs_turn(facts, step):
        return RestartDecision(step=step, waiting=follow_up)
    if full := _list_full(facts):
        # It shows no wish meanwhile: a member without room needs a turn to move to other storage.
        reason = f"waiting for room on the disk of {', '.join(full)} before it restarts"
        return RestartDecision(waiting=Waiting(reason, WokenBy.PEER))
    if stalled := _list_unsound(facts):
        reason = f"waiting for the stalled disk of {', '.join(stalled)} before it restarts"
        return RestartDecision(waiting=Waiting(reason, WokenBy.TIMER, UNHEALTHY_RETRY_S))
    if first := _list_urgent(facts):
        # No wish here either: the holder of a turn would wait for a member that waits for the turn.
        reason = f"waiting for {', '.join(first)} to restart first"
        return RestartDecision(waiting=Waiting(reason, WokenBy.TIMER, UNHEALTHY_RETRY_S))
    if not holds_turn(facts):
        waiting = Waiting("waiting for its turn to restart", WokenBy.PEER)
        return RestartDecision(wanted=facts.wanted, waiting=waiting)
    if not (are_others_healthy(facts) or _is_spare(facts) or _is_sought(facts)):
        reason = "waiting for the other members before it restarts"
        waiting = Waiting(reason, WokenBy.TIMER, UNHEALTHY_RETRY_S)
        return RestartDecision(wanted=facts.wanted, waiting=waiting)
    return RestartDecision(step=step, waiting=follow_up if upgrades else None)


def is_restart_due(facts: Facts) -> bool:
    """Whether a running member has a new configuration or a new engine to change to."""
    if not facts.engine.is_running or not facts.wanted:
        return False
    return facts.engine.started_with != facts.wanted or may_upgrade(facts)


def may_upgrade(facts: Facts) -> bool:
    """Whether this member's next restart tries the staged engine.

    Without a quorum no member can be checked. The engine then changes only if the present one is of no
    use, never because machines are still booting.
    """
    engine, record = facts.engine, refresh.find_refresh(facts)
    if trial.must_repeat(facts):
        return True
    if not engine.upgrade.is_pending or refresh.list_failures(facts) or refresh.is_paused(facts):
        return False
    if trial.must_wait(facts) and not record.skips_checks:
        return False
    if facts.view is not None and facts.view.has_quorum:
        return record.unit == facts.unit or engine.process.is_crashing
    return engine.process.is_crashing or record.skips_checks or guard.cannot_elect(facts)


def _list_full(facts: Facts) -> tuple[str, ...]:
    """Return the members whose full disks would stop writes while this one restarts."""
    if facts.view is None or facts.member is None:
        return ()
    return facts.view.list_full_without(facts.member, is_leaving=False)


def _list_unsound(facts: Facts) -> tuple[str, ...]:
    if facts.view is None or facts.member is None:
        return ()
    return facts.view.list_unsound_without(facts.member)


def _list_urgent(facts: Facts) -> list[str]:
    """Return the units that go first: their members take no part, and a restart may mend that."""
    if facts.view is None or facts.member is None or not facts.member.takes_part:
        return []
    absent = {voter.name for voter in facts.view.voters if not voter.takes_part}
    wishing = (peer.unit for peer in facts.peers if peer.restart_wanted)
    return [unit for unit in wishing if unit in facts.units_alive and name_member(unit) in absent]


def _is_spare(facts: Facts) -> bool:
    """Whether this member takes no part, and a majority does without it."""
    if facts.view is None or facts.member is None or facts.member.takes_part:
        return False
    voters = facts.view.voters
    able = sum(voter.is_sound and not voter.is_full for voter in voters)
    return facts.view.has_quorum and able > len(voters) // 2


def _is_sought(facts: Facts) -> bool:
    """Whether this is the only voter, and has to move before a learner may find it."""
    view, own = facts.view, facts.member
    if view is None or own is None or facts.peer_url in own.peer_urls:
        return False
    return view.voters == (own,)


def are_others_healthy(facts: Facts) -> bool:
    """Whether every other member votes and takes part."""
    if facts.view is None or not facts.view.has_quorum:
        return False
    own = facts.member
    return all(
        _is_healthy(member)
        for member in facts.view.members
        if own is None or member.member_id != own.member_id
    )


def describe_next_stop(facts: Facts) -> str:
    """Return which other voter is about to stop: it may have counted on this one already."""
    if facts.view is None or facts.member is None or not facts.member.takes_part:
        return ""
    voters = {voter.name for voter in facts.view.voters}
    for unit in sorted(facts.units_known - facts.units_alive):
        if name_member(unit) in voters:
            return f"{unit} is leaving"
    for peer in facts.peers:
        if peer.restart_wanted and peer.unit in facts.units_alive:
            return f"{peer.unit} is about to restart"
    return ""


def _is_healthy(member: MemberView) -> bool:
    return member.takes_part and not member.is_learner


def decide_return(facts: Facts, decision: RestartDecision) -> int:
    """Return the number of the turn that this unit gives back with this hook, or its last one."""
    if facts.record.turn is not None and holds_turn(facts) and not decision.wanted:
        return facts.record.turn.number
    return facts.shown.turn_done
