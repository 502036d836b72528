"""The whole sweep on one of three units. Another is paused, so the quorum depends on the first."""

from contextlib import contextmanager

import pytest

from tests.integration.etcd.conftest import ETCD, open_model
from tests.integration.etcd.stories import leader_of, wait_healthy
from tests.integration.etcd.sweep import SHARES, SplitSweep, Sweep

pytestmark = [pytest.mark.integration, pytest.mark.weekly]


@contextmanager
def deploy(folder):
    with open_model() as juju:
        juju.deploy(ETCD, "etcd", num_units=3, storage={"data": "loop,1G"})
        status = wait_healthy(juju, 3)
        unit = leader_of(status)
        sweep = Sweep(juju, unit, folder, paused=max(set(status.apps["etcd"].units) - {unit}))
        assert f"{sweep.data.parent}/cluster-token" in sweep.paths
        yield sweep
        sweep.resume()
        assert juju.run(unit, "check-consistency").results["consistent"] == "true"


@pytest.fixture(scope="module")
def sweep(tmp_path_factory):
    with SplitSweep(lambda: deploy(tmp_path_factory.mktemp("sweep"))) as split:
        yield split


@pytest.mark.parametrize("share", range(SHARES))
def test_the_charm_keeps_the_quorum_after_the_loss_of_each_thing(sweep, share):
    sweep.check(share)
