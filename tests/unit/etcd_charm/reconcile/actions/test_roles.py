"""What a restore does to users' roles, and how the actions report it."""

import pytest

from etcd_charm.cluster.interfaces.access import list_role_changes
from tests.unit.etcd_charm.reconcile.actions.test_actions import run_action


def issue(b, state, name, role):
    params = {"cn": name, "role": role}
    state = b.run(b.context.on.action("generate-client-certificates", params=params), state)
    return b.run(b.context.on.update_status(), state)


def test_role_changes_name_losses_and_gains():
    before = {"root": ["root"], "alice": ["readers"], "bob": ["b"], "carol": ["c"], "dan": ["d"]}
    after = {"alice": [], "carol": ["all-keys"], "dan": ["d"], "eve": ["e", "a"], "idle": []}
    assert list_role_changes(before, after) == [
        "alice loses all access (had role readers)",
        "bob loses all access (had role b)",
        "carol gets role all-keys (had role c)",
        "eve gets role a,e (had no role)",
    ]


@pytest.mark.parametrize("is_running", [True, False])
def test_a_restore_says_who_loses_access(bench, tmp_path, is_running):
    b = bench()
    state = issue(b, b.found(), "alice", "readers")
    b.engine.present, b.engine.roles = ["by-hand"], {"by-hand": ["writers"]}
    b.engine.restored_roles = {"root": ["root"], "alice": []}
    if not is_running:
        b.engine.stop()
    source = tmp_path / "snapshot.tar.gz"
    source.write_bytes(b"x")
    _, *lines = run_action(b, "restore", state, path=str(source))["warning"].splitlines()
    by_hand = ["by-hand loses all access (had role writers)"] if is_running else []
    assert lines == ["alice loses all access (had role readers)", *by_hand]


def test_the_list_of_certificates_shows_the_roles_in_the_cluster(bench):
    b = bench()
    state = issue(b, b.found(), "alice", "readers")
    assert run_action(b, "list-certificates", state)["output"].endswith("00 role readers")
    b.engine.roles = {"alice": []}
    results = run_action(b, "list-certificates", state)
    assert results["output"].endswith("no role (issued with role readers)")
    b.engine.stop()
    assert "may be outdated" in run_action(b, "list-certificates", state)["warning"]
