"""A snapshot that is too large for the quota is restored, with a warning."""

import pytest

from etcd_charm.cluster.backups.small_quota import describe_small_quota
from tests.unit.etcd_charm.reconcile.actions.test_actions import run_action


@pytest.mark.parametrize("action", ["restore", "verify-snapshot"])
@pytest.mark.parametrize(("size_bytes", "remedy"), [(7 * 10**9, "quota=10G"), (1 << 30, "")])
def test_the_warning_names_a_quota_that_is_enough(bench, tmp_path, action, size_bytes, remedy):
    b = bench()
    state = b.found()
    b.engine.restored_bytes = size_bytes
    source = tmp_path / "snapshot.tar.gz"
    source.write_bytes(b"x")
    results = run_action(b, action, state, path=str(source))
    assert results.get("warning", "").rpartition(" ")[2] == remedy
    assert action != "restore" or results["restore"]["state"] == "restored"


@pytest.mark.parametrize("size_mib", [13, 1700, 2048, 7000, 50_000])
def test_the_named_quota_ends_the_warning(size_mib):
    named = describe_small_quota(size_mib << 20, 16 << 20, "etcd").rpartition("=")[2]
    assert describe_small_quota(size_mib << 20, int(named.removesuffix("G")) << 30, "etcd") == ""


def test_the_named_quota_is_one_that_the_option_takes():
    assert describe_small_quota(95 << 30, 2 << 30, "store").endswith("config store quota=100G")
