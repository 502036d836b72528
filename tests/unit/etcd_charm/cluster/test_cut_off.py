"""A member that answers clients and is cut off from the others counts for no quorum."""

import dataclasses

import pytest
from ops import testing

from etcd_charm.cluster.conditions import Level, Report
from etcd_charm.cluster.facts import Facts, Turn, UnitName
from etcd_charm.cluster.members.leaving import Farewell, decide_leave
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.status import describe, describe_app
from etcd_charm.cluster.steps import RestartMember, WokenBy
from tests.kit.charm_facts import change_facts
from tests.unit.etcd_charm.cluster.test_decisions import member, view
from tests.unit.etcd_charm.cluster.test_status import healthy
from tests.unit.etcd_charm.reconcile.test_event_matrix import changed


def beside(count: int, *apart: int, started_with: str = "c1", **changes) -> Facts:
    """Return what etcd/0 knows, whose turn it is to restart, where some members are cut off."""
    members = (member(number, is_cut_off=number in apart) for number in range(count))
    known = healthy(count, started_with=started_with)
    turn = Turn(UnitName("etcd/0"), 4)
    return change_facts(known, view=view(*members), turn=turn, **changes)


def test_the_status_names_it_and_is_looked_at_again():
    known = beside(3, 2, turn_done=4)
    plan = decide(known)
    text = "cluster is degraded: 2 of 3 members healthy, etcd2 is cut off or far behind"
    assert describe(known, plan) == describe_app(known, plan) == Report(Level.WAITING, text)
    assert plan.waiting.woken_by is WokenBy.TIMER


def test_no_other_member_restarts():
    assert decide(beside(3, 2, started_with="former")).steps == ()


def test_it_gets_the_turn_to_restart():
    """The new settings may be what it lacks."""
    known = beside(3, 2, started_with="former")
    peers = tuple(dataclasses.replace(peer, restart_wanted="c1") for peer in known.peers)
    plan = decide(dataclasses.replace(known, peers=peers))
    assert (plan.steps, plan.restart_wanted, plan.turn_done) == ((), "", 4)
    assert plan.waiting.reason == "waiting for etcd/2 to restart first"


@pytest.mark.parametrize(("count", "apart"), [(3, [0]), (5, [0, 1])])
def test_it_restarts_in_its_turn(count, apart):
    assert decide(beside(count, *apart, started_with="former")).steps == (RestartMember("c1"),)


@pytest.mark.parametrize(
    ("count", "apart", "farewell"),
    [(3, 1, Farewell.RETRY), (3, 0, Farewell.LEAVE), (4, 1, Farewell.LEAVE)],
)
def test_a_member_leaves_only_a_majority_that_takes_part(count, apart, farewell):
    decision = decide_leave(beside(count, apart, is_dying=True))
    assert decision.farewell is farewell
    assert decision.hand_over_to != 100 + apart


def cut_off(bench, name: str):
    b, state = changed(bench)
    next(one for one in b.engine.cluster.members.values() if one.name == name).is_cut_off = True
    return b, state


@pytest.mark.parametrize(
    ("action", "parameters", "reason"),
    [
        ("health", {}, "etcd2 is cut off"),
        ("pause", {}, "not all healthy"),
        ("defrag", {}, "etcd2 is cut off"),
        ("check-consistency", {}, "etcd2 is cut off"),
        ("transfer-leadership", {"to": "etcd2"}, "it is cut off"),
    ],
)
def test_actions_do_not_count_on_it(bench, action, parameters, reason):
    b, state = cut_off(bench, "etcd2")
    with pytest.raises(testing.ActionFailed, match=reason):
        b.run(b.context.on.action(action, params=parameters), state)
    assert b.engine.is_running


def test_its_snapshot_comes_from_another_voter_or_with_a_warning(bench):
    b, state = cut_off(bench, "etcd0")
    b.run(b.context.on.action("snapshot"), state)
    assert b.engine.snapshot_source == "https://10.0.0.2:2379"
    assert "warning" not in b.context.action_results
    b.engine.cluster.members[b.engine.cluster.leader()].is_running = False
    b.run(b.context.on.action("snapshot"), state)
    assert "the snapshot lacks" in b.context.action_results["warning"]
