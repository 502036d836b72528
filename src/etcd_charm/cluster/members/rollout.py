"""Rolling restarts: one member at a time, while all others are healthy.

Each unit shows in its databag that it wants to restart. The Juju leader grants a turn, which has
a number; the holder restarts when it reads the turn as committed, and gives it back by showing
its number. Only that ends a turn. A leader must not conclude from a databag without a wish that
the holder is done: a new leader has not heard of every databag yet, and what it has heard may be
older than the wish (the simulation found both). A turn is also over when its holder is gone.

A new configuration or engine takes effect in such a restart only: until then the machine starts what
it has. No turn is needed for a restart that interrupts nobody.
"""

from etcd_charm.cluster.ages import has_passed
from etcd_charm.cluster.facts import NO_MEMBER, Facts, MemberView, Turn, name_member, number_of
from etcd_charm.cluster.interfaces.access import UNKNOWN, is_about_to_follow
from etcd_charm.cluster.members import refresh
from etcd_charm.cluster.steps import RestartMember, Step, Waiting, WokenBy
from etcdwire.data_classes import frozen

UNHEALTHY_RETRY_S = 10
"""Another member may be in the middle of its own restart."""
TURN_COMMIT_S = 1
"""A turn that the leader grants itself is committed at the end of the hook."""
ELECTION_S = 60
"""Members that run and have elected nobody in this time will not without a change."""


@frozen
class RestartDecision:
    """What becomes of a wanted restart in this hook."""

    step: Step | None = None
    wanted: str = ""
    waiting: Waiting | None = None


def decide_restart(facts: Facts) -> RestartDecision:
    """Decide whether this unit restarts now, waits for its turn, or has no wish."""
    engine = facts.engine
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
    is_learner = facts.member is not None and facts.member.is_learner
    has_quorum = facts.view is not None and facts.view.has_quorum
    is_way_out = upgrades and (engine.upgrade.is_on_trial or not has_quorum)
    if (
        is_alone(facts)
        or is_learner
        or is_way_out
        or _awaits_quorum(facts)
        or _cannot_elect(facts)
    ):
        return RestartDecision(step=step, waiting=follow_up)
    if full := _list_full(facts):
        # It shows no wish meanwhile: a member without room needs a turn to move to other storage.
        reason = f"waiting for room on the disk of {', '.join(full)} before it restarts"
        return RestartDecision(waiting=Waiting(reason, WokenBy.PEER))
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
    if engine.upgrade.is_on_trial:
        return True
    if not engine.upgrade.is_pending or refresh.list_failures(facts) or refresh.is_paused(facts):
        return False
    if facts.view is not None and facts.view.has_quorum:
        return record.unit == facts.unit or engine.is_crashing
    return engine.is_crashing or record.skips_checks or _cannot_elect(facts)


def _list_full(facts: Facts) -> tuple[str, ...]:
    """Return the members whose full disks would stop writes while this one restarts."""
    if facts.view is None or facts.member is None:
        return ()
    return facts.view.list_full_without(facts.member, is_leaving=False)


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
    able = sum(voter.takes_part and not voter.is_full for voter in voters)
    return facts.view.has_quorum and able > len(voters) // 2


def _is_sought(facts: Facts) -> bool:
    """Whether this is the only voter, and has to move before a learner may find it."""
    view, own = facts.view, facts.member
    if view is None or own is None or facts.peer_url in own.peer_urls:
        return False
    return view.voters == (own,)


def _awaits_quorum(facts: Facts) -> bool:
    """Whether there is no quorum, and this member does not come to serve with the files that it has.

    Then no turn is ever granted, and its restart may be what all wait for. It interrupts no client.
    The same holds for one in plain http whose data came with auth on, as a snapshot's may.

    A member that merely waits for other machines to boot keeps its files for a minute. It keeps them for
    good beside a member that crashes, because the change may be what makes that one crash.
    """
    engine = facts.engine
    if facts.view is not None and facts.view.has_quorum:
        return False
    crashing = {peer.unit for peer in facts.peers if peer.is_crashing} & facts.units_alive
    return engine.is_locked or engine.is_crashing or (engine.is_stuck and not crashing)


def _cannot_elect(facts: Facts) -> bool:
    """Whether a majority runs, and has had no leader for long.

    The change may be the remedy: a longer `election_timeout` beside slow disks, or another engine. The
    others would never be healthy before it. Without a majority a restart gains nothing, and ends the
    reads that this member still serves.

    The change may as well be what keeps a member from starting. The others then keep what they have: one
    that hangs may go on, and would find nobody left to vote with. Only voters tell that: a learner that
    starts without a leader may not come to answer, whatever its files say.
    """
    view, own, since_s = facts.view, facts.member, facts.engine.no_quorum_since_s
    if view is None or view.leader_id != NO_MEMBER or own is None or not own.is_reachable:
        return False
    failing = {peer.unit for peer in facts.peers if peer.has_not_started} & facts.units_alive
    if {voter.name for voter in view.voters}.intersection(map(name_member, failing)):
        return False
    # An etcd that has restarted takes connections, and answers only once it has a quorum.
    running = sum(voter.is_reachable or voter.is_slow for voter in view.voters)
    is_lasting = bool(since_s) and has_passed(ELECTION_S, since_s, facts.now_s)
    return is_lasting and running > len(view.voters) // 2


def is_alone(facts: Facts) -> bool:
    """Whether this unit is the only member, so that its restart waits for no other."""
    return facts.view is not None and len(facts.view.members) == 1 and facts.member is not None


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


def holds_turn(facts: Facts) -> bool:
    """Whether this unit has a turn that it has not given back."""
    turn = facts.record.turn
    return turn is not None and turn.unit == facts.unit and turn.number > facts.shown.turn_done


def decide_return(facts: Facts, decision: RestartDecision) -> int:
    """Return the number of the turn that this unit gives back with this hook, or its last one."""
    if facts.record.turn is not None and holds_turn(facts) and not decision.wanted:
        return facts.record.turn.number
    return facts.shown.turn_done


def decide_turn(facts: Facts, own_wish: str) -> Turn | None:
    """Return the turn that the Juju leader grants now, if any."""
    if not facts.is_leader or _is_turn_in_use(facts):
        return None
    wishing = {peer.unit for peer in facts.peers if peer.restart_wanted} & facts.units_known
    if own_wish:
        wishing |= {facts.unit}
    if not wishing:
        return None
    number = facts.record.turn.number + 1 if facts.record.turn else 1
    return Turn(min(wishing, key=number_of), number)


def waits_for_leaver(facts: Facts) -> bool:
    """Whether the holder of the turn is on its way out: no event announces that it is gone."""
    turn = facts.record.turn
    is_held = facts.is_leader and turn is not None and _is_turn_in_use(facts)
    return is_held and turn is not None and turn.unit not in facts.units_alive


def _is_turn_in_use(facts: Facts) -> bool:
    turn = facts.record.turn
    if turn is None or turn.unit not in facts.units_known:
        return False
    if turn.unit == facts.unit:
        return turn.number > facts.shown.turn_done
    done = {peer.unit: peer.turn_done for peer in facts.peers}
    return turn.number > done.get(turn.unit, 0)
