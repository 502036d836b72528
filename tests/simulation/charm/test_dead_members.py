"""The option `remove-dead-members-after`, on the real executor."""

import pytest

from tests.simulation.charm.executor_model import FakeApi
from tests.simulation.charm.stories import judge, step_until
from tests.simulation.charm.test_repairs import list_copies
from tests.simulation.charm.test_upgrades import deploy

pytestmark = pytest.mark.long

__all__ = ["deploy"]
OPTION = "remove-dead-members-after"


def wait(model, seconds):
    until_s = model.now_s + seconds
    while model.now_s < until_s and model.step():
        pass


def kill(model, agent):
    agent.machine.stop()
    model.switch_off(agent)


def test_four_units_survive_two_deaths_and_take_both_back(deploy):
    model = deploy(4)
    cluster, first = model.clusters[-1], model.agents[model.leader]
    model.configure(OPTION, "1m")
    kill(model, first)
    died_s = model.now_s
    step_until(model, lambda: len(cluster.members) == 3)
    assert model.now_s - died_s >= 60
    assert f"removed as dead: {first.actor.name}" in model.app_status.message[:120]
    second = model.agents[model.leader]
    kill(model, second)
    wait(model, 120)
    assert len(cluster.members) == 3
    assert cluster.accepts_writes()
    for agent in (first, second):
        agent.is_down = False
        model.reboot_one(agent)
    step_until(model, model.is_healthy)
    model.rest()
    assert "dead" not in model.app_status.message
    assert f"repaired {first.actor.name}" in model.app_status.message
    assert (len(list_copies(first)), len(list_copies(second))) == (1, 0)
    judge(model)


@pytest.mark.parametrize("reason", ["the option is off", "paused", "still in touch with Raft"])
def test_a_silent_member_is_spared(deploy, monkeypatch, reason):
    model = deploy(4)
    agent = model.agents["etcd/3"]
    model.configure(OPTION, "" if reason == "the option is off" else "1m")
    if reason == "paused":
        assert not model.run_action(agent, "pause", {})
    if reason == "still in touch with Raft":
        monkeypatch.setattr(FakeApi, "list_disconnected", lambda *_: frozenset())
    kill(model, agent)
    wait(model, 200)
    assert len(model.clusters[-1].members) == 4


def test_a_dead_unit_does_not_keep_the_turn(deploy):
    model = deploy(4)
    model.configure(OPTION, "1m")
    model.configure("log-level", "debug")
    step_until(model, lambda: "etcd/1" in model.app_bag.get("turn", ""))
    kill(model, model.agents["etcd/1"])
    living = [one for one in model.machines if one.actor.name != "etcd/1"]
    step_until(model, lambda: all(one.config["log-level"] == "debug" for one in living))
    assert len(model.clusters[-1].members) == 3


def test_a_manual_stop_spares_a_member_for_its_15_minutes_even_if_the_machine_crashes(deploy):
    model = deploy(4)
    cluster, agent = model.clusters[-1], model.agents["etcd/3"]
    model.configure(OPTION, "1m")
    agent.machine.stop()
    stopped_s = model.now_s
    wait(model, 10)
    model.switch_off(agent)
    while len(cluster.members) == 4 and model.now_s < stopped_s + 1500:
        model.now_s += 100
        model.run_hook(model.agents[model.leader], "update_status")
    assert 900 + 60 <= model.now_s - stopped_s < 1300
