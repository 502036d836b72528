"""What Juju may refuse or lose: each is waited for, and none is taken for something else."""

import errno
import json

import ops
import pytest
from ops import hookcmds, testing

from etcd_charm.cluster.errors import Retry
from etcd_charm.reconcile import goal_state
from etcd_charm.workload.engines import service
from tests.unit.etcd_charm.conftest import app_bag
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change


def without_app_data(state: testing.State, *keys: str) -> testing.State:
    """Return what is left when Juju keeps the secrets of a hook and refuses its databags."""
    old = state.get_relations("cluster")[0]
    kept = {key: text for key, text in old.local_app_data.items() if key not in keys}
    peer = testing.PeerRelation(
        "cluster", id=old.id, local_app_data=kept, local_unit_data=old.local_unit_data
    )
    return change(state, relations={peer, *(r for r in state.relations if r.id != old.id)})


def test_authorities_whose_identifiers_were_lost_are_found_by_their_labels(bench):
    b = bench()
    state = testing.State(leader=True, relations={testing.PeerRelation("cluster")})
    made = b.run(b.context.on.leader_elected(), state)
    again = b.run(b.context.on.leader_elected(), without_app_data(made, "authorities"))
    assert json.loads(app_bag(again)["authorities"]) == json.loads(app_bag(made)["authorities"])
    assert len(again.secrets) == 3


def test_a_consumers_certificate_is_found_by_its_label(bench):
    b = bench()
    consumer = testing.Relation("db", remote_app_name="app")
    state = b.found()
    state = change(state, relations={*state.relations, consumer})
    made = b.run(b.context.on.relation_created(consumer), state)
    again = b.run(b.context.on.update_status(), without_app_data(made, "consumers"))
    assert json.loads(app_bag(again)["consumers"]) == json.loads(app_bag(made)["consumers"])
    assert len(again.secrets) == 4


def test_a_secret_that_went_without_its_databag_holds_nobody_up(bench):
    b = bench()
    consumer = testing.Relation("db", remote_app_name="app")
    state = b.found()
    state = change(state, relations={*state.relations, consumer})
    state = b.run(b.context.on.relation_created(consumer), state)
    secrets = {secret for secret in state.secrets if not secret.label.startswith("consumer-")}
    relations = set(state.get_relations("cluster"))
    state = change(state, secrets=secrets, relations=relations)
    state = b.run(b.context.on.update_status(), state)
    assert json.loads(app_bag(state)["consumers"]) == {}
    assert isinstance(state.unit_status, testing.ActiveStatus)


@pytest.mark.parametrize(
    ("message", "is_absent"),
    [
        ("could not download resource: resource#etcd/raftkv not found", True),
        ('could not download resource: HTTP request failed: x: resource "raftkv" not found', True),
        ("HTTP request failed: Get https://h/resources/raftkv: connection refused", False),
        ("HTTP request failed: Get https://h/resources/raftkv: application not found", False),
    ],
)
def test_only_a_resource_that_is_not_found_is_absent(bench, monkeypatch, message, is_absent):
    b = bench()
    state = b.found()
    installed = b.engine.installed

    def refuse(*_):
        raise ops.ModelError(f"ERROR {message}\n")

    monkeypatch.setattr("ops.model.Resources.fetch", refuse)
    state = b.run(b.context.on.config_changed(), state)
    assert (b.engine.installed > installed) is is_absent
    assert isinstance(state.unit_status, testing.ActiveStatus) is is_absent
    if not is_absent:
        assert "does not hand out the resource raftkv" in state.unit_status.message
        assert b.engine.wakes[-1][0] == 10


def test_juju_is_asked_for_a_missing_resource_only_when_it_may_have_come(bench, monkeypatch):
    asked = []

    def refuse(_, name):
        asked.append(name)
        raise ops.ModelError("ERROR could not download resource: resource#etcd/raftkv not found")

    monkeypatch.setattr("ops.model.Resources.fetch", refuse)
    b = bench()
    on, state = b.context.on, b.found()
    asked.clear()
    state = b.wake(b.run(on.update_status(), state))
    assert asked == []
    b.engine.store.model.load().missing_resources["raftkv"] -= 3600
    state = b.run(on.update_status(), state)
    assert asked == ["raftkv"], "an agent that restarts may skip upgrade-charm"
    b.run(on.upgrade_charm(), state)
    assert asked == ["raftkv"] * 2


def test_storage_that_is_still_being_made_is_not_there_yet(bench, monkeypatch):
    def refuse(*_):
        raise ops.ModelError('ERROR storage "data/0" not provisioned')

    b = bench()
    state = b.found()
    monkeypatch.setattr("ops.model._ModelBackend.storage_get", refuse)
    later = testing.State(
        leader=True,
        relations=state.relations,
        secrets=state.secrets,
        storages={testing.Storage("data")},
    )
    later = b.run(b.context.on.update_status(), later)
    assert isinstance(later.unit_status, testing.ActiveStatus)


@pytest.mark.parametrize(("failures", "is_told"), [(2, True), (3, False)])
def test_units_that_end_while_they_are_listed_are_asked_for_again(monkeypatch, failures, is_told):
    left = [
        hookcmds.Error(returncode=1, cmd=["goal-state"], stderr="ERROR x not found")
    ] * failures

    def ask():
        if left:
            raise left.pop()
        return hookcmds.GoalState(
            units={"etcd/0": hookcmds.Goal(status="active", since=None)}, relations={}
        )

    monkeypatch.setattr(hookcmds, "goal_state", ask)
    monkeypatch.setattr(goal_state, "PAUSE_S", 0)
    units = goal_state.JujuGoalState()
    if is_told:
        assert units.read_units() == {"etcd/0": "active"}
    else:
        with pytest.raises(Retry, match="x not found"):
            units.read_units()


def test_a_leaver_asks_again_for_the_units(bench):
    b = bench()
    state = b.found()
    answers = [Retry("Juju does not say"), {"etcd/0": "dying"}]

    def read_units():
        answer = answers.pop(0) if len(answers) > 1 else answers[0]
        if isinstance(answer, Retry):
            raise answer
        return answer

    b.goal_state.read_units = read_units
    b.run(b.context.on.stop(), state)
    assert b.engine.stopped == 1


def test_a_wake_that_the_agent_did_not_take_is_repeated(monkeypatch, tmp_path):
    ran = []
    monkeypatch.setattr(service.host, "run_program", lambda words, **_: ran.append(words) or "")
    service.schedule_wake("etcd/0", tmp_path, 5)
    assert "--property=Restart=on-failure" in ran[-1]


def test_a_full_disk_of_the_machine_is_a_status(bench, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device", "/etc/etcd/etcd.conf.yml")

    b = bench()
    state = b.found()
    monkeypatch.setattr(b.engine, "prepare", fail)
    state = b.run(b.context.on.config_changed(), state)
    assert isinstance(state.unit_status, testing.BlockedStatus)
    assert "No space left on device (/etc/etcd/etcd.conf.yml)" in state.unit_status.message
    assert b.engine.wakes[-1][0] == 60
