"""The guard for every step that stops a member, moves its data, or removes it from the cluster.

Such a step needs three things:

1. **Evidence** from the data or the cluster. A file or a databag of the charm is not enough.
2. **A healthy majority** without that member.
3. **The turn**, so that no other unit counts on that member at the same moment.

`EXEMPTIONS` lists every case that needs less. Nothing waives the evidence. `plan.decide` passes each plan
through `review`, so a mistake in another decision makes a unit wait instead of causing an outage.

A unit that the operator removes follows the rules in `leaving` instead.
"""

import enum
from collections.abc import Callable
from dataclasses import replace
from typing import Final, NamedTuple

from etcd_charm.cluster.ages import has_passed
from etcd_charm.cluster.facts import NO_MEMBER, DataState, Facts, MemberView, name_member
from etcd_charm.cluster.manual_work import EDITED
from etcd_charm.cluster.members.repair import find_damage, has_healthy_majority
from etcd_charm.cluster.members.turns import holds_turn
from etcd_charm.cluster.operations.trial import decisions as trial
from etcd_charm.cluster.steps import (
    BeginRepair,
    ForceAlone,
    Plan,
    RemoveMember,
    RestartMember,
    SetDataAside,
    Step,
    StopForRebuild,
    StopMember,
    SwapRestored,
    UpgradeMember,
    Waiting,
    WokenBy,
)

RETRY_S: Final = 10
ELECTION_S: Final = 60
"""Members that run and have elected nobody in this time will not without a change."""

RESTARTS: Final = (RestartMember, UpgradeMember)
ORDERS: Final = (StopMember, StopForRebuild, ForceAlone, SwapRestored)
REPLACEMENTS: Final = (BeginRepair, RemoveMember, SetDataAside)
GUARDED: Final = (*RESTARTS, *ORDERS, *REPLACEMENTS)


class Check(enum.Flag):
    """What an exemption can waive."""

    MAJORITY = enum.auto()
    TURN = enum.auto()
    BOTH = MAJORITY | TURN


class Exemption(NamedTuple):
    """A case in which some steps skip some checks. The docstring of its predicate has the reason."""

    steps: tuple[type[Step], ...]
    applies: Callable[[Facts], bool]
    waives: Check


def _is_ordered(facts: Facts) -> bool:
    """Whether the operator has ordered a pause, a restore or a rebuild. Each action has its own checks."""
    return facts.engine.is_paused or facts.operation is not None


def is_alone(facts: Facts) -> bool:
    """Whether this unit is the only member, so that its restart waits for no other."""
    return facts.view is not None and len(facts.view.members) == 1 and facts.member is not None


def _is_sole_voter(facts: Facts) -> bool:
    """Whether only learners run beside this member. They may need its restart to find it."""
    return facts.view is not None and facts.view.voters == (facts.member,)


def _has_moved_as_sole_voter(facts: Facts) -> bool:
    """Whether the sole voter restarts only to reconnect to its learners from a new address."""
    return _is_sole_voter(facts) and facts.engine.started_with == facts.wanted


def _is_one_of_two(facts: Facts) -> bool:
    """Whether there is one other voter, and it is healthy. Two have no majority without each other."""
    return len(facts.other_voters) == 1 and facts.other_voters[0].takes_part


def _is_joining(facts: Facts) -> bool:
    """Whether this member has no vote yet, so that no quorum depends on it."""
    return facts.member is not None and (facts.member.is_learner or not facts.member.name)


def _is_stopped(facts: Facts) -> bool:
    """Whether no process runs, so that a change of the engine interrupts nothing."""
    return not facts.engine.is_running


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
    return (
        engine.process.is_locked
        or engine.process.is_crashing
        or (engine.process.is_stuck and not crashing)
    )


def cannot_elect(facts: Facts) -> bool:
    """Whether a majority runs, and has had no leader for long.

    The change may be the remedy: a longer `election_timeout` beside slow disks, or another engine. The
    others would never be healthy before it. Without a majority a restart gains nothing, and ends the
    reads that this member still serves.

    The change may as well be what keeps a member from starting. The others then keep what they have: one
    that hangs may go on, and would find nobody left to vote with. Only voters tell that: a learner that
    starts without a leader may not come to answer, whatever its files say.
    """
    view, own, since_s = facts.view, facts.member, facts.engine.process.no_quorum_since_s
    if view is None or view.leader_id != NO_MEMBER or own is None or not own.is_reachable:
        return False
    failing = {peer.unit for peer in facts.peers if peer.has_not_started} & facts.units_alive
    if {voter.name for voter in view.voters}.intersection(map(name_member, failing)):
        return False
    # An etcd that has restarted takes connections, and answers only once it has a quorum.
    running = sum(voter.is_reachable or voter.is_slow for voter in view.voters)
    is_lasting = bool(since_s) and has_passed(ELECTION_S, since_s, facts.now_s)
    return is_lasting and running > len(view.voters) // 2


def _is_out_of_service(facts: Facts) -> bool:
    """Whether only a restart lets this member take part again.

    Its files were away for a while. Or no quorum answers, and it runs for a lost address or with
    settings that the charm has since reset.
    """
    lacks_quorum = facts.view is None or not facts.view.has_quorum
    is_outdated = facts.engine.membership.has_lost_address or facts.engine.started_with == EDITED
    return facts.engine.manual.has_files_back or (is_outdated and lacks_quorum)


def _needs_another_engine(facts: Facts) -> bool:
    """Whether the quorum is lost and a rollback may bring it back, or a trial was cut short.

    A member on trial that takes part waits like any other: the quorum may rest on it by now.
    """
    if facts.view is None or not facts.view.has_quorum:
        return True
    return trial.must_repeat(facts) and not (facts.member is not None and facts.member.takes_part)


def _is_of_another_cluster(facts: Facts) -> bool:
    """Whether both the token file and the data's own cluster ID differ from this cluster's."""
    found, own = facts.engine.storage.identity, facts.record.cluster_id
    if found is None or not own:
        return False
    return facts.engine.data is DataState.FOREIGN and found.cluster_id != int(own, 16)


def _is_removed(facts: Facts) -> bool:
    """Whether the cluster has removed this unit's member already."""
    return facts.member is None


def _is_unlisted(facts: Facts) -> bool:
    """Whether a quorum says that the data is neither this unit's member's nor a running one's."""
    view, found, own = facts.view, facts.engine.storage.identity, facts.member
    if view is None or not view.has_quorum or (own is not None and own.is_reachable):
        return False
    needed = {one.member_id for one in view.members if one.is_reachable or one == own}
    return found is None or found.member_id not in needed


EXEMPTIONS: Final = (
    Exemption(ORDERS, _is_ordered, Check.BOTH),
    Exemption(RESTARTS, is_alone, Check.BOTH),
    Exemption(RESTARTS, _is_sole_voter, Check.MAJORITY),
    Exemption((RestartMember,), _has_moved_as_sole_voter, Check.TURN),
    Exemption(RESTARTS, _is_one_of_two, Check.MAJORITY),
    Exemption((*RESTARTS, StopMember), _is_joining, Check.BOTH),
    Exemption(RESTARTS, _awaits_quorum, Check.BOTH),
    Exemption(RESTARTS, cannot_elect, Check.BOTH),
    Exemption(RESTARTS, _is_out_of_service, Check.BOTH),
    Exemption((UpgradeMember,), _is_stopped, Check.BOTH),
    Exemption((UpgradeMember,), _needs_another_engine, Check.BOTH),
    Exemption(REPLACEMENTS, _is_joining, Check.TURN),
    Exemption((BeginRepair,), _is_removed, Check.TURN),
    Exemption((SetDataAside,), _is_unlisted, Check.TURN),
    Exemption((SetDataAside,), _is_of_another_cluster, Check.BOTH),
)
"""One more depends on the step: see `_removes_another`."""


def _removes_another(facts: Facts, step: Step) -> bool:
    """Whether a step removes another unit's silent member. That takes no turn: nobody counts on it."""
    own = facts.member
    return isinstance(step, RemoveMember) and (own is None or step.member_id != own.member_id)


def review(facts: Facts, plan: Plan) -> Plan:
    """Return a plan as it is, or without its steps if the guard objects to one of them."""
    for step in plan.steps:
        if objection := find_objection(facts, step):
            waiting = Waiting(f"leaving its member as it is: {objection}", WokenBy.TIMER, RETRY_S)
            return replace(plan, steps=(), waiting=waiting)
    return plan


def find_objection(facts: Facts, step: Step) -> str:
    """Return why a step must not run now, or "" if it may."""
    if not isinstance(step, GUARDED):
        return ""
    if not _has_evidence(facts, step):
        return "neither the data nor the cluster confirms that it has to change"
    if not _is_waived(facts, step, Check.MAJORITY) and not _leaves_majority(facts, step):
        return "the other members are no healthy majority"
    if needs_turn(facts, step) and not holds_turn(facts):
        return "it is not this unit's turn"
    return ""


def needs_turn(facts: Facts, step: Step) -> bool:
    """Whether this unit has to hold the turn for a guarded step."""
    return not _removes_another(facts, step) and not _is_waived(facts, step, Check.TURN)


def _is_waived(facts: Facts, step: Step, check: Check) -> bool:
    return any(
        check in one.waives and isinstance(step, one.steps) and one.applies(facts)
        for one in EXEMPTIONS
    )


def _find_target(facts: Facts, step: Step) -> MemberView | None:
    if isinstance(step, RemoveMember) and facts.view is not None:
        return next((one for one in facts.view.members if one.member_id == step.member_id), None)
    return facts.member


def _has_evidence(facts: Facts, step: Step) -> bool:
    target = _find_target(facts, step)
    if _removes_another(facts, step):
        return target is not None and not target.is_reachable
    if isinstance(step, RestartMember):
        is_moving = target is not None and facts.peer_url not in target.peer_urls
        return is_moving or facts.engine.started_with != facts.wanted
    if isinstance(step, UpgradeMember):
        return facts.engine.upgrade.is_pending
    if isinstance(step, SetDataAside):
        return _is_unlisted(facts) or _is_of_another_cluster(facts)
    if isinstance(step, REPLACEMENTS):
        return find_damage(facts) is not None
    return _is_ordered(facts) or _is_joining(facts)


def _leaves_majority(facts: Facts, step: Step) -> bool:
    """Whether a majority of the present voters takes part without the step's member.

    Giving up data also needs that majority to be free of faults. A restart does not: it may be the cure.
    An unsound voter counts only for the restart of another one, so that slow disks block no change.
    """
    view, target = facts.view, _find_target(facts, step)
    if view is None or not view.has_quorum:
        return False
    if isinstance(step, REPLACEMENTS) and not _removes_another(facts, step):
        return has_healthy_majority(facts, view)
    is_cure = isinstance(step, RESTARTS) and target is not None and target.is_unsound
    others = sum(v.takes_part if is_cure else v.is_sound for v in view.voters if v != target)
    return others > len(view.voters) // 2
