"""A member whose log sync has stalled is no part of a quorum that the charm relies on, and is left alone."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from ops import testing

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.damage import Cause, Damage
from etcd_charm.cluster.facts import DataState, Refresh, Turn
from etcd_charm.cluster.members import guard
from etcd_charm.cluster.members.leaving import Farewell, decide_leave
from etcd_charm.cluster.operations.trial.state import Upgrade
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.status import describe, describe_app
from etcd_charm.cluster.steps import RemoveMember, RestartMember, UpgradeMember
from etcd_charm.workload import cluster_view, probes, trial
from etcdwire.soundness import UNSOUND
from tests.kit.charm_facts import change_engine, change_facts
from tests.unit.etcd_charm.cluster.test_decisions import ME, dying, facts, member, view
from tests.unit.etcd_charm.reconcile.actions.test_actions import run_action


def stalled(*numbers, count=3):
    return view(*(member(n, is_unsound=n in numbers) for n in range(count)))


def with_turn(seen, **changes):
    return facts(*range(1, len(seen.members)), view=seen, turn=Turn(ME, 1), **changes)


@pytest.mark.parametrize(
    ("errors", "is_unsound"),
    [(("NOSPACE", UNSOUND), True), ((), False), (("raftkv: no leader",), False)],
)
def test_only_the_engines_code_makes_a_member_unsound(errors, is_unsound):
    listed = member(0)
    status = SimpleNamespace(
        member_id=100, errors=errors, raft_applied_index=1, db_size_bytes=1, db_size_in_use_bytes=1
    )
    said = cluster_view._Said(1, status, is_current=True)
    seen = cluster_view._view_member(listed, {listed.client_urls[0]: said}, said)
    assert (seen.is_unsound, seen.takes_part) == (is_unsound, True)


@pytest.mark.parametrize(
    ("seen", "restarts"),
    [
        (stalled(), True),
        (stalled(1), False),
        (stalled(1, 2), False),
        (stalled(0), True),
        (stalled(0, 1, 2), True),
        (stalled(1, count=5), True),
        (stalled(1, 2, count=5), False),
        (stalled(0, count=1), True),
    ],
)
def test_an_option_restarts_no_member_that_the_sound_majority_needs(seen, restarts):
    known = with_turn(seen, wanted="c2")
    plan = decide(known)
    assert plan.steps == ((RestartMember("c2"),) if restarts else ())
    assert bool(guard.find_objection(known, RestartMember("c2"))) != restarts
    if not restarts:
        assert "stalled disk of etcd1" in plan.waiting.reason
        assert plan.turn_done == 1, "the stalled member may need the turn"


def test_a_rollback_proceeds_while_all_disks_stall(monkeypatch):
    engine = change_engine(
        facts().engine, upgrade=Upgrade("new", "2", "old", "1", is_rollback=True)
    )
    known = with_turn(stalled(0, 1, 2), engine=engine, refresh=Refresh("old", ME, begun=1))
    assert [type(step) for step in decide(known).steps] == [UpgradeMember]
    monkeypatch.setattr(trial, "is_under_way", lambda _: False)
    machine = SimpleNamespace(admin=SimpleNamespace(tls=None))
    for fault, checks_writes in ((probes.Fault("put", "no answer"), False), (None, True)):
        monkeypatch.setattr(probes, "check_member", lambda *_, fault=fault, **__: fault)
        assert trial.can_check_writes(machine, known.view, "") == checks_writes


@pytest.mark.parametrize(("seen", "leaves"), [(stalled(1), False), (stalled(0), True)])
def test_only_the_stalled_member_itself_may_leave(seen, leaves):
    decision = decide_leave(dying(1, 2, view=seen))
    assert (decision.farewell is Farewell.LEAVE) == leaves
    assert ("the disk of etcd1" in decision.reason) != leaves


def test_no_repair_and_no_removal_rests_on_a_stalled_member():
    engine = change_engine(facts().engine, data=DataState.DAMAGED, damage=Damage(Cause.DAMAGED))
    assert decide(with_turn(stalled(), engine=engine)).steps
    assert not decide(with_turn(stalled(1), engine=engine)).steps
    for seen, objects in ((stalled(count=4), False), (stalled(1, count=4), True)):
        dead = replace(seen, members=(*seen.members[:3], member(3, is_reachable=False)))
        assert bool(guard.find_objection(with_turn(dead), RemoveMember(103, "dead"))) == objects


@pytest.mark.parametrize(
    ("seen", "text"),
    [
        (stalled(0, count=4), "cluster is degraded: the disk of etcd0 stalls"),
        (stalled(1, count=4), "cluster is degraded: the disk of etcd1 stalls"),
        (stalled(0, 1, 2), "writes wait: the disk of etcd0, etcd1, etcd2 stalls"),
    ],
)
def test_a_stalled_member_is_named_and_neither_wiped_nor_removed(seen, text):
    known = with_turn(seen, is_leader=True, settings=Settings(dead_after_s=60, auth_enabled=False))
    peers = tuple(replace(peer, is_paused=False) for peer in known.peers)
    known = change_facts(known, peers=peers, access="off", silent_since_s={"etcd/1": 1})
    plan = decide(known)
    assert not plan.steps
    for report in (describe(known, plan), describe_app(known, plan)):
        assert (report.message, report.codes) == (text, {Code.DISK_STALLED})


@pytest.mark.parametrize(
    ("action", "params", "words"),
    [
        ("pause", {}, "the disk of etcd1 stalls: force=true"),
        ("transfer-leadership", {"to": "etcd1"}, "its disk stalls"),
        ("remove-member", {"member": "etcd2"}, "no majority"),
        ("health", {}, "the disk of etcd1 stalls"),
    ],
)
def test_actions_do_not_count_on_a_stalled_member(bench, action, params, words):
    b = bench()
    state = b.found()
    cluster = b.engine.cluster
    for number in (1, 2):
        member_id = cluster.found(f"etcd{number}", f"https://10.0.0.{number}:2380")
        cluster.members[member_id].is_unsound = number == 1
    with pytest.raises(testing.ActionFailed, match=words):
        run_action(b, action, state, **params)
    assert (len(cluster.members), b.engine.is_running) == (3, True)
