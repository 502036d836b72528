"""Machines come back from a power cut with other addresses, or with a wrong clock."""

import re
import shlex
from contextlib import contextmanager

import jubilant
import pytest

from tests.integration.etcd.by_hand import deploy
from tests.integration.etcd.stories import (
    WRITE_INTERVAL_S,
    is_healthy,
    leader_of,
    list_advertised,
    list_endpoints,
)
from tests.kit.sweeps import weekly_after_first
from tests.kit.writer import ContinuousWriter

pytestmark = [pytest.mark.integration, pytest.mark.long]


@contextmanager
def moving(operator, units):
    """Cut the power under a writer. After the block, the cluster must be whole at its new addresses."""
    juju, keys = operator.juju, operator.keys
    before = list_endpoints(juju.status())
    writer = ContinuousWriter(before, keys.tls, WRITE_INTERVAL_S)
    writer.start()
    try:
        writer.wait_acknowledged(5, timeout_s=60)
        juju.cli("fault", "crash", units[0])  # a machine that is off gets one too
        juju.cli("fault", "new-address", *units)
        juju.cli("fault", "start", *units)
        keys.endpoints = after = list_endpoints(juju.status())
        assert len(set(after) - set(before)) == len(units)
        writer.use_endpoints(after)
        yield
        urls = sorted([*after, *(url.replace(":2379", ":2380") for url in after)])

        def has_moved(status):
            try:
                return is_healthy(status, 3) and list_advertised(juju, "etcd/0") == urls
            except jubilant.TaskError:  # the statuses are from before the power cut
                return False

        juju.wait(has_moved, error=None, delay=5, successes=1)
        failures = re.findall(r'hook ".*failed: (.*)', juju.debug_log())
        assert set(failures) <= {"exit status 137"}, "only the power cut may end a hook"
        writer.wait_acknowledged(5, timeout_s=60)
    finally:
        writer.stop()
    for endpoint in after:
        assert writer.lost([endpoint], keys.tls) == []


@pytest.fixture(scope="module")
def operator(tmp_path_factory):
    with deploy("raftkv", 3, tmp_path_factory.mktemp("credentials")) as deployed:
        yield deployed


@weekly_after_first("count", [3, 2, 1])
def test_the_same_members_find_each_other(operator, count):
    members = {row["id"] for row in operator.list_members().values()}
    with moving(operator, operator.units[:count]):
        assert operator.shell("systemctl is-active multi-user.target") == "active"
    assert {row["id"] for row in operator.list_members().values()} == members
    assert " ago" not in operator.juju.status().apps["etcd"].app_status.message


@pytest.mark.weekly
@pytest.mark.parametrize("shift", ["+400d", "+800d", "-800d"])
def test_a_wrong_clock_is_named_and_the_unit_recovers(operator, shift):
    juju, restart = operator.juju, "systemctl restart --no-block $SERVICE"
    unit = max(set(operator.units) - {leader_of(juju.status())})
    juju.cli("fault", "clock", unit, f"--by={shift}")
    if shift == "+400d":  # the member still has the right time, and only the hook another
        assert "check the clock" in operator.step("true", unit)
    operator.step(restart, unit)
    operator.wait_blocked("clock", unit)
    juju.cli("fault", "heal", unit)
    operator.step(restart, unit)
    operator.wait_healthy()


@pytest.mark.weekly
def test_etcd_names_the_cause_and_a_remedy_that_keeps_every_write(tmp_path):
    with deploy("etcd", 3, tmp_path) as operator:
        cluster_id = operator.read_cluster_id()
        with moving(operator, operator.units):
            for unit in operator.units:
                operator.wait_blocked("restore the old addresses, or start all machines", unit)
            operator.juju.run("etcd/leader", "rebuild-cluster", {"confirm": cluster_id})


ENFORCE_LIMITS = (
    "! mountpoint -q /sys/fs/cgroup/memory "
    "|| { mount -o remount,bind,rw /sys/fs/cgroup/memory && systemctl daemon-reexec; }"
)
"""Where the host has cgroup v1, a container gets that hierarchy read-only, and its limits do nothing."""


@pytest.mark.weekly
def test_a_member_that_runs_out_of_memory_names_its_limit(tmp_path):
    with deploy("raftkv", 1, tmp_path, **{"memory-limit": "200M"}) as operator:
        operator.juju.ssh("etcd/0", f"sudo sh -c {shlex.quote(ENFORCE_LIMITS)}")
        operator.step("systemctl set-property --runtime $SERVICE MemoryMax=12M MemorySwapMax=0")
        operator.step("systemctl restart --no-block $SERVICE")
        operator.wait_blocked("raise memory-limit, which is 200M")
        assert "[out-of-memory]" in operator.juju.run("etcd/0", "status-detail").results["unit"]
        operator.step("systemctl set-property --runtime $SERVICE MemoryMax=200M")
        operator.wait_healthy()
