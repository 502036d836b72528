"""An operator relates a bucket and sets nothing else. One story on one model."""

import re

import pytest

from tests.integration.etcd.conftest import BUCKET, ETCD
from tests.integration.etcd.stories import Keys, reaches, wait_healthy
from tests.integration.etcd.test_buckets import PROVIDER, wait_for_app
from tests.kit.bucket_server import find_own_address, serve_bucket
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.long, pytest.mark.story]


@pytest.fixture(scope="module")
def store(juju, tmp_path_factory):
    juju.deploy(BUCKET, PROVIDER)
    juju.deploy(ETCD, "etcd")
    status = wait_healthy(juju, 1)
    address = find_own_address(status.apps["etcd"].units["etcd/0"].public_address)
    with serve_bucket(address, tmp_path_factory.mktemp("store")) as server:
        keys = {"access-key": server.access_key, "secret-key": server.secret_key}
        uri = juju.add_secret("store-keys", keys)
        juju.grant_secret(uri, PROVIDER)
        options = {"endpoint": server.url, "bucket": "backups", "s3-uri-style": "path"}
        juju.config(PROVIDER, {**options, "credentials": uri})
        juju.integrate("etcd:s3-parameters", PROVIDER)
        yield server


def list_triggered(juju, unit):
    return re.findall(
        r"id=(\S+/triggered/\S+)", juju.run(unit, "list-snapshots").results["output"]
    )


def test_the_first_snapshot_and_the_daily_timer_come_by_themselves(juju, store):
    wait_for_app(juju, "etcd", "active", "verified snapshot")
    assert len(list_triggered(juju, "etcd/0")) == 1
    units = "etcd-snapshot-etcd-0.timer etcd-snapshot-etcd-0.service"
    shown = juju.exec(f"systemctl show {units}", unit="etcd/0").stdout
    assert "OnCalendar=*-*-* 00:00:00" in shown
    assert "TimeoutStartUSec=1h" in shown


def test_every_write_survives_the_only_machine(juju, store, tmp_path):
    keys = Keys(juju, tmp_path)
    last = [keys.put(f"key/{number}", str(number)) for number in range(50)][-1]
    wait_for(lambda: reaches(juju, "etcd/0", last), 60, "the writes are in the bucket")
    (snapshot_id,) = list_triggered(juju, "etcd/0")
    juju.cli("fault", "crash", "etcd/0")
    juju.deploy(ETCD, "new-etcd")
    juju.integrate("new-etcd:s3-parameters", PROVIDER)
    wait_for_app(juju, "new-etcd", "active", "verified snapshot")
    juju.run("new-etcd/0", "restore", {"id": snapshot_id, "revision": last})
    wait_healthy(juju, 1, "new-etcd")
    keys = Keys(juju, tmp_path, "new-etcd")
    assert [keys.get(f"key/{number}") for number in range(50)] == list(map(str, range(50)))


def test_a_restored_cluster_gets_a_snapshot_of_its_own(juju, store):
    def count_own():
        return sum("-new-etcd-" in one for one in list_triggered(juju, "new-etcd/0"))

    wait_for(lambda: count_own() == 2, 240, "the second one has waited for the rate limit")
