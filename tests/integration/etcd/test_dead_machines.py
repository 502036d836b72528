"""Five units lose three machines in turn under a writer, and nobody intervenes."""

import pytest

from tests.integration.etcd.conftest import ETCD, open_model
from tests.integration.etcd.programs import find_program
from tests.integration.etcd.stories import WRITE_INTERVAL_S, Keys, leader_of, wait_healthy
from tests.kit.writer import ContinuousWriter

pytestmark = [pytest.mark.integration, pytest.mark.weekly]


def wait_for_message(juju, *texts):
    def has_all(status):
        return all(text in status.apps["etcd"].app_status.message for text in texts)

    return juju.wait(has_all, delay=5, successes=1)


@pytest.mark.parametrize(("engine", "units"), [("raftkv", 5), ("etcd", 4)])
def test_the_cluster_outlives_all_but_two_machines(engine, units, tmp_path):
    names = ("etcd", "etcdctl") if engine == "etcd" else ()
    resources = {name: str(find_program(name)) for name in names}
    with open_model() as juju:
        juju.model_config({"localjuju-lease-seconds": 5})
        config = {"engine": engine, "remove-dead-members-after": "1m"}
        juju.deploy(ETCD, "etcd", num_units=units, config=config, resources=resources)
        status, dead = wait_healthy(juju, units), []
        keys = Keys(juju, tmp_path)
        writer = ContinuousWriter(keys.endpoints, keys.tls, WRITE_INTERVAL_S)
        writer.start()
        try:
            for left in range(units - 1, 1, -1):
                dead.append(leader_of(status))
                juju.cli("fault", "crash", dead[-1])
                if left > 2:
                    named = f"removed as dead: {', '.join(sorted(dead))}"
                    status = wait_for_message(juju, f"{left} members, tolerates", named)
                writer.wait_acknowledged(10, timeout_s=60)
            wait_for_message(juju, "2 of 3 members healthy", named)
            writer.wait_acknowledged(10, timeout_s=60)
            juju.cli("fault", "start", *dead)
            wait_for_message(juju, f"{units} members, tolerates", f"repaired {dead[0]}")
            wait_healthy(juju, units)
        finally:
            writer.stop()
        for endpoint in keys.endpoints:
            assert writer.lost([endpoint], keys.tls) == []
