"""Hooks and actions that go on although Juju itself misbehaves."""

import pytest
from ops import RelationNotFoundError, testing
from scenario.mocking import _MockModelBackend

from etcd_charm.workload.engines import service
from tests.unit.etcd_charm.reconcile.actions.test_actions import run_action
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change

ENDPOINTS = ("certificates", "s3-parameters", "db", "proxy", "etcd-client", "cos-agent")


def drop(monkeypatch, relation):
    """Keep listing a relation, and refuse its databags as ops reports that."""

    def refuse(real):
        def call(backend, relation_id, *args, **kwargs):
            if relation_id == relation.id:
                raise RelationNotFoundError
            return real(backend, relation_id, *args, **kwargs)

        return call

    for name in ("relation_get", "relation_set"):
        monkeypatch.setattr(_MockModelBackend, name, refuse(getattr(_MockModelBackend, name)))


@pytest.mark.parametrize("endpoint", ENDPOINTS)
def test_ignores_a_relation_that_the_controller_has_dropped(bench, monkeypatch, endpoint):
    b = bench()
    relation = testing.Relation(endpoint)
    state = b.found()
    state = b.run(
        b.context.on.update_status(), change(state, relations={*state.relations, relation})
    )
    drop(monkeypatch, relation)
    for _ in range(2):
        state = b.run(b.context.on.update_status(), state)
    assert state.unit_status == testing.ActiveStatus("(leader) cluster is healthy with 1 member")
    assert "(related application)" not in run_action(b, "list-certificates", state)["output"]


def test_uses_a_new_tls_provider_beside_a_dropped_one(bench, monkeypatch):
    b = bench()
    old, new = testing.Relation("certificates"), testing.Relation("certificates")
    state = b.found()
    drop(monkeypatch, old)
    state = b.run(
        b.context.on.update_status(), change(state, relations={*state.relations, old, new})
    )
    assert set(state.get_relation(new.id).local_unit_data) > set(new.local_unit_data)


def test_health_and_snapshot_need_no_goal_state(bench):
    b = bench()
    state = b.found()
    b.goal_state.problem = "saas application not found"
    assert run_action(b, "health", state)["healthy"] == "true"
    assert "path" in run_action(b, "snapshot", state)["snapshot"]
    with pytest.raises(testing.ActionFailed, match="saas application not found"):
        run_action(b, "remove-member", state, member="etcd0")


def test_a_wake_has_a_time_limit_and_is_repeated():
    limits = {f"--property=RuntimeMaxSec={service.WAKE_LIMIT_S}", "--property=Restart=on-failure"}
    assert limits <= set(service.list_wake_properties())
