"""Leaving: through a survivor, known to all, or not at all."""

import dataclasses
import json
from pathlib import Path

import pytest
from ops import testing

from etcd_charm.cluster.disk import Disk
from etcd_charm.cluster.facts import DataState
from etcd_charm.cluster.members.leaving import LEAVE_TRIES, SUCCESSOR_TRIES
from etcd_charm.cluster.operations.restore.state import Phase as RestorePhase
from etcd_charm.workload.engines.interface import RestoreOptions
from tests.unit.etcd_charm.conftest import app_bag
from tests.unit.etcd_charm.reconcile.relations.test_client_relations import Requirer, relate
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change


def leaver(bench, *others: str):
    """A founder beside other members, whose unit is dying."""
    names = {f"etcd/{number + 1}": "active" for number in range(len(others))}
    b = bench(units={"etcd/0": "active", **names})
    state = b.found()
    for number, name in enumerate(others):
        b.engine.cluster.found(name, f"https://10.0.0.{number + 1}:2380")
    b.goal_state.units["etcd/0"] = "dying"
    return b, state


@pytest.mark.parametrize(
    "name",
    ["pause", "generate-client-certificates", "package-client-credentials", "rotate-certificates"],
)
def test_a_leaver_refuses_what_it_would_not_carry_out(bench, name):
    """Its member goes on serving, and no other unit reads of a certificate that it issues."""
    b, state = leaver(bench, "etcd1", "etcd2")
    with pytest.raises(testing.ActionFailed, match="this unit is leaving"):
        b.run(b.context.on.action(name), change(state, leader=False))
    assert b.engine.is_running
    assert not b.engine.store.member.load().paused
    assert not b.engine.store.certificates.load().issued


@pytest.mark.parametrize("unit", ["etcd/0", "etcd/1"])
def test_a_revocation_names_the_leaver_that_does_not_follow_it(bench, unit):
    b, state = leaver(bench, "etcd1", "etcd2")
    b.goal_state.units |= {"etcd/0": "active", unit: "dying"}
    state = b.run(b.context.on.action("generate-client-certificates"), state)
    revoke = b.context.on.action("revoke-client-certificate", params={"cn": "operator"})
    assert "operator" in app_bag(b.run(revoke, state))["revoked"]
    assert f"{unit} is leaving" in b.context.action_results["warning"]


def test_a_leaver_hands_over_is_removed_and_stops(bench):
    b, state = leaver(bench, "etcd1", "etcd2")
    state = b.run(b.context.on.stop(), state)
    names = {member.name for member in b.engine.cluster.members.values()}
    assert names == {"etcd1", "etcd2"}
    assert any(line.startswith("lead") for line in b.engine.cluster.history)
    assert b.engine.stopped == 1
    b.run(b.context.on.stop(), state)
    assert b.engine.store.member.load().has_left


def test_going_from_two_to_one_the_survivor_knows(bench):
    b, state = leaver(bench, "etcd1")
    b.run(b.context.on.stop(), state)
    assert [member.name for member in b.engine.cluster.members.values()] == ["etcd1"]


def test_the_last_unit_just_stops(bench):
    b, state = leaver(bench)
    b.run(b.context.on.stop(), state)
    assert len(b.engine.cluster.members) == 1
    assert b.engine.stopped == 1


def test_the_last_member_serves_until_another_unit_has_joined(bench):
    b, state = leaver(bench)
    b.goal_state.units["etcd/1"] = "allocating"

    def join() -> None:
        assert b.engine.is_running
        if b.engine.rests == LEAVE_TRIES + 1:
            b.engine.cluster.found("etcd1", "https://10.0.0.1:2380")

    b.engine.during_rest = join
    b.run(b.context.on.stop(), state)
    assert [member.name for member in b.engine.cluster.members.values()] == ["etcd1"]
    assert b.engine.store.member.load().has_left
    expected = "leaving once etcd/1 has joined: the only copy of the data is here"
    assert testing.MaintenanceStatus(expected) in b.context.unit_status_history


def test_the_last_member_never_stops_while_no_other_unit_joins(bench):
    b, state = leaver(bench)
    b.goal_state.units["etcd/1"] = "allocating"
    with pytest.raises(testing.errors.UncaughtCharmError, match="etcd/1 has joined"):
        b.run(b.context.on.stop(), state)
    assert b.engine.rests == SUCCESSOR_TRIES - 1
    assert b.engine.lapse_checks == SUCCESSOR_TRIES, "its certificate may end at any time"
    assert b.engine.is_running


def test_a_leaver_finishes_its_restore_between_two_tries_of_the_hook(bench):
    b, state = leaver(bench, "etcd1")
    relation = state.get_relations("cluster")[0]
    order = {"id": "r1", "unit": "etcd/0", "token": "new"}
    bag = {**relation.local_app_data, "restore": json.dumps(order)}
    state = change(state, relations={dataclasses.replace(relation, local_app_data=bag)})
    nowhere = Path("/nonexistent")
    b.engine.restored.append(RestoreOptions("r1", "new", nowhere, nowhere, keeps_backup=False))
    b.engine.restore_state = RestorePhase.RESTORED
    with pytest.raises(testing.errors.UncaughtCharmError, match="CannotLeave"):
        b.run(b.context.on.stop(), state)
    assert b.engine.wakes[-1][0] == 1
    assert b.engine.is_running
    state = b.run(b.context.on.update_status(), state)
    assert json.loads(app_bag(state)["claim"])["token"] == "new"
    assert "restore" not in app_bag(state)


def test_a_leaver_that_restores_takes_no_application_for_gone(bench):
    """Juju breaks all relations for a unit that leaves, while they go on for the others."""
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    state, consumer = b.found(), testing.Relation("db", remote_app_name="kubernetes")
    state = relate(b, change(state, relations={*state.relations, consumer}), Requirer(0))
    relation, before = state.get_relations("cluster")[0], app_bag(state)
    order = {"id": "r1", "unit": "etcd/0", "token": "new"}
    bag = {**before, "restore": json.dumps(order)}
    state = change(state, relations={dataclasses.replace(relation, local_app_data=bag)})
    b.goal_state.units["etcd/0"] = "dying"
    after = app_bag(b.run(b.context.on.update_status(), state))
    assert "revoked" not in after
    assert (after["consumers"], after["clients"]) == (before["consumers"], before["clients"])


def test_a_leaver_that_never_founded_gives_its_right_to_found_back(bench):
    b = bench(units={"etcd/0": "active", "etcd/1": "allocating"})
    state = testing.State(leader=True, relations={testing.PeerRelation("cluster")})
    state = b.run(b.context.on.leader_elected(), state)
    state = b.run(b.context.on.config_changed(), state)
    assert app_bag(state)["claim"]
    b.goal_state.units["etcd/0"] = "dying"
    state = b.run(b.context.on.stop(), state)
    assert not app_bag(state).get("claim")


def test_when_the_whole_application_goes_nobody_is_removed(bench):
    b, state = leaver(bench, "etcd1")
    b.goal_state.units["etcd/1"] = "dying"
    b.run(b.context.on.stop(), state)
    assert len(b.engine.cluster.members) == 2
    assert b.engine.stopped == 1


def test_a_removal_that_would_lose_the_quorum_fails_the_hook(bench):
    b, state = leaver(bench, "etcd1", "etcd2")
    list(b.engine.cluster.members.values())[2].is_running = False
    with pytest.raises(testing.errors.UncaughtCharmError, match="CannotLeave"):
        b.run(b.context.on.stop(), state)
    assert b.engine.rests == LEAVE_TRIES - 1
    assert b.engine.is_running, "it goes on serving"


def test_a_lost_quorum_holds_the_unit_as_long_as_it_has_data(bench):
    b, state = leaver(bench, "etcd1", "etcd2")
    for member in list(b.engine.cluster.members.values())[1:]:
        member.is_running = False
    with pytest.raises(testing.errors.UncaughtCharmError, match=r"only copy.*add a unit"):
        b.run(b.context.on.stop(), state)
    assert b.engine.is_running
    b.engine.data = DataState.NEW
    b.run(b.context.on.stop(), state)
    assert b.engine.stopped == 1
    assert len(b.engine.cluster.members) == 3, "the ghost rule finishes it"


def test_the_status_says_why_a_leaver_waits_for_the_quorum(bench):
    def set_others(*, is_running: bool) -> None:
        for member in list(b.engine.cluster.members.values())[1:]:
            member.is_running = is_running

    b, state = leaver(bench, "etcd1", "etcd2")
    set_others(is_running=False)
    b.engine.during_rest = lambda: set_others(is_running=True)
    state = b.run(b.context.on.stop(), state)
    assert any("only copy" in status.message for status in b.context.unit_status_history)
    shown = [*b.context.app_status_history, state.app_status]
    assert testing.BlockedStatus("etcd/0 cannot leave: no quorum answers") in shown
    assert b.engine.store.member.load().has_left


def test_storage_that_goes_from_a_living_unit_stops_the_engine_only(bench):
    b = bench(units={"etcd/0": "active", "etcd/1": "active"})
    storage = testing.Storage("data")
    state = b.found(storages={storage})
    b.engine.cluster.found("etcd1", "https://10.0.0.1:2380")
    state = b.run(b.context.on.storage_detaching(storage), state)
    assert len(b.engine.cluster.members) == 2
    assert b.engine.stopped == 1
    b.engine.data = DataState.DETACHED
    state = b.run(b.context.on.update_status(), state)
    assert isinstance(state.unit_status, testing.BlockedStatus)
    assert not b.engine.is_running


def test_storage_that_the_data_never_moved_to_goes_while_the_member_serves(bench):
    b = bench()
    storage = testing.Storage("data")
    state = b.found(storages={storage})
    b.engine.disk = Disk(is_local=True)
    b.engine.wakes.clear()
    state = b.run(b.context.on.storage_detaching(storage), state)
    assert b.engine.stopped == 0
    assert b.engine.wakes, "it may have shown a wish to restart, or that the storage is too small"


def test_a_dying_unit_does_not_join_again(bench):
    b, state = leaver(bench, "etcd1", "etcd2")
    state = b.run(b.context.on.stop(), state)
    b.engine.steps.clear()
    state = b.run(b.context.on.update_status(), state)
    assert not b.engine.steps
    assert state.unit_status == testing.MaintenanceStatus("leaving")


def test_remove_takes_the_keys(bench):
    b, state = leaver(bench)
    b.run(b.context.on.remove(), state)
    assert b.engine.removed


def break_peers(b, state):
    """Run the hook that only an agent sends that has restarted; return the state of `stop`."""
    state = b.run(b.context.on.relation_broken(state.get_relations("cluster")[0]), state)
    return change(state, relations=set())


def test_a_leaver_leaves_while_its_peer_relation_is_still_readable(bench):
    b, state = leaver(bench, "etcd1", "etcd2")
    state = break_peers(b, state)
    assert {member.name for member in b.engine.cluster.members.values()} == {"etcd1", "etcd2"}
    b.run(b.context.on.stop(), state)
    assert not b.engine.is_running


def test_a_leaver_keeps_its_peer_relation_while_a_restore_needs_it(bench):
    b, state = leaver(bench, "etcd1")
    relation = state.get_relations("cluster")[0]
    order = json.dumps({"id": "r1", "unit": "etcd/0", "token": "new"})
    bag = {**relation.local_app_data, "restore": order}
    state = change(state, relations={dataclasses.replace(relation, local_app_data=bag)})
    with pytest.raises(testing.errors.UncaughtCharmError, match="a restore or a rebuild"):
        break_peers(b, state)


def test_foreign_data_does_not_hold_a_leaver_once_its_peer_relation_is_gone(bench):
    b, state = leaver(bench)
    b.goal_state.units["etcd/1"] = "active"
    b.engine.data = DataState.FOREIGN
    b.run(b.context.on.stop(), break_peers(b, state))
    assert b.engine.rests == 0


def test_a_unit_that_stays_serves_on_when_its_peer_relation_breaks(bench):
    b = bench()
    break_peers(b, b.found())
    assert b.engine.is_running
    assert not b.engine.store.member.load().has_left


@pytest.mark.parametrize("is_running", [True, False])
def test_data_of_unknown_origin_is_neither_given_up_nor_started(bench, is_running):
    b, state = leaver(bench, "etcd1", "etcd2")
    for member in list(b.engine.cluster.members.values())[1:]:
        member.is_running = False
    b.engine.is_running = is_running
    with pytest.raises(testing.errors.UncaughtCharmError, match="only copy"):
        b.run(b.context.on.stop(), change(state, relations=set()))
    assert b.engine.is_running == is_running
