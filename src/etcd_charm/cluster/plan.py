"""The plan of one hook: all decisions, in their order.

1. A dying unit decides nothing here, unless a restore or a rebuild needs it: see `leaving`.
2. A unit whose storage is detached or not mounted starts nothing.
3. A restore or a rebuild replaces all other decisions.
4. A member that a person works on is left alone, and so are units that hold two clusters.
5. The engine: a unit repairs or starts the data that it has, joins a cluster that exists, or bootstraps one.
6. Restarts, clean-up, users, and what the Juju leader records for the application.
7. The guard holds back any step that could cost the quorum or data.
"""

from dataclasses import replace

from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.etcd_space import decide_space
from etcd_charm.cluster.facts import DataState, Facts, Refresh
from etcd_charm.cluster.interfaces import access_drift
from etcd_charm.cluster.interfaces.access import (
    NO_USERS,
    UNKNOWN,
    AccessDecision,
    awaits_distrust,
    decide_access,
    is_on,
)
from etcd_charm.cluster.interfaces.rotation import await_phase, decide_rotation
from etcd_charm.cluster.members import dead, guard, refresh, repair, standing_back
from etcd_charm.cluster.members.founding import decide_adoption, decide_claim, decide_founding
from etcd_charm.cluster.members.leaving import must_take_part
from etcd_charm.cluster.members.membership import (
    decide_for_others,
    decide_foreign,
    decide_join,
    decide_membership,
    has_leavers,
    keeps_quorum_without,
)
from etcd_charm.cluster.members.moving import is_unreached, list_moves
from etcd_charm.cluster.members.preference import choose_transferee
from etcd_charm.cluster.members.rollout import (
    TURN_COMMIT_S,
    RestartDecision,
    are_others_healthy,
    decide_restart,
    decide_return,
)
from etcd_charm.cluster.members.turns import decide_turn, waits_for_leaver
from etcd_charm.cluster.members.versions import hold_misfit
from etcd_charm.cluster.operations import dispatch
from etcd_charm.cluster.operations.restore.decisions import decide_revision
from etcd_charm.cluster.operations.trial import decisions as trial
from etcd_charm.cluster.steps import (
    AppWrites,
    DropFormerCopy,
    HandOver,
    Plan,
    Waiting,
    WokenBy,
)
from etcd_charm.cluster.timing import decide_record

WATCH_S = 20
"""A member that restarts is back within this time; a shorter wait would only ask again."""
NEXT_S = 1
LEAVING_S = 5
"""No event announces that a leaver is done: Juju reported its departure before."""


UNUSABLE = {
    DataState.DETACHED: ("its storage was detached", "attach it again"),
    DataState.UNMOUNTED: ("the storage of its data is not mounted", "mount it"),
}
PAUSED = "paused: run the action resume"
CHANGING_USERS = Waiting("changing users and their rights", WokenBy.TIMER, TURN_COMMIT_S)


def decide(facts: Facts) -> Plan:
    """Return what this unit does now. Pure: equal facts, equal plan."""
    plan = guard.review(facts, dead.add_removal(facts, _propose(facts)))
    if facts.obstacle:
        return replace(plan, steps=(), app=dispatch.decide_outcome(facts))
    return access_drift.add_repair(facts, plan)


def _propose(facts: Facts) -> Plan:
    if facts.is_dying and not must_take_part(facts):
        return Plan(app=decide_claim(facts))
    if not facts.has_peer_relation:
        return Plan(waiting=Waiting("waiting for the peer relation", WokenBy.PEER))
    if not facts.has_authorities:
        return _decide_authorities(facts)
    if facts.engine.data in UNUSABLE:
        return _decide_idle(facts, Plan(blocked=_describe_unusable(facts)), "has no storage")
    if facts.engine.is_paused and not facts.is_dying:
        return _decide_idle(facts, Plan(waiting=Waiting(PAUSED, WokenBy.OPERATOR)), "is paused")
    if operating := dispatch.decide(facts):
        return operating
    manual, split = standing_back.find_manual_work(facts), standing_back.find_split(facts)
    if split is not None:
        return Plan(blocked=manual or split, turn_done=decide_return(facts, RestartDecision()))
    if manual is not None:
        return _decide_idle(facts, Plan(blocked=manual), "is being worked on")
    return _decide_routine(facts)


def _decide_routine(facts: Facts) -> Plan:
    plan = _decide_first_build(facts) or hold_misfit(facts, _decide_engine(facts))
    plan = repair.keep_turn(facts, _add_restart(facts, plan))
    plan = _add_chores(facts, plan)
    plan, access = _add_access(facts, plan)
    plan = _add_watch(facts, plan)
    app = _decide_app(facts, plan)
    if app.access is not None and plan.waiting is None:
        plan = replace(plan, waiting=CHANGING_USERS)
    app = replace(app, access=app.access or access.record)
    if facts.record.rotation is not None and facts.is_leader and plan.waiting is None:
        plan = replace(plan, waiting=await_phase(facts))
    if app.turn is not None and app.turn.unit == facts.unit:
        waiting = Waiting("its own turn to restart is next", WokenBy.TIMER, TURN_COMMIT_S)
        return replace(plan, app=app, waiting=waiting)
    if isinstance(app.refresh, Refresh) and app.refresh.unit == facts.unit:
        waiting = Waiting("its own upgrade is next", WokenBy.TIMER, TURN_COMMIT_S)
        return replace(plan, app=app, waiting=waiting)
    return replace(plan, app=app)


def _decide_first_build(facts: Facts) -> Plan | None:
    """Choose the engine before a unit takes up data: the staged one, and none that is known to fail."""
    engine = facts.engine
    if engine.is_running or not engine.storage.is_homeless:
        return None
    failures = refresh.list_failures(facts)
    if trial.must_wait(facts):
        return Plan(waiting=Waiting("waiting for free space", WokenBy.TIMER, WATCH_S))
    if engine.upgrade.is_pending and not failures:
        waiting = Waiting("changing to the new engine", WokenBy.TIMER, TURN_COMMIT_S)
        return Plan(steps=(refresh.make_upgrade(facts),), waiting=waiting)
    last = refresh.find_refresh(facts).unit
    if last in facts.silent_units:
        return Plan(
            waiting=Waiting(f"waiting for {last} to say how its upgrade went", WokenBy.PEER)
        )
    if failures and not engine.upgrade.is_pending:
        reason = f"joining once the failed upgrade of {', '.join(failures)} is resolved"
        return Plan(waiting=Waiting(reason, WokenBy.PEER))
    return None


def _describe_unusable(facts: Facts) -> Condition:
    """Return what to do about missing storage. Removal is a way out only beside a quorum."""
    (problem, remedy), view, own = UNUSABLE[facts.engine.data], facts.view, facts.member
    if facts.engine.is_paused and facts.engine.is_running:
        view = None  # its quorum may end with the stop of this member
    if view is not None and view.has_quorum and (own is None or keeps_quorum_without(view, own)):
        return Code.STORAGE_MISSING.report(problem, reattach=remedy)
    return Code.STORAGE_NEEDED.report(problem, reattach=remedy)


def _decide_authorities(facts: Facts) -> Plan:
    if facts.is_leader:
        reason = "recording the certificate authorities"
        waiting = Waiting(reason, WokenBy.TIMER, TURN_COMMIT_S)
        return Plan(app=AppWrites(makes_authorities=True), waiting=waiting)
    reason = "waiting for the leader to make the certificate authorities"
    return Plan(waiting=Waiting(reason, WokenBy.PEER))


def _decide_engine(facts: Facts) -> Plan:
    if repairing := repair.decide_repair(facts):
        return repairing
    match facts.engine.data:
        case DataState.OURS:
            return decide_membership(facts)
        case DataState.FOREIGN if facts.is_cluster_known:
            return decide_foreign(facts)
        case DataState.FOREIGN:
            return decide_adoption(facts)
        case DataState.UNKNOWN:
            return decide_founding(facts)  # which waits for a claim, and so for a token
        case _:
            return decide_join(facts) if facts.is_cluster_known else decide_founding(facts)


def _decide_idle(facts: Facts, plan: Plan, why: str) -> Plan:
    """Keep no other member from serving while this one waits for the operator; give a turn back.

    The others may have stopped for a restore or a rebuild, so a leader still ends these. A member may
    run without its storage: it keeps its open files after `umount --lazy`.
    """
    is_pausing = facts.engine.is_paused and facts.engine.is_running and not facts.is_dying
    plan = replace(
        plan,
        steps=dispatch.list_idle_steps(facts, why, stops=is_pausing),
        turn_done=decide_return(facts, RestartDecision()),
    )
    if facts.operation is None:
        return _add_idle_access(facts, replace(plan, app=_decide_app(facts, plan)))
    if facts.is_leader:
        reason = plan.waiting.reason if plan.waiting else str(plan.blocked)
        plan = replace(plan, waiting=Waiting(reason, WokenBy.TIMER, LEAVING_S))
    return replace(plan, app=dispatch.decide_outcome(facts))


def _add_idle_access(facts: Facts, plan: Plan) -> Plan:
    """Let a Juju leader that runs no member keep users, auth and the list through the other members.

    It comes back as they do while a member is away: no event follows what it records itself.
    """
    if not facts.is_leader or (facts.view is None and not facts.has_shown_members):
        return plan
    if facts.view is None:  # members that come back change no databag
        reason = f"no member answers; {facts.unit}: {plan.blocked or PAUSED}"
        return replace(plan, waiting=Waiting(reason, WokenBy.TIMER, WATCH_S))
    if facts.view.has_quorum and not plan.steps:
        chores = decide_for_others(facts, facts.view)
        plan = replace(plan, steps=chores.steps, absent_since_s=chores.absent_since_s)
    kept, access = _add_access(facts, replace(plan, waiting=None, blocked=None))
    waiting = kept.waiting or Waiting(str(plan.blocked or PAUSED), WokenBy.TIMER, WATCH_S)
    app = replace(plan.app, access=plan.app.access or access.record)
    return replace(plan, steps=kept.steps, app=app, waiting=waiting)


def _add_restart(facts: Facts, plan: Plan) -> Plan:
    """Add a wanted restart to a plan that has nothing else to do to the engine."""
    is_busy = plan.steps or plan.blocked or plan.restart_wanted
    if is_busy or facts.engine.data is not DataState.OURS:
        return replace(plan, turn_done=decide_return(facts, RestartDecision()))
    decision = decide_restart(facts)
    turn_done = decide_return(facts, decision)
    waiting = plan.waiting or decision.waiting
    if turn_done != facts.shown.turn_done and waiting is None:
        # A leader that gives back its own turn gets no event about it, and other units wait.
        waiting = Waiting("giving back its turn to restart", WokenBy.TIMER, TURN_COMMIT_S)
    return replace(
        plan,
        steps=(decision.step,) if decision.step is not None else (),
        restart_wanted=decision.wanted,
        turn_done=turn_done,
        waiting=waiting,
    )


def _add_chores(facts: Facts, plan: Plan) -> Plan:
    """Add what can wait until nothing else is to be done.

    Leftover copies and etcd's unused space are freed, and leadership goes where it is wanted.
    """
    if plan.steps or plan.blocked or plan.waiting is not None:
        return plan
    if finish := repair.decide_finish(facts):
        return replace(plan, steps=(finish,))
    if step := decide_space(facts):
        return replace(
            plan, steps=(step,), waiting=Waiting("freeing space", WokenBy.TIMER, NEXT_S)
        )
    is_member = facts.member is not None and facts.member.is_sound
    if facts.engine.storage.has_former_copy and is_member and are_others_healthy(facts):
        return replace(plan, steps=(DropFormerCopy(),))
    heir = choose_transferee(facts)
    return replace(plan, steps=(HandOver(heir.member_id),)) if heir is not None else plan


def _add_access(facts: Facts, plan: Plan) -> tuple[Plan, AccessDecision]:
    """Change users and auth if the plan has no other step, else in the next hook.

    Once auth is off, the next hook may want plain http.
    """
    access = decide_access(facts)
    if awaits_distrust(facts) and plan.waiting is None:
        reason = "auth goes off once no unit trusts certificates of related applications"
        return replace(plan, waiting=Waiting(reason, WokenBy.TIMER, LEAVING_S)), access
    if access.record == UNKNOWN and plan.waiting is None:
        plan = replace(plan, waiting=CHANGING_USERS)
    if access.step is None or plan.blocked:
        return plan, AccessDecision(record=access.record)
    is_next = bool(plan.steps)
    if plan.waiting is None and (is_next or not facts.settings.tls):
        plan = replace(plan, waiting=CHANGING_USERS)
    if is_next:
        return plan, AccessDecision()
    return replace(plan, steps=(access.step,)), access


def _add_watch(facts: Facts, plan: Plan) -> Plan:
    """Come back while a member leaves, moves or does not answer: no event announces the end of that."""
    is_timed = plan.waiting is not None and plan.waiting.woken_by is WokenBy.TIMER
    if is_timed or plan.blocked or facts.view is None:
        return plan
    is_distrusted = not facts.units_alive.issuperset(facts.trust_awaited)
    if has_leavers(facts, facts.view) or waits_for_leaver(facts) or is_distrusted:
        reason = plan.waiting.reason if plan.waiting else "a member joins or leaves"
        return replace(plan, waiting=Waiting(reason, WokenBy.TIMER, LEAVING_S))
    if list_moves(facts) - facts.reached or is_unreached(facts):
        reason = plan.waiting.reason if plan.waiting else "a member moves to another address"
        return replace(plan, waiting=Waiting(reason, WokenBy.TIMER, WATCH_S))
    if all(member.is_sound for member in facts.view.members):
        return plan
    reason = plan.waiting.reason if plan.waiting else "a member does not answer"
    return replace(plan, waiting=Waiting(reason, WokenBy.TIMER, WATCH_S))


def _decide_app(facts: Facts, plan: Plan) -> AppWrites:
    writes = decide_claim(facts)
    turn = decide_turn(facts, plan.restart_wanted)
    record = None
    # A member on another cluster's data answers with that cluster's ID.
    is_trusted = facts.engine.data is not DataState.FOREIGN or not facts.record.cluster_id
    is_trusted = is_trusted and standing_back.find_split(facts) is None
    if facts.is_leader and is_trusted and facts.member is not None and facts.view is not None:
        record = f"{facts.view.cluster_id:x}" if facts.view.cluster_id else None
    is_replaced = record is not None and facts.record.cluster_id not in ("", record)
    is_news = facts.is_leader and facts.record.leader != facts.unit
    leader = facts.unit if is_news else None
    return replace(
        writes,
        turn=turn,
        cluster_id=record,
        access=NO_USERS if is_replaced and is_on(facts.record.access) else None,
        leader=leader,
        rotation=decide_rotation(facts).rotation,
        refresh=refresh.decide_refresh(facts),
        round_trip_ms=decide_record(facts),
        revision=decide_revision(facts),
    )
