"""What people do to users and roles stays. The whole charm runs against the Auth service of each engine."""

from dataclasses import replace

import pytest
from ops import testing

from etcd_charm.cluster.steps import KeepAccess
from etcd_charm.workload import users
from etcd_charm.workload.admin import read_roles
from tests.kit.servers import Cluster, command_of
from tests.unit.etcd_charm.conftest import app_bag, bench
from tests.unit.etcd_charm.reconcile.actions.test_actions import run_action

__all__ = ["bench"]

LOCK_OUTS = {
    "user delete": lambda root: root.user_delete("alice"),
    "user revoke-role": lambda root: root.user_revoke_role("alice", "all-keys"),
    "role delete": lambda root: root.role_delete("all-keys"),
}


@pytest.fixture(scope="module", params=["raftkv", pytest.param("etcd", marks=pytest.mark.long)])
def root(request, tmp_path_factory):
    if command_of(request.param) is None:
        pytest.skip("no etcd in PATH")
    with Cluster(request.param, tmp_path_factory.mktemp("member")) as cluster:
        with cluster.client() as client:
            client.user_add("root", "secret")
            client.user_grant_role("root", "root")
            client.auth_enable()
        with cluster.client(username="root", password="secret") as client:
            yield client


class Unit:
    def __init__(self, bench, root):
        self.bench, self.root = bench, root
        engine, execute = bench.engine, bench.engine.execute

        def execute_on_member(step, view):
            if isinstance(step, KeepAccess) and step.access.is_enabled:
                users.keep_access(root, step.access)
            execute(step, view)

        engine.execute = execute_on_member
        engine.read_auth = lambda _, expected: users.read_state(root, expected.users)
        engine.set_role = lambda _, name, role: users.set_role(root, name, role)
        engine.read_roles = lambda *_: read_roles(root)
        self.forget_users()
        self.state = bench.found()
        self.issue("alice", "all-keys")

    def forget_users(self):
        for name in set(self.root.user_list()) - {"root"}:
            self.root.user_delete(name)
        for role in set(self.root.role_list()) - {"root"}:
            self.root.role_delete(role)

    def run(self, action, **params):
        self.state = self.bench.run(
            self.bench.context.on.action(action, params=params), self.state
        )

    def issue(self, name, role):
        self.run("generate-client-certificates", cn=name, role=role)

    def settle(self, **changes):
        self.state = replace(self.state, **changes)
        for _ in range(3):
            self.state = self.bench.run(self.bench.context.on.update_status(), self.state)
        assert run_action(self.bench, "health", self.state)["healthy"] == "true"

    def roles_of(self, name):
        return read_roles(self.root).get(name, ())


@pytest.fixture
def unit(bench, root):
    return Unit(bench(), root)


@pytest.mark.parametrize("command", LOCK_OUTS)
def test_a_user_stays_locked_out_until_it_gets_a_new_certificate(unit, root, command):
    LOCK_OUTS[command](root)
    (peers,) = unit.state.relations
    released = {key: text for key, text in app_bag(unit.state).items() if key != "last-roles"}
    unit.settle(relations={replace(peers, local_app_data=released)})
    unit.issue("bob", "all-keys")
    unit.settle(config={"auth-enabled": False})
    unit.settle(config={})
    assert (unit.roles_of("alice"), unit.roles_of("bob")) == ((), ("all-keys",))
    lines = run_action(unit.bench, "list-certificates", unit.state)["output"].splitlines()
    assert [line.split()[0] for line in lines if "locked out" in line] == ["alice"]
    unit.issue("alice", "all-keys")
    unit.settle()
    assert unit.roles_of("alice") == ("all-keys",)


def test_a_user_that_is_deleted_while_auth_is_off_stays_deleted(unit, root):
    unit.settle(config={"auth-enabled": False})
    root.user_delete("alice")
    unit.settle(config={})
    assert "alice" not in root.user_list()


def test_an_old_snapshot_gets_the_users_as_they_were_last(unit, root, tmp_path):
    unit.issue("bob", "all-keys")
    unit.issue("carol", "read-all-keys")
    root.user_delete("alice")
    root.user_grant_role("bob", "read-all-keys")
    root.user_revoke_role("bob", "all-keys")
    (tmp_path / "snapshot").write_bytes(b"x")
    unit.run("restore", path=str(tmp_path / "snapshot"))
    unit.forget_users()
    users.keep_access(root, unit.bench.engine.restored[-1].access)
    unit.settle()
    readers = dict.fromkeys(("bob", "carol"), ("read-all-keys",))
    assert read_roles(root) == {"root": ("root",), **readers}


def test_a_lock_out_is_known_without_a_quorum(unit, root, tmp_path):
    root.user_delete("alice")
    unit.settle()
    unit.bench.engine.stop()
    assert "locked out" in run_action(unit.bench, "list-certificates", unit.state)["output"]
    unit.bench.engine.restored_roles = {"alice": ["all-keys"]}
    (tmp_path / "snapshot").write_bytes(b"x")
    results = run_action(unit.bench, "restore", unit.state, path=str(tmp_path / "snapshot"))
    assert "alice gets role all-keys (had no role)" in results["warning"]


def test_edits_of_built_in_roles_stay_and_are_reported(unit, root):
    unit.issue("viewer", "read-all-keys")
    root.role_grant_permission("read-all-keys", "locks/", "locks0")
    root.role_revoke_permission("all-keys", b"\0", b"\0")
    unit.issue("bob", "read-all-keys")
    unit.settle()
    assert [one.key for one in root.role_get("read-all-keys")] == [b"\0", b"locks/"]
    assert not root.role_get("all-keys")
    assert unit.state.app_status == testing.ActiveStatus(
        "1 member, tolerates 0 failures, role all-keys lacks readwrite on all keys, "
        "role read-all-keys has readwrite on prefix 'locks/'"
    )


def test_a_relation_gets_its_access_back_and_a_certificate_does_not(unit, root):
    unit.settle(relations={*unit.state.relations, testing.Relation("db", remote_app_name="app")})
    (related,) = (name for name in root.user_list() if name.startswith("db-"))
    root.user_delete(related)
    root.role_revoke_permission("all-keys", b"\0", b"\0")
    unit.bench.context.juju_log.clear()
    unit.settle()
    assert (unit.roles_of(related), unit.roles_of("alice")) == (("all-keys",), ())
    logged = (
        line.message.partition("changing access: ")[2] for line in unit.bench.context.juju_log
    )
    assert list(filter(None, logged)) == [
        "user revoke-role alice all-keys",
        "role grant-permission all-keys readwrite on all keys",
        f"user add {related}",
        f"user grant-role {related} all-keys",
    ]
