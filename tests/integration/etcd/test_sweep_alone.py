"""The whole sweep on a lone unit that has a bucket, a monitoring agent and a related application."""

from contextlib import contextmanager

import jubilant
import pytest

from tests.integration.etcd.applications import pack_agent
from tests.integration.etcd.conftest import BUCKET, ETCD, TENANT, open_model
from tests.integration.etcd.stories import wait_healthy
from tests.integration.etcd.sweep import SHARES, SplitSweep, Sweep
from tests.kit.bucket_server import find_own_address, serve_bucket
from tests.kit.sweeps import weekly_after_first

pytestmark = [pytest.mark.integration, pytest.mark.long]


def relate_all(juju, bucket, folder):
    juju.deploy(pack_agent(folder), "agent")
    juju.deploy(BUCKET, "s3")
    juju.deploy(TENANT, "tenant", to=juju.status().apps["s3"].units["s3/0"].machine)
    secret = juju.add_secret(
        "s3", {"access-key": bucket.access_key, "secret-key": bucket.secret_key}
    )
    juju.grant_secret(secret, "s3")
    place = {"endpoint": bucket.url, "bucket": "backups", "s3-uri-style": "path"}
    juju.config("s3", {**place, "credentials": secret})
    for ours, theirs in {
        "s3-parameters": "s3",
        "cos-agent": "agent",
        "etcd-client": "tenant:etcd",
    }.items():
        juju.integrate(f"etcd:{ours}", theirs)

    def is_served(status):
        has_snapshot = "verified" in status.apps["etcd"].app_status.message
        is_active = jubilant.all_active(status, "etcd", "tenant")
        return has_snapshot and is_active and jubilant.all_agents_idle(status)

    juju.wait(is_served)


@contextmanager
def deploy(folder):
    with open_model() as juju:
        juju.deploy(ETCD, "etcd")
        address = wait_healthy(juju, 1).apps["etcd"].units["etcd/0"].public_address
        with serve_bucket(find_own_address(address), folder) as bucket:
            relate_all(juju, bucket, folder)
            sweep = Sweep(juju, "etcd/0", folder)
            assert "/var/lib/etcd-charm/local/cluster-token" in sweep.paths
            assert "/etc/etcd/tls/peer.key" in sweep.paths
            assert "etcd-archive.service" in sweep.units
            yield sweep


@pytest.fixture(scope="module")
def sweep(tmp_path_factory):
    with SplitSweep(lambda: deploy(tmp_path_factory.mktemp("sweep"))) as split:
        yield split


@weekly_after_first("share", range(SHARES))
def test_a_lone_unit_survives_the_loss_of_each_thing(sweep, share):
    sweep.check(share)
