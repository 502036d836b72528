"""Two units on one machine: the second says so and touches nothing, also when it is removed."""

import os
from pathlib import Path

import pytest
from ops import testing

from etcd_charm.workload.interfaces import Host
from etcd_charm.workload.local import open_workload
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths


def test_a_second_unit_on_a_machine_is_blocked_and_touches_nothing(bench):
    b = bench(unit_id=1)
    b.engine.neighbour = "other/0"
    state = testing.State(leader=True, relations={testing.PeerRelation("cluster")})
    for event in (b.context.on.install(), b.context.on.leader_elected(), b.context.on.start()):
        state = b.run(event, state)
    assert isinstance(state.unit_status, testing.BlockedStatus)
    assert "other/0 has its etcd on this machine" in state.unit_status.message
    assert state.app_status == state.unit_status
    assert (b.engine.installed, b.engine.prepared, b.engine.steps) == (0, [], [])
    assert not state.opened_ports
    assert b.engine.wakes[-1][0] == 60, "it looks again by itself"


def test_a_second_unit_reports_although_juju_does_not_list_the_units(bench):
    b = bench(unit_id=1)
    b.engine.neighbour = "other/0"
    b.goal_state.problem = "the unit is gone"
    state = testing.State(leader=True, relations={testing.PeerRelation("cluster")})
    state = b.run(b.context.on.stop(), state)
    assert "other/0 has its etcd" in state.unit_status.message


def test_a_second_unit_goes_without_a_trace(bench):
    b = bench(unit_id=1, units={"etcd/1": "dying"})
    b.engine.neighbour = "other/0"
    state = testing.State(leader=True, relations={testing.PeerRelation("cluster")})
    for event in (b.context.on.stop(), b.context.on.remove()):
        state = b.run(event, state)
    assert state.app_status == testing.WaitingStatus("no units: juju add-unit")
    assert not b.engine.stopped
    assert not b.engine.removed


def test_actions_of_a_second_unit_leave_the_first_alone(bench):
    b = bench(unit_id=1)
    b.engine.neighbour = "other/0"
    state = testing.State(relations={testing.PeerRelation("cluster")})
    with pytest.raises(testing.ActionFailed, match="other/0's"):
        b.run(b.context.on.action("pause", params={"force": True}), state)
    assert not b.engine.store.member.load().paused


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Return what gives the workload of a unit that is put on one machine."""
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(host, "run_program", lambda *_, **__: "")
    monkeypatch.setattr(host, "stop_service", lambda _: True)

    def place(unit: str) -> Host:
        charm = tmp_path / f"agents/unit-{unit.replace('/', '-')}/charm"
        charm.mkdir(parents=True, exist_ok=True)
        return open_workload(Paths(charm=charm, root=tmp_path)).host

    return place


def test_the_first_unit_of_a_machine_has_it_until_it_is_removed(machine, tmp_path):
    first, second = machine("etcd/0"), machine("other/0")
    assert not first.find_neighbour("etcd/0")
    first.occupy("etcd/0")
    assert not first.find_neighbour("etcd/0")
    assert second.find_neighbour("other/0") == "etcd/0"
    data = tmp_path / "var/lib/etcd-charm/local/data"
    data.mkdir(parents=True)
    (data / "member").touch()
    first.remove_unit("etcd/0")
    assert not second.find_neighbour("other/0")
    assert not data.exists(), "the next unit does not stumble over it"
    assert list(data.parent.glob("aside-*/member")), "and it is not lost"


def test_a_unit_of_an_earlier_charm_is_known_by_its_configuration(machine, tmp_path):
    config = tmp_path / "etc/etcd/etcd.conf.yml"
    config.parent.mkdir(parents=True)
    config.write_text("# Written by the charm of unit etcd/0: changes here are overwritten.\n")
    machine("etcd/0").occupy("etcd/0")
    assert config.exists(), "its own files stay"
    (tmp_path / "var/lib/etcd-charm/unit").unlink()
    assert machine("etcd/1").find_neighbour("etcd/1") == "etcd/0"


def test_what_a_unit_that_went_by_force_left_is_cleared_away(machine, tmp_path):
    machine("etcd/0").occupy("etcd/0")
    memory = tmp_path / "var/lib/etcd-charm/memory.json"
    memory.write_text('{"founded_token": "former"}')
    (tmp_path / "agents/unit-etcd-0/charm").rmdir()
    (tmp_path / "agents/unit-etcd-0").rmdir()
    second = machine("etcd/1")
    assert not second.find_neighbour("etcd/1")
    second.occupy("etcd/1")
    assert not memory.exists()
    assert machine("etcd/2").find_neighbour("etcd/2") == "etcd/1"
