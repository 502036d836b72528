"""Stories of the whole charm beside one trouble: an action cut short, a full disk, a firewall."""

from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from etcd_charm.cluster.members.guard import ELECTION_S
from etcd_charm.cluster.steps import RestartMember
from etcd_charm.reconcile.actions import members
from etcd_charm.reconcile.relations import bags
from tests.kit.sweeps import list_seeds
from tests.simulation.charm.cluster_model import CLOSED_PORT
from tests.simulation.charm.stories import (
    OFTEN,
    SEEDS,
    begin_story,
    correct_all,
    fill_disk,
    judge,
    pass_hours,
    run_action,
    settle,
    step_until,
)
from tests.simulation.charm.typist import (
    LONG_S,
    choose_absences,
    choose_peer_port,
)
from tests.simulation.charm.whole_machine import DAY_S, FATAL_LIMIT, SCHEDULED
from tests.simulation.charm.whole_model import Agent, WholeModel, describe

pytestmark = pytest.mark.long


@pytest.mark.parametrize("units", [1, 3])
@pytest.mark.parametrize("action", OFTEN)
def test_an_action_that_is_cut_short_spoils_no_later_one(
    tmp_path: Path, action: str, units: int
) -> None:
    """A restore that is given up afterwards makes the machine forget the one before."""
    with begin_story(3, tmp_path, WholeModel, units=units) as model:
        assert model.leader is not None
        agent = model.agents[model.leader]
        snapshot = {"path": str(next(tmp_path.glob("snapshot-*.db")))}
        parameters: dict[str, dict[str, Any]] = {
            "restore": snapshot,
            "verify-snapshot": snapshot,
            "revoke-client-certificate": {"cn": "bob"},
            "pause": {"force": True},
        }
        model.cut_action(agent, action, parameters.get(action, {}))
        correct_all(model)
        model.add_unit()
        settle(model)
        assert not run_action(model, "restore", snapshot, agent)
        assert not run_action(model, "restore", {"cancel": True}, agent)
        cluster = agent.actor.cluster
        correct_all(model)
        assert agent.actor.cluster is cluster
        assert agent.actor.data_token == model.read_claim(), describe(model)
        judge(model)


@pytest.mark.parametrize("unit", [0, 1])
def test_certificates_of_actions_that_are_cut_short_can_be_revoked(
    tmp_path: Path, unit: int
) -> None:
    with begin_story(3, tmp_path, WholeModel, units=3) as model:
        agents = list(model.agents.values())
        for _ in range(2):
            agents[unit].machine.wakes.clear()
            model.cut_action(agents[unit], "generate-client-certificates", {"cn": "eve"})
            assert agents[unit].machine.wakes
        settle(model)
        assert not run_action(model, "revoke-client-certificate", {"cn": "eve"}, agents[0])
        settle(model)
        assert [len(agent.machine.prepared[-1].revoked) for agent in agents] == [2, 2, 2]
        assert "eve" not in model.roles


@pytest.mark.parametrize("before", ["execute", ""])
def test_two_restores_in_a_row_that_are_cut_short_lose_nothing(
    tmp_path: Path, before: str
) -> None:
    """Juju runs an action that waits before any hook."""
    with begin_story(3, tmp_path, WholeModel, units=1) as model:
        (agent,) = model.agents.values()
        snapshot = {"path": str(next(tmp_path.glob("snapshot-*.db")))}
        model.cut_action(agent, "restore", snapshot)
        model.cut_action(agent, "restore", snapshot, before)
        correct_all(model)
        judge(model)


@pytest.mark.parametrize("before", ["prepare", "execute", "pause", ""])
def test_a_pause_that_is_cut_short_and_another_one_leave_a_quorum(
    tmp_path: Path, before: str
) -> None:
    with begin_story(3, tmp_path, WholeModel, units=3) as model:
        _, first, second = model.agents.values()
        if before == "pause":  # the member has stopped, and the unit has yet to record why
            with mock.patch.object(
                members, "_remember_pause", side_effect=KeyboardInterrupt
            ) as cut:
                model.cut_action(first, "pause", {})
            assert cut.called
        else:
            model.cut_action(first, "pause", {}, before)
        run_action(model, "pause", {}, second)
        pass_hours(model)
        assert sum(unit.is_running for unit in model.staying) >= 2, describe(model)
        correct_all(model)
        judge(model)


def meet_trouble(model: WholeModel, agent: Agent, trouble: str) -> None:
    """Let something happen to a unit that an operator has to see to."""
    if trouble == "paused":
        run_action(model, "pause", {"force": True}, agent)
        return
    agent.machine.is_full = trouble == "full"
    agent.machine.lacks_storage = trouble == "without storage"
    model.stop(agent.actor)


@pytest.mark.parametrize("trouble", ["paused", "full", "without storage"])
@pytest.mark.parametrize("hooks", [None, 0, 6])
def test_a_leader_in_trouble_keeps_no_other_member_from_serving(
    tmp_path: Path, trouble: str, hooks: int | None
) -> None:
    """It is in trouble before it is to restore, or so many hooks later."""
    with begin_story(3, tmp_path, WholeModel, units=3) as model:
        assert model.leader is not None
        agent = model.agents[model.leader]
        if hooks is None:
            meet_trouble(model, agent, trouble)
        snapshot = str(next(tmp_path.glob("snapshot-*.db")))
        run_action(model, "restore", {"path": snapshot}, agent)
        for _ in range(hooks or 0):
            model.step()
        if hooks is not None:
            meet_trouble(model, agent, trouble)
        pass_hours(model)
        assert [unit.is_running for unit in model.staying] == [False, True, True], describe(model)
        correct_all(model)
        judge(model)


@pytest.mark.parametrize("trouble", ["paused", "without storage"])
def test_a_leader_without_a_member_deletes_a_revoked_user(tmp_path: Path, trouble: str) -> None:
    with begin_story(3, tmp_path, WholeModel, units=3) as model:
        assert model.leader is not None
        agent = model.agents[model.leader]
        meet_trouble(model, agent, trouble)
        assert not run_action(model, "revoke-client-certificate", {"cn": "bob"}, agent)
        pass_hours(model)
        assert "bob" not in model.roles


@pytest.mark.parametrize("unit", [0, 1])
def test_all_units_hear_of_a_machine_that_takes_no_files(tmp_path: Path, unit: int) -> None:
    with begin_story(3, tmp_path, WholeModel, units=3) as model:
        agents = list(model.agents.values())
        fill_disk(model, agents[unit])
        pass_hours(model)
        assert "no room to write" in run_action(model, "pause", {}, agents[2])
        run_action(model, "revoke-client-certificate", {"cn": "bob"}, agents[0])
        correct_all(model)
        judge(model)


@pytest.mark.parametrize("typed", ["config", "remove-unit"])
def test_no_member_goes_away_while_a_full_disk_makes_it_needed(tmp_path: Path, typed: str) -> None:
    with begin_story(3, tmp_path, WholeModel, units=3) as model:
        agents = list(model.agents.values())
        fill_disk(model, agents[2])
        pass_hours(model)
        if typed == "config":
            model.configure("quota", "4G")
        else:
            model.remove_unit(agents[1].actor.name)
        for _ in range(12):
            model.step()
        assert all(agent.actor.is_running for agent in agents)
        correct_all(model)
        judge(model)


@pytest.mark.parametrize("units", [1, 2, 3])
def test_no_member_leaves_while_no_storage_is_mounted(tmp_path: Path, units: int) -> None:
    """One of several stays, and a new unit comes."""
    with begin_story(3, tmp_path, WholeModel, units=units) as model:
        agents = list(model.agents.values())
        for agent in agents:
            meet_trouble(model, agent, "without storage")
        model.add_unit()
        leavers = agents[1:] or agents
        for agent in leavers:
            model.remove_unit(agent.actor.name)
        step_until(model, lambda: all(a.actor.is_dead or a.repeat_at_s for a in leavers))
        correct_all(model)
        judge(model)


def test_two_units_that_are_removed_at_once_leave_a_majority_with_room(tmp_path: Path) -> None:
    with begin_story(3, tmp_path, WholeModel, units=4) as model:
        agents = list(model.agents.values())
        fill_disk(model, agents[1])
        for agent in agents[2:]:
            model.remove_unit(agent.actor.name)
        for _ in range(6):
            model.step()
        correct_all(model)
        judge(model)


@pytest.mark.parametrize("seed", list_seeds(SEEDS // 2))
def test_nothing_that_is_typed_beside_a_member_that_is_cut_off_costs_the_quorum(
    seed: int, tmp_path: Path
) -> None:
    with begin_story(seed, tmp_path, WholeModel, units=3) as model:
        agents = list(model.agents.values())
        apart = model.rng.choice(agents)
        cluster = apart.actor.cluster
        assert cluster is not None
        member = cluster.members[apart.actor.member_id]
        member.is_cut_off = True
        apart.due.append("update_status")  # its watch sees to that
        pass_hours(model)
        assert all("is cut off" in agent.status.message for agent in agents), describe(model)
        assert "is cut off" in model.app_status.message
        others = [agent for agent in agents if agent is not apart]
        for line in choose_absences(model.rng):
            agent = model.rng.choice(others)
            if line == "config":
                model.configure("quota", "4G")
            elif line == "remove-unit":
                model.remove_unit(agent.actor.name)
            elif not agent.actor.is_dying:
                assert run_action(model, line, {}, agent), f"{line} is not refused"
            for _ in range(12):
                model.step()
                assert cluster.has_quorum(), describe(model)
        assert not any(isinstance(s, RestartMember) for a in others for s in a.machine.steps)
        member.is_cut_off = False
        correct_all(model)
        judge(model)


@pytest.mark.parametrize("seed", list_seeds(SEEDS // 4))
def test_no_member_moves_behind_a_firewall(seed: int, tmp_path: Path) -> None:
    with begin_story(seed, tmp_path, WholeModel, units=2 + seed % 2) as model:
        cluster = model.staying[0].cluster
        assert cluster is not None
        for port in (choose_peer_port(model.rng), choose_peer_port(model.rng), CLOSED_PORT):
            model.configure("management_port", port)
            for _ in range(40):
                model.step()
                assert cluster.has_quorum(), describe(model)
        for member in cluster.members.values():
            member.is_cut_off = True
            for _ in range(12):
                model.step()
            member.is_cut_off = False
            for _ in range(12):
                model.step()
            assert member.is_found, describe(model)
        for agent in model.agents.values():
            assert f":{CLOSED_PORT} once another unit reaches it" in agent.status.message
        correct_all(model)
        judge(model)


@pytest.mark.parametrize("units", [2, 3])
def test_the_last_member_moves_behind_a_firewall_only_once_it_is_alone(
    tmp_path: Path, units: int
) -> None:
    with begin_story(3, tmp_path, WholeModel, units=units) as model:
        last, *others = model.agents.values()
        cluster = last.actor.cluster
        assert cluster is not None
        model.configure("management_port", CLOSED_PORT)
        for _ in range(40):
            model.step()
        for agent in others:
            model.remove_unit(agent.actor.name)
        model.run_hook(last, "update_status")
        assert all(member.is_found for member in cluster.members.values()), describe(model)
        step_until(model, lambda: not cluster.members[last.actor.member_id].is_found)
        correct_all(model)
        judge(model)


@pytest.mark.parametrize("seed", list_seeds(SEEDS // 4))
def test_units_join_once_the_only_member_is_back_from_behind_a_firewall(
    seed: int, tmp_path: Path
) -> None:
    with begin_story(seed, tmp_path, WholeModel, units=1) as model:
        cluster = model.staying[0].cluster
        assert cluster is not None
        model.configure("management_port", CLOSED_PORT)
        step_until(model, lambda: not any(one.is_found for one in cluster.members.values()))
        for _ in range(1 + seed % 2):
            model.add_unit()
        if seed % 4 < 3:  # a new unit reads this before the member has heard of it
            model.configure("management_port", None)
        step_until(model, lambda: len(cluster.members) > 1)
        for _ in range(model.rng.randrange(3)):
            model.configure("management_port", choose_peer_port(model.rng))
            for _ in range(model.rng.randrange(20)):
                model.step()
        correct_all(model)
        judge(model)


@pytest.mark.parametrize("seed", list_seeds(SEEDS // 4))
def test_a_learner_that_runs_finds_the_only_voter_behind_a_firewall_again(
    seed: int, tmp_path: Path
) -> None:
    with begin_story(seed, tmp_path, WholeModel, units=1) as model:
        cluster = model.staying[0].cluster
        assert cluster is not None
        (voter,) = cluster.members.values()
        model.add_unit()
        step_until(model, lambda: sum(one.is_running for one in cluster.members.values()) == 2)
        joiner = model.agents[model.staying[1].name]
        run_action(model, "pause", {"force": True}, joiner)
        model.configure("management_port", CLOSED_PORT)
        step_until(model, lambda: not voter.is_found)
        model.configure("management_port", 2380)
        model.run_hook(model.agents[model.staying[0].name], "config_changed")
        run_action(model, "resume", {}, joiner)
        settle(model)
        judge(model)


@pytest.mark.parametrize("is_joined", [False, True])
@pytest.mark.parametrize("seed", list_seeds(SEEDS // 4))
def test_a_longer_timeout_reaches_members_that_cannot_elect(
    seed: int, tmp_path: Path, *, is_joined: bool
) -> None:
    with begin_story(seed, tmp_path, WholeModel, units=2 + seed % 2) as model:
        cluster = model.staying[0].cluster
        assert cluster is not None
        if is_joined:
            model.add_unit()
            step_until(model, lambda: model.staying[-1].is_running)
        cluster.sync_ms = 2000
        for agent in model.agents.values():
            agent.due.append("update_status")
        for _ in range(model.rng.choice([0, 40])):
            model.step()
        model.configure("network-profile", "wan")
        step_until(model, cluster.accepts_writes)
        step_until(model, lambda: all(m.election_ms == 5000 for m in cluster.members.values()))
        settle(model)
        judge(model)


@pytest.mark.parametrize("seed", list_seeds(SEEDS // 4))
def test_a_fatal_change_stays_with_one_member_while_the_others_stall(
    seed: int, tmp_path: Path
) -> None:
    with begin_story(seed, tmp_path, WholeModel, units=3) as model:
        cluster = model.staying[0].cluster
        assert cluster is not None
        model.configure("memory-limit", f"{FATAL_LIMIT >> 20}M")
        step_until(model, lambda: any(a.machine.is_failing for a in model.agents.values()))
        cluster.sync_ms, end_s = 2000, model.now_s + 2 * ELECTION_S
        step_until(model, lambda: model.now_s >= end_s)
        cluster.sync_ms = 0
        assert cluster.accepts_writes(), describe(model)
        model.configure("memory-limit", None)
        settle(model)
        judge(model)


@pytest.mark.parametrize("trouble", ["no timer fired", "removed"])
def test_a_unit_that_stays_has_the_snapshot_of_the_day(tmp_path: Path, trouble: str) -> None:
    with begin_story(3, tmp_path, WholeModel, units=3) as model:
        model.configure("snapshot-schedule", "daily")
        for day in range(2):
            assert model.leader is not None
            if day and trouble == "removed":
                model.remove_unit(model.leader)
            else:
                model.now_s += DAY_S + LONG_S
                model.agents[model.leader].due.append("update_status")
            settle(model)
            record = bags.decode_snapshot(model.app_bag)
            assert record is not None, describe(model)
            assert record.unit in model.agents
            assert model.now_s - record.verified_s < LONG_S


def test_a_unit_that_missed_a_restore_is_no_survivor(tmp_path: Path) -> None:
    with begin_story(3, tmp_path, WholeModel, units=3) as model:
        leader, paused, lost = model.agents.values()
        run_action(model, "pause", {}, paused)
        run_action(model, "restore", {"path": str(next(tmp_path.glob("snapshot-*.db")))}, leader)
        for _ in range(60):
            model.step()
        assert lost.actor.cluster is leader.actor.cluster is not paused.actor.cluster
        run_action(model, "pause", {"force": True}, lost)
        confirm = {"confirm": model.app_bag["cluster-id"]}
        assert not run_action(model, "rebuild-cluster", confirm, leader)
        correct_all(model)
        judge(model)


def test_no_member_starts_beside_a_survivor_that_does_not_answer(tmp_path: Path) -> None:
    """Two of three would be the former cluster again, and take writes of their own."""
    with begin_story(3, tmp_path, WholeModel, units=3) as model:
        leader, *others = model.agents.values()
        for agent in others:
            run_action(model, "pause", {"force": True}, agent)
        run_action(model, "rebuild-cluster", {"confirm": model.app_bag["cluster-id"]}, leader)
        for agent in others:
            run_action(model, "resume", {}, agent)
        while model.app_bag.get("rebuild"):
            model.step()
        (survivor,) = (agent for agent in model.agents.values() if agent.actor.is_running)
        run_action(model, "pause", {"force": True}, survivor)
        pass_hours(model)
        shown = [agent.status.message for agent in model.agents.values() if agent is not survivor]
        assert all(f"{survivor.actor.name}, which continued alone" in text for text in shown)
        correct_all(model)
        judge(model)


@pytest.mark.parametrize("is_scheduled", [False, True])
def test_a_unit_that_joins_takes_its_snapshot_from_a_voter(
    tmp_path: Path, *, is_scheduled: bool
) -> None:
    """Juju may let it lead. The model fails on a snapshot of a learner."""
    with begin_story(3, tmp_path, WholeModel, units=1) as model:
        model.add_unit()
        new = model.agents[model.staying[-1].name]
        step_until(model, lambda: new.actor.is_running)
        if is_scheduled:
            model.leader = new.actor.name
            model.configure("snapshot-schedule", "daily")
            model.run_hook(new, SCHEDULED)
            assert '"problem": ""' in model.app_bag["snapshot"]
        else:
            assert not run_action(model, "snapshot", {}, new)


def test_revisions_do_not_go_back_when_no_member_can_tell_them(tmp_path: Path) -> None:
    with begin_story(3, tmp_path, WholeModel, units=3) as model:
        leader = next(iter(model.agents.values()))
        snapshot = {"path": str(next(tmp_path.glob("snapshot-*.db")))}
        for _ in range(2):
            for agent in model.agents.values():
                model.stop(agent.actor)
            assert not run_action(model, "restore", snapshot, leader)
            settle(model)
        assert len(model.clusters) == 3
        judge(model)


@pytest.mark.parametrize("goes_on", [False, True])
def test_members_without_storage_do_not_outlive_a_restore(tmp_path: Path, goes_on: bool) -> None:
    """They are a majority of the former cluster, and start before their units have had a hook."""
    with begin_story(3, tmp_path, WholeModel, units=3) as model:
        leader, *others = model.agents.values()
        for agent in others:
            agent.machine.lose_storage()
            if goes_on:
                agent.machine.start()
        token, snapshot = model.read_claim(), str(next(tmp_path.glob("snapshot-*.db")))
        assert not run_action(model, "restore", {"path": snapshot}, leader)
        step_until(model, lambda: model.read_claim() != token)
        for agent in others:
            agent.machine.mount_storage()
        model.write()
        correct_all(model)
        judge(model)


def test_a_forced_pause_that_costs_the_quorum_advises_no_removal(tmp_path: Path) -> None:
    with begin_story(3, tmp_path, WholeModel, units=2) as model:
        _, agent = model.agents.values()
        agent.machine.lacks_storage = True
        assert not run_action(model, "pause", {"force": True}, agent)
        assert "may need this data" in agent.status.message


def test_a_paused_member_does_not_start_when_its_storage_is_back(tmp_path: Path) -> None:
    with begin_story(3, tmp_path, WholeModel, units=3) as model:
        *_, agent = model.agents.values()
        agent.machine.lose_storage()
        assert not run_action(model, "pause", {}, agent)
        agent.machine.mount_storage()
        assert not agent.actor.is_running


@pytest.mark.parametrize("units", [1, 5])
def test_snapshots_at_one_moment_have_names_of_their_own(tmp_path: Path, units: int) -> None:
    """In a bucket one would replace the other. Each unit takes several without a pause."""
    with begin_story(3, tmp_path, WholeModel, units=units) as model:
        began_s, seconds = model.now_s, []
        for agent in model.agents.values():
            model.now_s, machine = began_s, agent.machine
            with mock.patch.object(machine, "save_snapshot", wraps=machine.save_snapshot) as save:
                for _ in range(2):
                    assert not run_action(model, "snapshot", {}, agent)
                    seconds.append(save.call_args.args[2])
                    assert began_s <= seconds[-1] <= model.now_s
        assert len(set(seconds)) == 2 * units
