"""Beside a wrong option the cluster keeps its former settings, and no action says what is not so."""

import json

import pytest
from ops import testing

from etcd_charm.cluster.steps import StartJoiner, StopMember, SwapRestored
from tests.unit.etcd_charm.conftest import app_bag
from tests.unit.etcd_charm.reconcile.actions.test_actions import run_action
from tests.unit.etcd_charm.reconcile.actions.test_operations import with_three
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change, joining, with_app

TYPO = {"quota": "8T", "port": 4001}


@pytest.fixture
def snapshot(tmp_path):
    path = tmp_path / "old.db"
    path.write_bytes(b"x")
    return str(path)


def test_a_restore_beside_a_wrong_option_is_refused_and_never_runs_later(bench, snapshot):
    b, state = with_three(bench)
    state = change(state, config=TYPO)
    with pytest.raises(testing.ActionFailed, match="nothing was done: wrong option quota: '8T'"):
        run_action(b, "restore", state, path=snapshot)
    assert not b.engine.restored
    state = b.run(b.context.on.config_changed(), change(state, config={}))
    assert "restore" not in app_bag(state)
    assert not any(isinstance(step, SwapRestored) for step in b.engine.steps)


@pytest.mark.parametrize("name", ["restore", "rebuild-cluster"])
def test_what_was_ordered_before_can_be_given_up_beside_a_wrong_option(bench, snapshot, name):
    b, state = with_three(bench)
    if name == "restore":
        state = b.run(b.context.on.action(name, params={"path": snapshot}), state)
    else:
        state = with_app(state, rebuild=json.dumps({"id": "r1", "unit": ""}))
    state = change(state, config=TYPO)
    state = b.run(b.context.on.action(name, params={"cancel": True}), state)
    assert not app_bag(state).get(name.partition("-")[0])


def test_a_certificate_is_revoked_beside_a_wrong_option(bench):
    b = bench()
    state = b.found()
    state = b.run(b.context.on.action("generate-client-certificates", params={"cn": "bob"}), state)
    state = change(state, config=TYPO)
    b.run(b.context.on.action("revoke-client-certificate", params={"cn": "bob"}), state)
    wanted = b.engine.prepared[-1]
    assert len(wanted.revoked) == 1
    assert (wanted.settings.quota_bytes, wanted.settings.client_port) == (2 << 30, 2379)


def test_a_member_pauses_beside_a_wrong_option(bench):
    b, state = with_three(bench)
    results = run_action(b, "pause", change(state, config=TYPO))
    assert results["output"].startswith("stopped")
    assert StopMember() in b.engine.steps
    assert not b.engine.is_running


def test_a_snapshot_is_tried_with_the_former_settings(bench, snapshot):
    """Trying one writes the member's configuration, which counts from its next start on."""
    b, state = with_three(bench)
    config = {"port": 5000}
    state = b.run(b.context.on.config_changed(), change(state, config=config))
    run_action(b, "verify-snapshot", change(state, config={**config, **TYPO}), path=snapshot)
    assert b.engine.prepared[-1].settings.client_port == 5000


def test_options_that_an_action_has_followed_first_stay_beside_a_wrong_one(bench, snapshot):
    b, state = with_three(bench)
    action = b.context.on.action("verify-snapshot", params={"path": snapshot})
    state = b.run(action, change(state, config={"port": 5000}))
    b.run(b.context.on.config_changed(), change(state, config={"port": 5000, "quota": "8T"}))
    assert b.engine.prepared[-1].settings.client_port == 5000


def test_a_new_unit_joins_beside_a_wrong_option_as_the_others_are(bench):
    b, state = joining(bench)
    options = json.loads(app_bag(state)["options"])
    state = with_app(state, options=json.dumps({**options, "quota": "4G"}))
    state = change(state, config=TYPO)
    state = b.run(b.context.on.start(), state)
    assert any(isinstance(step, StartJoiner) for step in b.engine.steps)
    assert b.engine.prepared[-1].settings.quota_bytes == 4 << 30
    assert "wrong option quota" in state.unit_status.message


def test_a_unit_stays_with_options_that_only_the_leader_cannot_follow(bench):
    """The leader then records none: beside a typo its record is older than what others do."""
    b, state = joining(bench)
    state = b.run(b.context.on.start(), state)
    state = b.run(b.context.on.config_changed(), change(state, config={"port": 8080}))
    b.run(b.context.on.config_changed(), change(state, config={"port": 8080, "quota": "8T"}))
    assert b.engine.prepared[-1].settings.client_port == 8080


def test_a_unit_that_missed_options_follows_what_the_leader_has_recorded_since(bench):
    b, state = joining(bench)
    state = b.run(b.context.on.start(), state)
    recorded = {**json.loads(app_bag(state)["options"]), "port": 8080}
    state = change(with_app(state, options=json.dumps(recorded)), config=TYPO)
    b.run(b.context.on.config_changed(), state)
    assert b.engine.prepared[-1].settings.client_port == 8080


def test_a_unit_that_joined_beside_a_wrong_option_remembers_what_it_follows(bench):
    b, state = joining(bench)
    state = b.run(b.context.on.start(), change(state, config=TYPO))
    recorded = {**json.loads(app_bag(state)["options"]), "port": 8080}
    b.engine.taken_ports = {8080}
    state = change(with_app(state, options=json.dumps(recorded)), config={"port": 8080})
    state = b.run(b.context.on.config_changed(), state)
    assert b.engine.prepared[-1].settings.client_port == 2379
    assert "wrong option port" in state.unit_status.message
    assert b.engine.is_running


@pytest.mark.parametrize(
    "name", ["pause", "rotate-certificates", "generate-client-certificates", "restore"]
)
def test_where_no_former_settings_are_known_nothing_is_promised(bench, name):
    """A charm from before has not recorded them."""
    b, state = with_three(bench)
    b.engine.store.model.change(options={}, options_record={})
    state = change(with_app(state, options=""), config=TYPO)
    prepared = len(b.engine.prepared)
    with pytest.raises(testing.ActionFailed, match="nothing was done: wrong option quota"):
        run_action(b, name, state)
    assert len(b.engine.prepared) == prepared


def test_what_asks_the_members_needs_no_option(bench):
    b, state = with_three(bench)
    state = change(with_app(state, options=""), config=TYPO)
    assert run_action(b, "snapshot", state)["snapshot"]["sha256"]
    assert run_action(b, "members", state)["cluster-id"]


def test_the_unit_that_leads_tells_the_others_of_options_that_changed_without_a_hook(bench):
    """Juju 4.0 sends no config-changed for a reset. Their relation-changed comes by the databag."""
    b, state = with_three(bench)
    state = b.run(b.context.on.config_changed(), change(state, config={"quota": "4G"}))
    known = app_bag(state)["options"]
    state = b.run(b.context.on.update_status(), change(state, config={}))
    assert app_bag(state)["options"] != known


@pytest.mark.parametrize(
    ("version", "leads"), [("4.0.15", True), ("4.0.15", False), ("3.6.9", True)]
)
def test_the_unit_that_leads_looks_at_the_options_where_juju_is_silent(bench, version, leads):
    b = bench()
    state = b.found()
    b.context.juju_version = version
    b.run(b.context.on.update_status(), change(state, leader=leads))
    assert b.engine.watches_options == (leads and version.startswith("4"))


@pytest.mark.parametrize(("config", "seen"), [({}, "auto"), ({"quota": "4G"}, None)])
def test_the_watch_forgets_options_that_a_hook_has_replaced(bench, config, seen):
    """A reset may bring them back before the watch looks again."""
    b = bench()
    state = b.found()
    b.context.juju_version = "4.0.15"
    b.engine.options_seen = "auto"
    b.run(b.context.on.config_changed(), change(state, config=config))
    assert b.engine.options_seen == seen


@pytest.mark.parametrize("knows_former", [True, False])
def test_a_cluster_that_does_not_answer_is_not_said_to_keep_running(bench, knows_former):
    b, state = with_three(bench)
    b.engine.probe_cluster = lambda *_: None
    if not knows_former:
        b.engine.store.model.change(options={}, options_record={})
        state = with_app(state, options="")
    state = b.run(b.context.on.config_changed(), change(state, config=TYPO))
    for shown in (state.unit_status, state.app_status):
        assert "wrong option quota" in shown.message
        assert "keeps running" not in shown.message
