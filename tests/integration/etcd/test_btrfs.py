"""A lost quorum on btrfs, the usual file system of LXD's machines."""

import pytest

from tests.integration.etcd.conftest import ETCD, open_model
from tests.integration.etcd.stories import Keys, list_endpoints, wait_healthy
from tests.kit.disks import small_disk

pytestmark = [pytest.mark.integration, pytest.mark.weekly]

KEYS = 200


def test_a_lost_quorum_is_rebuilt_on_btrfs(tmp_path):
    with small_disk(tmp_path / "disk", "btrfs", size_mib=2000) as disk, open_model() as juju:
        juju.deploy(ETCD, "etcd", num_units=2, storage={"data": f"{disk},500M"})
        wait_healthy(juju, 2)
        look = "stat -f -c %T $(readlink -f /var/lib/etcd-charm/data)"
        assert juju.exec(look, unit="etcd/0").stdout == "btrfs\n"
        keys = Keys(juju, tmp_path)
        for number in range(KEYS):
            keys.put(f"key{number}", str(number))
        cluster = juju.run("etcd/0", "members").results["cluster-id"]
        survivor, *others = sorted(juju.status().apps["etcd"].units)
        for unit in others:
            juju.cli("fault", "crash", unit)
        juju.wait(lambda status: status.apps["etcd"].units[survivor].leader)
        juju.run(survivor, "rebuild-cluster", {"confirm": cluster})
        juju.remove_unit(*others, force=True)
        wait_healthy(juju, 1)
        keys.endpoints = list_endpoints(juju.status())
        for number in range(KEYS):
            assert keys.get(f"key{number}") == str(number)
