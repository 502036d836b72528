"""A cluster of three goes back to its snapshot, and the seeds' migration, from word to word.

The tests are one story on one model. What was written after the snapshot is gone, revisions never
go back, and a snapshot that is no good stops nothing.
"""

import hashlib

import jubilant
import pytest

from kvclient import KvClientError
from tests.integration.etcd.conftest import ETCD
from tests.integration.etcd.stories import Curl, Keys, leader_of, wait_healthy
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.weekly]


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("credentials")


@pytest.fixture(scope="module")
def keys(juju, folder):
    """Its credentials are let in before the restore and after it."""
    return Keys(juju, folder)


@pytest.fixture(scope="module")
def curl(juju, folder, keys):
    return Curl(juju, folder, has_credentials=True)


@pytest.fixture(scope="module")
def snapshot(juju, folder, keys, curl):
    keys.put("kept", "before")
    curl.put("kept", "v2")
    results = juju.run(leader_of(juju.status()), "snapshot").results
    copy = folder / "etcd-snapshot.tar.gz"
    juju.scp(f"{leader_of(juju.status())}:{results['snapshot']['path']}", copy)
    assert hashlib.sha256(copy.read_bytes()).hexdigest() == results["snapshot"]["sha256"]
    return copy, results["snapshot"]["path"]


def is_at_rest(status: jubilant.Status) -> bool:
    return not any(
        "restor" in unit.workload_status.message for unit in status.apps["etcd"].units.values()
    )


def test_three_members_are_restored_and_revisions_go_on(juju, snapshot, keys, curl):
    _, path = snapshot
    seen = keys.put("written-later", "x")
    leader = leader_of(juju.status())
    results = juju.run(leader, "restore", {"path": path}).results
    assert results["restore"]["state"] == "started"
    juju.wait(is_at_rest, error=jubilant.any_error, successes=1)
    wait_healthy(juju, 3)
    assert keys.get("kept") == "before"
    assert keys.get("written-later") is None
    assert keys.put("written-after", "y") > seen + 1000
    assert keys.read_compaction("kept", seen) > seen, "a watch held across it ends"
    assert {curl.get(address, "kept") for address in curl.addresses()} == {"v2"}


def test_a_snapshot_that_is_no_good_stops_nothing(juju, keys):
    leader = leader_of(juju.status())
    before = juju.exec("systemctl show -p MainPID raftkvd", unit=leader).stdout
    juju.exec("head -c 9999 /dev/urandom >/home/ubuntu/broken.db", unit=leader)
    with pytest.raises(jubilant.TaskError, match="cannot be restored"):
        juju.run(leader, "restore", {"path": "/home/ubuntu/broken.db"})
    assert juju.exec("systemctl show -p MainPID raftkvd", unit=leader).stdout == before
    assert keys.get("kept") == "before"


def test_the_former_data_is_kept_as_an_archive_and_beside_it(juju):
    leader = leader_of(juju.status())
    home = "$(dirname $(readlink -f /var/lib/etcd-charm/data))"
    assert juju.exec(f"ls -d {home}/aside-*", unit=leader).stdout
    found = juju.exec("ls /home/ubuntu/etcd-data-before-restore-*.tar.gz", unit=leader).stdout
    assert found


def test_the_migration_of_the_seeds_from_word_to_word(juju, snapshot, tmp_path):
    copy, _ = snapshot
    resources = {"snapshot": str(copy)}
    juju.deploy(ETCD, "new-etcd", resources=resources, storage={"data": "1G"})
    wait_healthy(juju, 1, "new-etcd")
    done = juju.exec("readlink /var/lib/etcd-charm/data", unit="new-etcd/0")
    assert "/storage/data/" in done.stdout
    results = juju.run("new-etcd/0", "restore").results
    assert results["restore"]["state"] == "restored"
    assert results["backup"]["path"].endswith(".tar.gz")
    wait_healthy(juju, 1, "new-etcd")
    juju.add_unit("new-etcd", num_units=2)
    wait_healthy(juju, 3, "new-etcd")
    keys = Keys(juju, tmp_path, "new-etcd")

    def is_there() -> bool:
        try:
            return keys.get("kept") == "before"
        except KvClientError:
            return False

    wait_for(is_there, 30, "the restored key")
    juju.remove_application("new-etcd", destroy_storage=True)
    juju.wait(lambda status: "new-etcd" not in status.apps)
