"""After a restore by hand, the charm creates a certificate's user only if the snapshot predates it."""

from dataclasses import replace

import pytest

from etcd_charm.cluster.interfaces import access_drift
from etcd_charm.cluster.interfaces.access_changes import (
    BUILT_IN,
    AuthState,
    Change,
    list_changes,
    list_role_assignment,
)
from etcd_charm.cluster.steps import KeepAccess
from tests.unit.etcd_charm.conftest import app_bag


class Unit:
    """A lone unit whose fake engine keeps users. `auth` is immutable, and so serves as a snapshot."""

    def __init__(self, bench):
        roles = {role: frozenset([permission]) for role, permission in BUILT_IN.items()}
        self.bench, self.auth = bench, AuthState(True, {"root": ("root",)}, roles, 1)
        engine, execute = bench.engine, bench.engine.execute

        def execute_with_users(step, view):
            if isinstance(step, KeepAccess):
                self.apply(*list_changes(self.auth, step.access))
            execute(step, view)

        engine.execute = execute_with_users
        engine.read_auth = lambda *_: self.auth
        engine.set_role = lambda _, *user: self.apply(*list_role_assignment(self.auth, *user))
        self.state = bench.found()
        self.run("generate-client-certificates", "alice")

    def apply(self, *changes):
        for change in changes:
            users = {**self.auth.users, change.name: (change.target,) if change.target else ()}
            if change.verb == "user delete":
                del users[change.name]
            self.auth = replace(self.auth, users=users, revision=self.auth.revision + 1)

    def run(self, action, name):
        event = self.bench.context.on.action(action, params={"cn": name})
        self.state = self.bench.run(event, self.state)
        self.run_hooks()

    def run_hooks(self, count=3):
        for _ in range(count):
            self.state = self.bench.run(self.bench.context.on.update_status(), self.state)

    def restore(self, snapshot):
        self.auth = snapshot
        self.bench.engine.cluster.cluster_id += 1


@pytest.fixture
def unit(bench):
    return Unit(bench())


@pytest.mark.parametrize("keeps_id", [False, True])
def test_a_user_that_the_snapshot_predates_is_created(unit, keeps_id):
    snapshot = unit.auth
    unit.run("generate-client-certificates", "bob")
    unit.restore(snapshot)
    unit.bench.engine.cluster.cluster_id -= keeps_id
    unit.run_hooks()
    assert unit.auth.users["bob"] == ("all-keys",)
    assert "the data predates user bob" in unit.state.app_status.message


@pytest.mark.parametrize("hooks_before", [0, 1])
def test_a_user_deleted_right_after_the_restore_stays_deleted(unit, hooks_before):
    unit.restore(unit.auth)
    unit.run_hooks(hooks_before)
    unit.apply(Change("user delete", "alice"))
    unit.run_hooks()
    assert "alice" not in unit.auth.users
    assert "1 locked out: check users with list-certificates" in unit.state.app_status.message


def test_repeating_an_earlier_deletion_does_not_look_like_an_old_snapshot(unit):
    snapshot = unit.auth
    unit.apply(Change("user delete", "alice"))
    unit.run_hooks()
    unit.run("generate-client-certificates", "alice")
    unit.restore(snapshot)
    unit.apply(Change("user delete", "alice"))
    unit.run_hooks()
    assert "alice" not in unit.auth.users


def test_an_old_snapshot_undoes_neither_a_lock_out_nor_a_revocation(unit):
    snapshot = unit.auth
    unit.run("generate-client-certificates", "bob")
    unit.apply(Change("user delete", "bob"))
    unit.run("revoke-client-certificate", "alice")
    unit.restore(snapshot)
    unit.run_hooks()
    assert set(unit.auth.users) == {"root"}


def test_a_snapshot_older_than_the_history_gets_no_users(unit, monkeypatch):
    monkeypatch.setattr(access_drift, "HISTORY_CHARS", 40)
    snapshot = unit.auth
    unit.run("generate-client-certificates", "bob")
    unit.restore(snapshot)
    unit.run_hooks()
    assert "bob" not in unit.auth.users
    assert len(app_bag(unit.state)["auth-history"]) <= 40
