"""Repairs on the real executor: what the charm replaces by itself, and when it asks for the operator."""

from pathlib import Path

import pytest

from etcd_charm.cluster.members.repair import DAY_S
from tests.simulation.charm.executor_model import ExecutorModel
from tests.simulation.charm.failures import DAMAGE, spoil_at_rest
from tests.simulation.charm.fake_systemd import FAULT, WRONG_VALUE
from tests.simulation.charm.stories import judge, step_until
from tests.simulation.charm.test_upgrades import deploy
from tests.simulation.charm.whole_model import Agent, describe

__all__ = ["deploy"]


def list_copies(agent: Agent) -> list[Path]:
    return sorted(agent.machine.paths.local.glob("aside-*"))


def heal(model: ExecutorModel) -> None:
    model.rest()
    assert model.is_healthy(), describe(model)
    judge(model)


def await_blocked(model: ExecutorModel, agent: Agent) -> str:
    step_until(model, lambda: agent.status.name == "blocked")
    return agent.status.message


@pytest.mark.long
def test_replaces_the_member_after_each_kind_of_damage(deploy):
    model = deploy(3)
    agents = list(model.agents.values())
    for number, fail in enumerate(DAMAGE.values()):
        agent = agents[number % 3]
        former = agent.actor.member_id
        fail(model, agent)
        heal(model)
        assert agent.actor.member_id != former
        assert f"repaired {agent.actor.name} " in model.app_status.message
    assert not model.run_on_leader("check-consistency")


@pytest.mark.long
def test_keeps_one_old_copy_and_stops_after_three_repairs_in_a_week(deploy):
    model = deploy(3)
    agent = model.agents["etcd/1"]
    for _ in range(3):
        earlier = list_copies(agent)
        spoil_at_rest("damaged", model, agent)
        step_until(model, lambda earlier=earlier: list_copies(agent) != earlier)
        assert set(earlier) < set(list_copies(agent)), "nothing is deleted before the rejoin"
        heal(model)
        (copy,) = list_copies(agent)
        assert copy not in earlier
        model.now_s += DAY_S
    spoil_at_rest("damaged", model, agent)
    assert "after 3 repairs in a week: replace the machine" in await_blocked(model, agent)
    assert agent.actor.member_id in model.clusters[-1].members
    model.now_s += 5 * DAY_S
    heal(model)


@pytest.mark.long
def test_keeps_earlier_copies_if_the_new_data_differs(deploy):
    model = deploy(3)
    agent = model.agents["etcd/1"]
    for _ in range(2):
        spoil_at_rest("damaged", model, agent)
        step_until(model, lambda: agent.actor.is_running)
        (agent.machine.paths.data / WRONG_VALUE).touch()
        heal(model)
    assert len(list_copies(agent)) == 2


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in (1, 2, 3))]
)
def test_repairs_two_of_five_members_one_at_a_time(deploy, seed):
    model = deploy(5, seed)
    for agent in model.rng.sample(list(model.agents.values()), 2):
        spoil_at_rest("damaged", model, agent)
    model.rest()
    step_until(model, model.is_healthy)
    changes = [line.split()[0] for line in model.clusters[-1].history[-6:]]
    assert changes == ["remove", "add", "promote"] * 2
    judge(model)


def test_touches_nothing_without_a_majority_a_known_reason_or_room(deploy):
    model = deploy(3)
    first, second, _ = model.agents.values()
    history = list(model.clusters[-1].history)
    second.machine.stop()
    second.is_down = True
    spoil_at_rest("damaged", model, first)
    assert "run rebuild-cluster or restore" in await_blocked(model, first)

    model.free_bytes, second.is_down = 100 << 20, False
    model.reboot_one(second)
    step_until(model, lambda: "a new copy needs 192 MiB" in first.status.message)

    model.free_bytes = 1 << 39
    spoil_at_rest("from a later engine", model, first)
    for _ in range(20):
        model.step()
    assert "does not start" in first.status.message
    assert model.clusters[-1].history == history
    assert not list_copies(first)


def test_the_only_member_asks_for_a_restore_and_can_still_be_rolled_back(deploy):
    model = deploy(1)
    (agent,) = model.agents.values()
    spoil_at_rest("damaged", model, agent)
    message = await_blocked(model, agent)
    assert (
        message
        == "its data is damaged, and no other member has a copy: run restore; without a snapshot, run restore salvage=true"
    )
    (agent.machine.paths.data / FAULT).unlink()  # only the present engine thought so
    model.refresh("0.1.0")
    step_until(model, model.is_healthy)
    assert model.list_versions() == ["0.1.0"]
    judge(model)
