"""The real executor, while a person has stopped its member."""

import shutil

import pytest

from etcd_charm.workload.machine import host
from tests.simulation.charm.fake_systemd import write_log
from tests.simulation.charm.stories import step_until
from tests.simulation.charm.test_repairs import heal, list_copies
from tests.simulation.charm.test_upgrades import deploy

__all__ = ["deploy"]


def look_after(model, agent, minutes):
    model.now_s += minutes * 60
    model.run_hook(agent, "update_status")
    return agent.status.message


def test_the_charm_waits_15_minutes_from_the_last_change(deploy):
    model = deploy(1)
    (agent,) = model.agents.values()
    agent.machine.stop()
    assert look_after(model, agent, 14) == (
        "stopped by hand, starts in 1 min: run resume to start it now, or pause to keep it stopped"
    )
    assert "stopped by hand" in model.run_action(agent, "health", {})
    agent.machine.touch(agent.machine.paths.data / "member/wal/1.wal")
    assert look_after(model, agent, 14).startswith("stopped and changed by hand, starts in 1 min")
    assert not agent.actor.is_running
    step_until(model, model.is_healthy)
    assert (
        "started etcd/0 after a manual stop 0 s ago (next time use pause)"
        in model.app_status.message
    )
    look_after(model, agent, 24 * 60)
    assert "manual stop" not in model.app_status.message


def test_pause_and_resume_end_the_wait(deploy):
    model = deploy(1)
    (agent,) = model.agents.values()
    agent.machine.stop()
    assert not model.run_action(agent, "resume", {})
    assert agent.actor.is_running
    agent.machine.stop()
    assert not model.run_action(agent, "pause", {})
    assert look_after(model, agent, 60) == "paused: run the action resume"
    assert not agent.actor.is_running


def test_a_hook_that_died_in_a_restart_is_no_person(deploy):
    model = deploy(1)
    (agent,) = model.agents.values()

    def stop_and_die(_):
        agent.machine.stop()
        raise KeyboardInterrupt

    model.configure("log-level", "debug")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(host, "stop_service", stop_and_die)
        with pytest.raises(KeyboardInterrupt):
            model.rest()
    assert "healthy" in look_after(model, agent, 0)


def test_restored_data_on_one_unit_stays_until_it_is_removed(deploy):
    model = deploy(3)
    agent, history = model.agents["etcd/1"], list(model.clusters[-1].history)
    agent.machine.stop()
    write_log(agent.machine.paths.data, cluster_id=99, member_id=98)
    assert look_after(model, agent, 20).startswith(
        "two clusters: etcd/1, and the rest: run restore"
    )
    assert (model.clusters[-1].history, list_copies(agent)) == (history, [])
    shutil.rmtree(agent.machine.paths.data / "member")
    agent.machine.touch(agent.machine.paths.data)
    assert "starts in 2 min" in look_after(model, agent, 0)
    heal(model)
