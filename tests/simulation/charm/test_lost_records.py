"""The real executor, after its own records have gone wrong."""

import shutil

import pytest

from tests.simulation.charm.stories import step_until
from tests.simulation.charm.test_repairs import await_blocked, heal, list_copies
from tests.simulation.charm.test_upgrades import deploy, read_codes

pytestmark = pytest.mark.long

__all__ = ["deploy"]


@pytest.mark.parametrize("units", [1, 3])
def test_a_wrong_token_file_is_rewritten(deploy, units):
    model = deploy(units)
    agent = model.agents["etcd/0"]
    if units == 3:
        assert not model.run_action(model.agents["etcd/2"], "pause", {})
    file, starts = agent.machine.paths.local / "cluster-token", agent.machine.starts
    token = file.read_bytes()
    for content in (b"", b"\xff\0", b"tanother\n"):
        file.write_bytes(content)
        model.run_hook(agent, "update_status")
        assert file.read_bytes() == token
    assert agent.actor.is_running
    assert agent.machine.starts == starts
    assert not list_copies(agent)


def test_a_paused_unit_stays_paused_without_its_state_file(deploy):
    model = deploy(3)
    agent = model.agents["etcd/1"]
    member = agent.actor.member_id
    assert not model.run_action(agent, "pause", {})
    for content in (b"", b"[]", b"\xff"):
        agent.machine.paths.memory.write_bytes(content)
        model.run_hook(agent, "update_status")
        assert not agent.actor.is_running
    assert not model.run_action(agent, "resume", {})
    heal(model)
    assert agent.actor.member_id == member


def test_a_disk_image_of_a_replaced_member_is_repaired(deploy, tmp_path):
    model = deploy(3)
    agent = model.agents["etcd/1"]
    var = agent.machine.paths.var
    shutil.copytree(var, tmp_path / "image", symlinks=True)
    shutil.rmtree(agent.machine.paths.data / "member")
    model.reboot_one(agent)
    heal(model)
    shutil.rmtree(var)
    (tmp_path / "image").rename(var)
    model.reboot_one(agent)
    heal(model)
    assert [copy.name.rpartition("-")[2] for copy in list_copies(agent)] == ["repair"]


def test_a_lasting_crash_loop_blocks_until_it_ends(deploy):
    model = deploy(1)
    (agent,) = model.agents.values()
    (agent.machine.paths.data / "migrated").touch()
    model.reboot_one(agent)
    assert await_blocked(model, agent) == "raftkvd does not start: out of order"
    assert read_codes(model) == {"crash-loop", "starting"}
    (agent.machine.paths.data / "migrated").unlink()
    model.reboot_one(agent)
    heal(model)


def test_disabled_auth_is_unhealthy_and_restored_by_a_paused_leader(deploy):
    model = deploy(3)
    cluster = model.clusters[-1]
    other = next(agent for name, agent in model.agents.items() if name != model.leader)
    cluster.has_auth = False
    assert "auth was disabled" in model.run_action(other, "health", {})
    step_until(model, lambda: cluster.has_auth)
    assert "restored access 0 s ago (auth was disabled)" in model.app_status.message
    assert not model.run_on_leader("pause")
    cluster.has_auth = False
    step_until(model, lambda: cluster.has_auth)
