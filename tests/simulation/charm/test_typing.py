"""Whatever is typed in whatever order: nothing is lost, no hook fails, and what is said is so.

A seed is one story of the whole charm on one to three units, beside a client that writes. At its end
the operator resets all options and resumes all members: then the cluster has to be healthy.
CHARM_SEED=n replays one story; TYPING_SEEDS=n tells more of them.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from etcd_charm.cluster.members import leaving
from etcd_charm.cluster.members.rollout import ELECTION_S
from etcd_charm.cluster.steps import RestartMember
from etcd_charm.reconcile.relations import bags
from tests.simulation.charm.actors import AppBag
from tests.simulation.charm.cluster_model import CLOSED_PORT
from tests.simulation.charm.planted import CarelessModel, ForgetfulModel
from tests.simulation.charm.typist import (
    LONG_S,
    choose_absences,
    choose_option,
    choose_parameters,
    choose_peer_port,
    choose_recovery,
)
from tests.simulation.charm.whole_machine import DAY_S, FATAL_LIMIT, SCHEDULED
from tests.simulation.charm.whole_model import Agent, Fault, WholeModel, describe
from tests.unit.etcd_charm.conftest import DECLARED

SEEDS = int(os.environ.get("TYPING_SEEDS", "300" if os.environ.get("RAFTKV_LONG") else "16"))
FIRST = int(os.environ.get("CHARM_SEED", "0"))
FAILED_ONCE = (40614, 491448)
CALM_STEPS = 600
TYPED = 10
"""Lines that an operator types in one story."""
OFTEN = (
    "generate-client-certificates",
    "pause",
    "restore",
    "resume",
    "revoke-client-certificate",
    "snapshot",
    "verify-snapshot",
)


def settle(model: WholeModel) -> None:
    for _ in range(CALM_STEPS):
        if model.is_healthy() and not any(agent.due for agent in model.agents.values()):
            return
        if not model.step():
            return


def step_until(model: WholeModel, is_reached: Callable[[], bool]) -> None:
    for _ in range(CALM_STEPS):
        if is_reached():
            return
        model.step()
    raise Fault(f"it does not come about\n{describe(model)}")


def run_action(model: WholeModel, name: str, params: dict[str, Any], agent: Agent) -> str:
    """Type an action; what it says has to be so at once."""
    ordered = model.app_bag.get("restore")
    problem = model.run_action(agent, name, params)
    if name == "restore" and problem and model.app_bag.get("restore") not in (ordered, None):
        raise Fault(f"refused ({problem}), and ordered all the same")
    if problem:
        return problem
    if name == "pause" and agent.actor.is_running:
        raise Fault(f"{agent.actor.name} is said to be stopped, and runs")
    if name == "revoke-client-certificate":
        revoked = bags.decode_issued(model.app_bag.get("revoked", ""))
        chosen = {int(entry.serial, 16) for entry in revoked if entry.cn == params.get("cn")}
        if not chosen <= set(agent.machine.prepared[-1].revoked):
            raise Fault("a certificate is said to be revoked, and is let in")
    if name == "restore" and params.get("cancel") and "restore failed" in agent.status.message:
        raise Fault(f"{agent.actor.name} names a failed restore that was taken out of the status")
    if name == "generate-client-certificates":
        cn, role = params.get("cn", "operator"), params.get("role", "all-keys")
        if cn in model.roles and model.roles[cn] != {role}:
            raise Fault(f"{cn} has the roles {model.roles[cn]} instead of {role}")
    return ""


def fill_disk(model: WholeModel, agent: Agent) -> None:
    """Let a machine take no files any more; its watch gives the unit a hook."""
    model.trace.append(f"--- the disk of {agent.actor.name} is full")
    agent.machine.is_full = True
    agent.due.append("update_status")


def check_room(model: WholeModel) -> None:
    """Once all have heard of it, nobody calls a cluster healthy where a member has no room."""
    agents = model.agents.values()
    if any(agent.due or agent.actor.is_dying for agent in agents):
        return
    full = [a.actor.name for a in agents if a.machine.is_full and a.actor.is_running]
    shown = [model.app_status, *(agent.status for agent in agents)]
    if full and any(status.name == "active" for status in shown):
        raise Fault(f"a status is active, and the disk of {full[0]} is full")


def pass_hours(model: WholeModel) -> None:
    model.trace.append("--- hours pass")
    for _ in range(10):
        model.now_s += LONG_S // 10
        for _ in range(5):
            model.step()
    able = [agent.actor for agent in model.agents.values() if agent.is_able]
    cluster = model.find_cluster()
    names = {unit.name.replace("/", "") for unit in able}
    voters = [m for m in cluster.members.values() if not m.is_learner] if cluster else []
    has_majority = sum(m.name in names for m in voters) > len(voters) // 2
    if cluster and has_majority and not cluster.accepts_writes():
        raise Fault("a majority could serve, and does not")
    check_room(model)


def type_line(model: WholeModel) -> None:
    """Type one line at a unit that is there."""
    rng = model.rng
    happening = rng.random()
    if happening < 0.35:
        model.configure(*choose_option(rng))
    elif happening < 0.4:
        pass_hours(model)
    elif happening < 0.45 and len(model.staying) < 4:
        model.add_unit()
    elif happening < 0.5 and len(model.staying) > 2:
        model.remove_unit(rng.choice(model.staying).name)
        if happening < 0.475 and len(model.staying) > 2:
            model.remove_unit(model.staying[-1].name)
    elif happening < 0.53:
        fill_disk(model, model.agents[rng.choice(model.staying).name])
    elif happening < 0.56:
        lost = model.agents[rng.choice(model.staying).name]
        model.trace.append(f"--- {lost.actor.name} starts without its storage")
        lost.machine.lacks_storage = True
        model.stop(lost.actor)
    else:
        name = rng.choice(sorted(DECLARED["actions"]) if rng.random() < 0.5 else OFTEN)
        agent = model.agents[rng.choice(model.staying).name]
        if model.leader in model.agents and rng.random() < 0.7:
            agent = model.agents[model.leader]
        if agent.due[:1] == ["install"] or agent.actor.is_dying:
            return
        run_action(model, name, choose_parameters(model, agent, name), agent)


def correct_all(model: WholeModel) -> None:
    """Do what an operator does who reads the status: reset options, make room, resume, wait."""
    model.trace.append("--- the operator corrects everything")
    for option in sorted(model.options):
        model.configure(option, None)
    for agent in list(model.agents.values()):
        agent.machine.is_full = agent.machine.lacks_storage = False
        agent.due.append("update_status")
        if agent.actor.is_paused:
            run_action(model, "resume", {}, agent)
    settle(model)


def judge(model: WholeModel) -> None:
    """Raise a fault for what is wrong in the end."""
    model.app = AppBag(claim=bags.decode_claim(model.app_bag))
    lost = model.list_lost()
    if lost:
        raise Fault(f"{len(lost)} acknowledged writes are lost")
    if not model.is_healthy():
        raise Fault("the cluster does not recover")


@contextmanager
def begin_story(
    seed: int, folder: Path, kind: type[WholeModel], units: int = 0
) -> Iterator[WholeModel]:
    """Give a healthy cluster with a snapshot and a client; its clock and its chance are the seed's."""
    model = kind(seed, folder)
    clock = mock.patch("time.time", model.read_clock)
    chance = mock.patch("secrets.token_hex", lambda size: model.rng.randbytes(size).hex())
    patience = mock.patch.object(leaving, "SUCCESSOR_TRIES", leaving.LEAVE_TRIES)
    with clock, chance, patience:
        for _ in range(units or model.rng.choice([1, 3, 3])):
            model.add_unit()
        settle(model)
        assert model.is_healthy(), describe(model)
        first = model.agents[model.staying[0].name]
        run_action(model, "snapshot", {}, first)
        run_action(model, "generate-client-certificates", {"cn": "bob"}, first)
        yield model


def tell_story(seed: int, folder: Path) -> None:
    """Tell a story; raise `Fault` with its end if something is wrong."""
    with begin_story(seed, folder, WholeModel) as model:
        try:
            for _ in range(TYPED):
                type_line(model)
                for _ in range(model.rng.choice([0, 1, 4, 10])):
                    model.step()
            correct_all(model)
            judge(model)
        except Fault as fault:
            raise Fault(f"seed {seed}: {fault}\n{describe(model)}") from fault


@pytest.mark.parametrize("seed", [*FAILED_ONCE, *range(FIRST, FIRST + SEEDS)])
def test_whatever_is_typed_loses_nothing_and_is_told_truly(seed: int, tmp_path: Path) -> None:
    tell_story(seed, tmp_path)


@pytest.mark.parametrize("seed", range(FIRST, FIRST + SEEDS // 4))
def test_recoveries_in_any_order_lose_nothing(seed: int, tmp_path: Path) -> None:
    with begin_story(seed, tmp_path, WholeModel, units=3) as model:
        leader, *others = model.agents.values()
        for _ in range(2 * TYPED):
            name, params = choose_recovery(model)
            agent = model.rng.choice(others) if name in ("pause", "resume") else leader
            run_action(model, name, params, agent)
            for _ in range(model.rng.choice([0, 2, 12])):
                model.step()
        correct_all(model)
        judge(model)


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


@pytest.mark.parametrize("unit", [0, 1])
def test_all_units_hear_of_a_machine_that_takes_no_files(tmp_path: Path, unit: int) -> None:
    with begin_story(3, tmp_path, WholeModel, units=3) as model:
        agents = list(model.agents.values())
        fill_disk(model, agents[unit])
        pass_hours(model)
        assert "no room to write" in run_action(model, "pause", {}, agents[2])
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


@pytest.mark.parametrize("seed", range(FIRST, FIRST + SEEDS // 2))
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


@pytest.mark.parametrize("seed", range(FIRST, FIRST + SEEDS // 4))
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


@pytest.mark.parametrize("seed", range(FIRST, FIRST + SEEDS // 4))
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


@pytest.mark.parametrize("seed", range(FIRST, FIRST + SEEDS // 4))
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
@pytest.mark.parametrize("seed", range(FIRST, FIRST + SEEDS // 4))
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


@pytest.mark.parametrize("seed", range(FIRST, FIRST + SEEDS // 4))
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
def test_a_unit_that_joins_takes_no_snapshot(tmp_path: Path, *, is_scheduled: bool) -> None:
    """Juju may let it lead."""
    with begin_story(3, tmp_path, WholeModel, units=1) as model:
        model.add_unit()
        new = model.agents[model.staying[-1].name]
        step_until(model, lambda: new.actor.is_running)
        if is_scheduled:
            model.leader = new.actor.name
            model.configure("snapshot-schedule", "daily")
            model.run_hook(new, SCHEDULED)
            assert "snapshot" not in model.app_bag
            model.now_s += 2 * DAY_S
            step_until(model, lambda: "snapshot" in model.app_bag)
        else:
            assert "has not joined yet" in run_action(model, "snapshot", {}, new)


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


def find_fault(folder: Path, kind: type[WholeModel], action: str, *, has_typo: bool) -> str:
    """Return what is wrong if one action is typed beside a typo that is corrected hours later."""
    with begin_story(7, folder, kind, units=3) as model:
        for right in (("port", 2479), ("quota", "4G")):
            model.configure(*right)
            settle(model)
        snapshot = str(next(folder.glob("snapshot-*.db")))
        parameters = {
            "restore": {"path": snapshot, **({} if has_typo else {"target": snapshot})},
            "verify-snapshot": {"path": snapshot},
            "revoke-client-certificate": {"cn": "bob"},
        }
        if has_typo:
            is_tried = action == "verify-snapshot"  # whose port must not become the default
            model.configure(*(("port", 70_000) if is_tried else ("log-level", "loud")))
        try:
            assert model.leader is not None
            run_action(model, action, parameters.get(action, {}), model.agents[model.leader])
            if has_typo:
                pass_hours(model)
            correct_all(model)
            judge(model)
        except Fault as fault:
            return str(fault)
    return ""


@pytest.mark.parametrize(
    ("kind", "action", "fault"),
    [
        (ForgetfulModel, "restore", "long after the restore was typed"),
        (ForgetfulModel, "revoke-client-certificate", "said to be revoked"),
        (ForgetfulModel, "pause", "said to be stopped, and runs"),
        (ForgetfulModel, "verify-snapshot", "what nobody has typed"),
        (CarelessModel, "restore", "File exists"),
    ],
)
def test_the_stories_notice_what_is_planted(
    tmp_path: Path, kind: type[WholeModel], action: str, fault: str
) -> None:
    has_typo = kind is ForgetfulModel
    assert find_fault(tmp_path, WholeModel, action, has_typo=has_typo) == ""
    assert fault in find_fault(tmp_path, kind, action, has_typo=has_typo)
