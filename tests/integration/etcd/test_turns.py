"""Two applications restart one unit at a time across both, by the published library for it."""

import jubilant
import pytest

from tests.integration.etcd.conftest import ETCD, TENANT
from tests.integration.etcd.programs import find_program
from tests.integration.etcd.stories import wait_healthy
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.weekly]

APPLICATIONS = ("one", "two")
RESTARTS = "/var/lib/etcd-tenant/restarts"
READY = "/var/lib/rollingops/etcd/etcdctl.json"


def test_units_of_two_applications_take_turns_while_a_member_is_killed(juju):
    juju.deploy(ETCD, "etcd", num_units=3)
    for name in APPLICATIONS:
        juju.deploy(
            TENANT,
            name,
            num_units=2,
            config={"queue": "tenants"},
            resources={"etcdctl": str(find_program("etcdctl"))},
        )
    wait_healthy(juju, 3)
    units = [unit for name in APPLICATIONS for unit in juju.status().apps[name].units]
    juju.wait(lambda status: jubilant.all_agents_idle(status, *APPLICATIONS))
    for name in APPLICATIONS:
        juju.integrate(f"{name}:turns", "etcd:etcd-client")

    def read(file: str, unit: str) -> str:
        return juju.exec(f"cat {file} 2>/dev/null || true", unit=unit).stdout

    wait_for(lambda: all(read(READY, unit) for unit in units), 600, "every unit knows etcd")
    for unit in units:
        juju.run(unit, "restart")
    wait_for(lambda: any(read(RESTARTS, unit) for unit in units), 600, "the first restart")
    juju.exec("systemctl kill --signal KILL raftkvd", unit="etcd/0")
    wait_for(lambda: all(read(RESTARTS, unit) for unit in units), 900, "every unit restarts")
    turns = sorted(read(RESTARTS, unit).split() for unit in units)
    assert [place for _, _, place in turns] == ["etcd"] * len(units)
    ends = [float(end) for _, end, _ in turns]
    begins = [float(begin) for begin, _, _ in turns]
    assert all(end <= begin for end, begin in zip(ends, begins[1:], strict=False)), turns
    wait_healthy(juju, 3)
