"""Storage that outlives its unit and comes back with another; and two units on one machine."""

import json

import jubilant
import pytest

from tests.integration.etcd.conftest import ETCD
from tests.integration.etcd.stories import Curl, wait_healthy

pytestmark = [pytest.mark.integration, pytest.mark.long, pytest.mark.story]


def find_free_storage(juju) -> str:
    """Return the storage that no unit has."""
    listed = json.loads(juju.cli("storage", "--format", "json"))["storage"]
    return next(name for name, entry in listed.items() if entry["status"]["current"] == "detached")


def wait_free_storage(juju) -> str:
    juju.wait(lambda _: "detached" in juju.cli("storage", "--format", "json"), successes=1)
    return find_free_storage(juju)


def test_a_cluster_goes_on_from_the_storage_of_its_last_unit(juju, tmp_path):
    juju.deploy(ETCD, "etcd", storage={"data": "loop,1G"})
    wait_healthy(juju, 1)
    curl = Curl(juju, tmp_path)
    curl.put("greeting", "hello")
    juju.remove_unit("etcd/0")
    juju.wait(lambda status: not status.apps["etcd"].units)
    juju.cli("add-unit", "etcd", "--attach-storage", wait_free_storage(juju))
    wait_healthy(juju, 1)
    curl = Curl(juju, tmp_path)
    assert curl.get(curl.addresses()[0], "greeting") == "hello"


@pytest.mark.weekly
def test_a_removed_members_storage_joins_a_living_cluster(juju, tmp_path):
    juju.add_unit("etcd", num_units=1)
    wait_healthy(juju, 2)
    juju.remove_unit("etcd/2")
    juju.wait(lambda status: len(status.apps["etcd"].units) == 1)
    wait_healthy(juju, 1)
    juju.cli("add-unit", "etcd", "--attach-storage", wait_free_storage(juju))
    wait_healthy(juju, 2)
    curl = Curl(juju, tmp_path)
    assert [curl.get(address, "greeting") for address in curl.addresses()] == ["hello"] * 2
    aside = juju.exec(
        "ls -d $(dirname $(readlink /var/lib/etcd-charm/data))/aside-*", unit="etcd/3"
    )
    assert aside.stdout


@pytest.mark.weekly
def test_a_second_unit_on_a_machine_harms_nobody(juju):
    machine = next(iter(juju.status().apps["etcd"].units.values())).machine
    juju.deploy(ETCD, "other", to=machine)
    juju.wait(lambda status: jubilant.all_blocked(status, "other"))
    wait_healthy(juju, 2)
    juju.remove_application("other")
    juju.wait(lambda status: "other" not in status.apps)
    wait_healthy(juju, 2)
