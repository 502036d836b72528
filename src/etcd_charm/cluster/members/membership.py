"""Joining, promotion, new addresses and ghosts: at most one change per decision.

The lock between units that want to join is the cluster itself: it admits one learner at a time.
A unit that finds another learner waits, and is woken when that one's databag says it votes.
"""

from dataclasses import replace

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.facts import (
    ClusterView,
    Facts,
    MemberId,
    MemberView,
    UnitName,
    name_member,
    number_of,
)
from etcd_charm.cluster.members import guard
from etcd_charm.cluster.members.moving import choose_announced_url, is_unreached
from etcd_charm.cluster.members.rollout import is_restart_due
from etcd_charm.cluster.operations.rebuild.decisions import describe_hold
from etcd_charm.cluster.steps import (
    AddLearner,
    Plan,
    Promote,
    RemoveMember,
    RestartMember,
    SetDataAside,
    StartJoiner,
    StartMember,
    StopMember,
    UpdateMember,
    Waiting,
    WokenBy,
)

GHOST_ABSENCE_S = 60
"""A unit must be missing from goal-state in two hooks this far apart before it counts as gone."""
CATCH_UP_S = 20
"""A hook waits this long for a learner to catch up; a data set that needs longer takes hooks."""
PROMOTE_SOON_S = 1
"""The promotion is the next change, so it needs the next hook."""
UNREACHABLE_RETRY_S = 10
"""A cluster that does not answer is usually electing a leader; asking again is cheap."""
REMOVED = "the cluster removed this member"
LOCKED = Code.LOCKED_OUT.report("the data has auth on, and in plain http the charm cannot log in")


def decide_join(facts: Facts) -> Plan:
    """Decide for a unit with an empty data directory while the cluster exists."""
    view = facts.view
    if view is None and _is_nobody_left(facts):
        if founder := _find_awaited_founder(facts):
            reason = f"waiting for the member of {founder}"
            return Plan(waiting=Waiting(reason, WokenBy.TIMER, UNREACHABLE_RETRY_S))
        return Plan(
            blocked=Code.BOOTSTRAP_LOST.report(
                "the data is missing here and no other member is known"
            )
        )
    if view is None or not view.has_quorum:
        return Plan(waiting=Waiting(_say_awaited(facts), WokenBy.TIMER, UNREACHABLE_RETRY_S))
    member = facts.member
    if member is None:
        return _enter(facts, view)
    assert not member.name, "a member that has run is repaired, never started on empty data"
    return _start_entered(facts, member)


def _find_awaited_founder(facts: Facts) -> str:
    """Return the founder, for a unit without data: the cluster ID may arrive before its databag."""
    claim = facts.record.claim
    is_awaited = claim is not None and claim.unit in facts.units_alive - {facts.unit}
    return claim.unit if claim and is_awaited and facts.engine.storage.is_homeless else ""


def _start_entered(facts: Facts, member: MemberView) -> Plan:
    """Start a member that is on the list and has never served, with the list as it is now."""
    stop = (StopMember(),) if facts.engine.is_running and _has_outdated_list(facts, member) else ()
    moves = () if facts.peer_url in member.peer_urls else _announce(member, facts)
    return Plan(
        steps=(*stop, *moves, StartJoiner()),
        waiting=Waiting("joining as a learner", WokenBy.TIMER, PROMOTE_SOON_S),
    )


def _has_outdated_list(facts: Facts, member: MemberView) -> bool:
    """Whether a member has not joined yet, and the list has changed since its first start.

    It would ask at the former addresses for ever. etcd also refuses a list that is not the present one.
    """
    view, first = facts.view, facts.engine.membership.first_urls
    if view is None or not view.has_quorum or member.name or not first:
        return False
    others = {url for other in view.members if other.name for url in other.peer_urls}
    return facts.peer_url not in member.peer_urls or first != others | {facts.peer_url}


def _say_awaited(facts: Facts) -> str:
    """Return what keeps a unit from joining: the cluster itself may be healthy."""
    if facts.view is not None:
        return "waiting for the cluster to answer with a quorum"
    if facts.data_holders:
        return f"waiting for an answer of {', '.join(facts.data_holders)}"
    return "waiting for the members' addresses"


def _name_unit(facts: Facts, member: MemberView) -> str:
    """Return the unit of a member, or its address if no unit that is known here has it."""
    for unit in facts.units_known:
        if name_member(unit) == member.name:
            return unit
    for peer in facts.peers:
        if peer.peer_url in member.peer_urls:
            return peer.unit
    return member.name or f"the member at {', '.join(member.peer_urls)}"


def _announce(member: MemberView, facts: Facts) -> tuple[UpdateMember]:
    return (UpdateMember(member.member_id, facts.peer_url),)


def _call_learners(facts: Facts, member: MemberView) -> tuple[RestartMember, ...]:
    """Have the only voter connect anew after its move, and so name its address.

    A learner that cannot answer at the former address is sent no entries, so never the one of the move.
    The raftkvd of this charm connects anew by itself; an earlier one, as a resource may hold, does not.
    """
    view = facts.view
    is_needed = view is not None and view.voters == (member,) and view.learners
    return (RestartMember(facts.wanted),) if is_needed else ()


def _is_nobody_left(facts: Facts) -> bool:
    """Whether all units have shown themselves, and none is a member: its units are all gone."""
    return not facts.silent_units and not facts.has_shown_members


def _enter(facts: Facts, view: ClusterView) -> Plan:
    """Ask to join. A leader that is no member itself still removes what is in its way.

    That is any member without a unit: etcd takes no learner while a voter is missing.
    """
    chores = decide_for_others(facts, view)
    if chores.steps or (view.learners and chores.waiting is not None):
        return chores
    return replace(_decide_entry(facts, view), absent_since_s=chores.absent_since_s)


def _decide_entry(facts: Facts, view: ClusterView) -> Plan:
    if facts.engine.disk.is_bad:  # a learner that cannot start keeps all others from joining
        reason = "joining once the data disk has room"
        return Plan(waiting=Waiting(reason, WokenBy.TIMER, UNREACHABLE_RETRY_S))
    if former := next((one for one in view.members if facts.peer_url in one.peer_urls), None):
        reason = (
            f"waiting for {former.name} to be removed or to move: it is listed at this address"
        )
        return Plan(waiting=Waiting(reason, WokenBy.TIMER, UNREACHABLE_RETRY_S))
    if view.learners:
        who = _name_unit(facts, view.learners[0])
        return Plan(waiting=Waiting(f"waiting for {who} to finish joining", WokenBy.PEER))
    if mover := _find_lone_mover(facts, view):
        reason = f"waiting for {mover} to announce its address"
        return Plan(waiting=Waiting(reason, WokenBy.TIMER, UNREACHABLE_RETRY_S))
    return Plan(
        steps=(AddLearner(facts.peer_url), StartJoiner()),
        waiting=Waiting("joining as a learner", WokenBy.TIMER, PROMOTE_SOON_S),
    )


def _find_lone_mover(facts: Facts, view: ClusterView) -> str:
    """Return the unit of the only member, if the list has it at another address than it shows.

    Adopted data has the address of its former machine, where a joiner would ask in vain. A unit that
    leaves announces none any more.
    """
    if len(view.members) != 1:
        return ""
    (only,) = view.members
    for peer in facts.peers:
        is_its_unit = peer.unit in facts.units_alive and name_member(peer.unit) == only.name
        if is_its_unit and peer.peer_url and peer.peer_url not in only.peer_urls:
            return peer.unit
    return ""


def decide_foreign(facts: Facts) -> Plan:
    """Decide for a unit whose storage holds another cluster's data while ours exists."""
    step = SetDataAside("it belongs to another cluster")
    if not guard.find_objection(facts, step):
        waiting = Waiting("joining with empty data", WokenBy.TIMER, PROMOTE_SOON_S)
        return Plan(steps=(step,), waiting=waiting)
    if facts.view is None and _is_nobody_left(facts):
        problem = (
            "nothing shows that the data here is this cluster's, and no other member is known"
        )
        return Plan(blocked=Code.BOOTSTRAP_LOST.report(problem))
    reason = "keeping its data until a healthy majority confirms that it is not needed"
    return Plan(waiting=Waiting(reason, WokenBy.TIMER, UNREACHABLE_RETRY_S))


def decide_membership(facts: Facts) -> Plan:
    """Decide for a unit with its own data: start it, then at most one change to the list."""
    member = facts.member
    if member is not None and _has_outdated_list(facts, member):
        return _start_entered(facts, member)
    if not facts.engine.is_running:
        return _decide_stopped(facts)
    view = facts.view
    if view is None or not view.has_quorum:
        if facts.engine.process.is_locked and facts.client_url.startswith("http://"):
            return Plan(blocked=LOCKED)
        reason = (
            facts.engine.process.start_progress
            or "waiting for the cluster to answer with a quorum"
        )
        return Plan(waiting=Waiting(reason, WokenBy.TIMER, UNREACHABLE_RETRY_S))
    if member is None:
        waiting = await_listing(facts, view)
        return Plan(waiting=waiting) if waiting else _decide_removed()
    return _decide_own_change(facts, member) or decide_for_others(facts, view)


def await_listing(facts: Facts, view: ClusterView) -> Waiting | None:
    """Return why a running member may still vote, although a current list lacks this unit's name."""
    if any(one.takes_part and facts.serving_url in one.client_urls for one in view.members):
        reason = "its member is still listed under a former unit's name"
        return Waiting(reason, WokenBy.TIMER, PROMOTE_SOON_S)
    if sum(voter.takes_part for voter in view.voters) <= len(view.voters) // 2:
        # etcd votes from a new address before the list has its name, or where clients reach it.
        reason = "waiting for more members to answer: the quorum may rest on this unit's vote"
        return Waiting(reason, WokenBy.TIMER, UNREACHABLE_RETRY_S)
    return None


def _decide_stopped(facts: Facts) -> Plan:
    """Start a stopped member, unless a quorum says that it is one no longer."""
    view = facts.view
    if view is not None and view.has_quorum and facts.member is None:
        return _decide_removed()
    if reason := describe_hold(facts) or _describe_unheard(facts):
        return Plan(waiting=Waiting(reason, WokenBy.TIMER, UNREACHABLE_RETRY_S))
    waiting = Waiting("starting", WokenBy.TIMER, PROMOTE_SOON_S)
    return Plan(steps=(StartMember(),), waiting=waiting)


def _describe_unheard(facts: Facts) -> str:
    """Return whom a new unit has to hear before it starts data that came with its storage.

    The cluster may have gone on without this member, and several such members may be a majority of their
    former list. Units that came later run no cluster, so nobody waits for their machines.
    """
    if not facts.engine.storage.is_homeless:
        return ""
    silent: list[UnitName] = sorted(facts.silent_units, key=number_of)
    who = ", ".join(unit for unit in silent if number_of(unit) < number_of(facts.unit))
    return f"waiting for {who} to say whether the cluster went on without this data" if who else ""


def _decide_removed() -> Plan:
    return Plan(
        steps=(SetDataAside(REMOVED),),
        waiting=Waiting("removed from the cluster, joining again", WokenBy.TIMER, PROMOTE_SOON_S),
    )


def is_listening(facts: Facts) -> bool:
    """Whether the engine listens at the address that is to be announced.

    It is restarted there first: members that all moved at once could not reach each other. That
    holds for a lone member as well, because another may join between the two steps. After its
    restart it listens at its former port too, so no order leaves a gap.
    """
    return facts.engine.started_with == facts.wanted


def _decide_own_change(facts: Facts, member: MemberView) -> Plan | None:
    is_moving = facts.peer_url not in member.peer_urls
    if is_moving and not is_listening(facts):
        return None  # a learner too restarts first: where it is listed, it may never catch up
    url = choose_announced_url(facts)
    if url not in member.peer_urls and not is_unreached(facts):
        return Plan(
            steps=(UpdateMember(member.member_id, url), *_call_learners(facts, member)),
            waiting=Waiting("announcing a new address", WokenBy.TIMER, PROMOTE_SOON_S),
        )
    if member.is_learner and (facts.engine.process.is_ready or not is_restart_due(facts)):
        # The member may open its client port a moment after this hook has looked. A refused
        # promotion waits longer, as any step does.
        return Plan(
            steps=(Promote(member.member_id, CATCH_UP_S),),
            waiting=Waiting("catching up as a learner", WokenBy.TIMER, PROMOTE_SOON_S),
        )
    return None


def decide_for_others(facts: Facts, view: ClusterView) -> Plan:
    """Do what a unit cannot do itself: remove what it left behind.

    One actor: the Juju leader. One that leaves runs no hooks but its teardown, which may wait for
    the very unit that such a member keeps from joining. Then the others do it.
    """
    if not facts.is_leader and (
        not facts.record.leader or facts.record.leader in facts.units_alive
    ):
        return Plan()
    step, absent = decide_ghosts(facts, view)
    if step is not None:
        waiting = Waiting("a member was removed", WokenBy.TIMER, PROMOTE_SOON_S)
        return Plan(steps=(step,), absent_since_s=absent, waiting=waiting)
    if absent:
        youngest = max(since for _, since in absent)
        left_s = max(PROMOTE_SOON_S, youngest + GHOST_ABSENCE_S - facts.now_s)
        reason = f"watching {len(absent)} member(s) whose unit is gone"
        return Plan(absent_since_s=absent, waiting=Waiting(reason, WokenBy.TIMER, left_s))
    return Plan()


def decide_ghosts(
    facts: Facts, view: ClusterView
) -> tuple[RemoveMember | None, tuple[tuple[MemberId, int], ...]]:
    """Return the ghost to remove now, if any, and since when each one has been absent."""
    ghosts = find_ghosts(facts, view)
    # The clock may have been set back since.
    remembered = {member_id: min(since, facts.now_s) for member_id, since in facts.absent_since_s}
    since_s = {ghost.member_id: remembered.get(ghost.member_id, facts.now_s) for ghost in ghosts}
    for ghost in ghosts:
        is_old = facts.now_s - since_s[ghost.member_id] >= GHOST_ABSENCE_S
        step = RemoveMember(ghost.member_id, "its unit is gone")
        if is_old and not guard.find_objection(facts, step):
            return step, tuple(sorted(since_s.items()))
    return None, tuple(sorted(since_s.items()))


def has_leavers(facts: Facts, view: ClusterView) -> bool:
    """Whether the list shows members of this application of whose end Juju may send no hook.

    That is so if the unit leaves, and if it never showed itself: it may go before it ever does. A
    member without a name has not started yet, and is known by its address.
    """
    staying = [peer for peer in facts.peers if peer.unit in facts.units_alive]
    names = {name_member(peer.unit) for peer in staying} | {name_member(facts.unit)}
    urls = {peer.peer_url for peer in staying} | {facts.peer_url}
    return any(
        member.name not in names and _is_named_by_us(facts.unit, member.name)
        if member.name
        else not urls & set(member.peer_urls)
        for member in view.members
    )


def find_ghosts(facts: Facts, view: ClusterView) -> tuple[MemberView, ...]:
    """Return the unreachable members of this application whose unit Juju does not have.

    `relation-list` proves nothing (a new leader may not have joined any unit yet), so only goal-state
    counts. A member with a name that is not ours was added by an operator and is left alone. A
    member without a name never ran; it is orphaned only if every unit has shown its address.
    """
    if facts.unit not in facts.units_known:
        return ()
    own_names = {name_member(unit) for unit in facts.units_known}
    addresses = {peer.peer_url for peer in (*facts.peers, *facts.leavers)} | {facts.peer_url}
    all_shown = not facts.silent_units
    ghosts: list[MemberView] = []
    for member in view.members:
        if member.is_reachable:
            continue
        if member.name:
            if member.name not in own_names and _is_named_by_us(facts.unit, member.name):
                ghosts.append(member)
        elif all_shown and not addresses & set(member.peer_urls):
            ghosts.append(member)
    return tuple(ghosts)


def _is_named_by_us(unit: UnitName, member_name: str) -> bool:
    application = unit.partition("/")[0]
    return member_name.startswith(application) and member_name[len(application) :].isdigit()


def keeps_quorum_without(view: ClusterView, leaver: MemberView) -> bool:
    """Whether the sound voters are a majority of the voters that remain."""
    remaining = [voter for voter in view.voters if voter.member_id != leaver.member_id]
    reachable = sum(voter.is_sound for voter in remaining)
    return bool(remaining) and reachable > len(remaining) // 2
