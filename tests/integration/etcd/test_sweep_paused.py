"""The whole sweep on one of three units. Another is paused, so the quorum depends on the first."""

import pytest

from tests.integration.etcd.conftest import ETCD
from tests.integration.etcd.stories import leader_of, wait_healthy
from tests.integration.etcd.sweep import Sweep

pytestmark = [pytest.mark.integration, pytest.mark.long]


def test_the_charm_keeps_the_quorum_after_the_loss_of_each_thing(juju, tmp_path):
    juju.deploy(ETCD, "etcd", num_units=3, storage={"data": "loop,1G"})
    status = wait_healthy(juju, 3)
    unit = leader_of(status)
    sweep = Sweep(juju, unit, tmp_path, paused=max(set(status.apps["etcd"].units) - {unit}))
    assert f"{sweep.data.parent}/cluster-token" in sweep.paths
    for fault in sweep.list_faults():
        for restarts in (False, True):
            sweep.check(fault, restarts=restarts)
    sweep.resume()
    assert juju.run(unit, "check-consistency").results["consistent"] == "true"
