"""Removing the member of a dead machine, for the option `remove-dead-members-after`.

The Juju leader does it in two hooks. The first records the unit as dead, and the second removes its
member. So the status names the unit even if the second hook is cut short. If the machine returns, its
unit finds that record and rejoins through `repair`.

A member that a person has stopped gets the time of that stop on top. The leader counts it on its own clock, so
the mark of a machine that has crashed since expires too.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Final

from etcd_charm.cluster.ages import has_passed
from etcd_charm.cluster.conditions import Code, Condition
from etcd_charm.cluster.facts import ClusterView, Facts, MemberView, UnitName
from etcd_charm.cluster.manual_work import WAIT_S
from etcd_charm.cluster.members import guard
from etcd_charm.cluster.operations.tables import Work
from etcd_charm.cluster.steps import Plan, RemoveMember, Waiting, WokenBy

VOTERS_MIN: Final = 3
"""Two voters tolerate no more failures than two of three, and the third might return."""
GAP_S: Final = 300
"""After a longer time between two looks, the member may have been back, or the clock has jumped."""
NEXT_S: Final = 1
MARK_S: Final = 60
"""A mark is renewed only if it is off by so much: each change gives all units a hook."""


def choose_stop_mark(facts: Facts) -> int:
    """Return what a unit publishes while a person has stopped its member; else 0."""
    stop, published_s = facts.engine.manual.stop, facts.shown.stopped_by_hand_s
    if stop is None or stop.idle_s >= WAIT_S:
        return 0
    changed_s = facts.now_s - stop.idle_s
    return changed_s if has_passed(MARK_S, published_s, changed_s) else published_s


def list_stop_marks(facts: Facts) -> dict[UnitName, int]:
    """Return the marks of other units. Their clocks may be wrong, so only a change of one counts.

    A unit's status stands in for its mark. On a busy machine Juju shows a databag minutes late.
    """
    marks = {peer.unit: peer.stopped_by_hand_s for peer in facts.peers if peer.stopped_by_hand_s}
    return {**dict.fromkeys(facts.units_in_maintenance - {facts.unit}, 0), **marks}


def list_suspects(facts: Facts) -> dict[UnitName, MemberView]:
    """Return the members that do not answer the Juju leader, except those of paused units."""
    view = facts.view
    if not (facts.is_leader and facts.settings.dead_after_s) or facts.forbids(Work.DEAD_REMOVAL):
        return {}
    if view is None or not view.has_quorum or view.rival_urls:
        return {}
    members = {
        peer.unit: view.find(peer.unit, peer.peer_url)
        for peer in facts.peers
        if peer.unit in facts.units_known and peer.is_paused is False
    }
    return {unit: one for unit, one in members.items() if one and not one.is_reachable}


def track_silence(
    since_s: Mapping[str, int], looked_s: int, silent: Collection[str], now_s: int
) -> dict[str, int]:
    """Return since when each of these units has been silent at every look."""
    known = {} if has_passed(GAP_S, looked_s, now_s) else since_s
    return {unit: min(known.get(unit, now_s), now_s) for unit in silent}


def add_removal(facts: Facts, plan: Plan) -> Plan:
    """Add the next move against a dead member, and forget the units that are back or gone."""
    view, recorded = facts.view, facts.record.dead_units
    if not facts.is_leader or facts.is_dying or view is None or not view.has_quorum:
        return plan
    dead = set(facts.removed_as_dead)
    for unit, step in _list_removals(facts, view):
        dead.add(unit)
        if not plan.steps:
            waiting = Waiting(f"removing the dead member of {unit}", WokenBy.TIMER, NEXT_S)
            plan = replace(plan, steps=(step,) if unit in recorded else (), waiting=waiting)
    if dead == recorded:
        return plan
    return replace(plan, app=replace(plan.app, dead_units=frozenset(dead)))


def _list_removals(facts: Facts, view: ClusterView) -> Iterator[tuple[UnitName, RemoveMember]]:
    for unit, member in list_suspects(facts).items():
        silent_s = facts.now_s - facts.silent_since_s.get(unit, facts.now_s)
        is_spare = member.is_learner or len(view.voters) > VOTERS_MIN
        step = RemoveMember(member.member_id, f"no contact with {unit} for {silent_s} s")
        spared_s = WAIT_S + MARK_S if unit in list_stop_marks(facts) else 0
        if (
            silent_s >= spared_s + facts.settings.dead_after_s
            and is_spare
            and not guard.find_objection(facts, step)
        ):
            yield unit, step


def list_notes(facts: Facts) -> Iterator[Condition]:
    """Name the dead units until they return or the operator removes them."""
    if units := facts.removed_as_dead:
        yield Code.UNIT_DEAD.report(f"removed as dead: {', '.join(units)}")
