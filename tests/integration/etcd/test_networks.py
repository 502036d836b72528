"""A cluster on machines with addresses of IPv6, alone or beside those of IPv4, or in several spaces.

``JUJU_NETWORK=ipv6 ./run test-long tests/integration/etcd/test_life.py`` tells the whole life there.
"""

from urllib.parse import urlsplit

import jubilant
import pytest

from tests.integration.etcd.conftest import ETCD, open_model
from tests.integration.etcd.stories import (
    WRITE_INTERVAL_S,
    Keys,
    is_healthy,
    list_advertised,
    wait_healthy,
)
from tests.kit.writer import ContinuousWriter

pytestmark = [pytest.mark.integration, pytest.mark.weekly]


@pytest.mark.parametrize("network", ["ipv6", "dual"])
def test_the_life_of_a_cluster(network, tmp_path):
    """Deploy, grow, restore and shrink: the steps that use addresses."""
    with open_model(network) as juju:
        juju.deploy(ETCD, "etcd")
        units = wait_healthy(juju, 1).apps["etcd"].units.values()
        assert network != "ipv6" or all(":" in unit.public_address for unit in units)
        keys = Keys(juju, tmp_path)
        keys.put("greeting", "hello")
        juju.add_unit("etcd")
        wait_healthy(juju, 2)
        path = juju.run("etcd/0", "snapshot").results["snapshot"]["path"]
        keys.put("greeting", "by mistake")
        juju.run("etcd/0", "restore", {"path": path})
        juju.wait(lambda status: is_healthy(status, 2) and keys.get("greeting") == "hello")
        juju.remove_unit("etcd/0")
        wait_healthy(juju, 1)
        keys.endpoints = [url for url in list_advertised(juju, "etcd/1") if url.endswith(":2379")]
        assert keys.get("greeting") == "hello"


def test_members_and_clients_have_spaces_of_their_own_and_follow_a_later_bind(tmp_path):
    with open_model(spaces="replication access") as juju:
        juju.deploy(
            ETCD,
            "etcd",
            num_units=3,
            bind={"cluster": "replication", "db": "access"},
            config={"bind_to_all_interfaces": False},
        )
        wait_healthy(juju, 3)
        keys = Keys(juju, tmp_path)
        machines = juju.status().machines.values()
        first, replication, access = (
            {machine.ip_addresses[number] for machine in machines} for number in range(3)
        )
        assert list_hosts(juju) == (replication, access)
        keys.endpoints = [f"https://{address}:2379" for address in access]
        writer = ContinuousWriter(keys.endpoints, keys.tls, WRITE_INTERVAL_S)
        writer.start()
        writer.wait_acknowledged(5, timeout_s=30)
        juju.cli("bind", "etcd", "cluster=alpha", "db=replication")
        juju.wait(
            lambda status: is_healthy(status, 3) and list_hosts(juju) == (first, replication)
        )
        keys.endpoints = [f"https://{address}:2379" for address in replication]
        writer.use_endpoints(keys.endpoints)
        writer.wait_acknowledged(5, timeout_s=30)
        writer.stop()
        assert writer.lost(keys.endpoints, keys.tls) == []


def list_hosts(juju: jubilant.Juju) -> tuple[set[str], set[str]]:
    """Return the addresses that members advertise to each other, and to clients."""
    urls = list_advertised(juju, "etcd/0")
    hosts = [urlsplit(url) for url in urls]
    return (
        {url.hostname or "" for url in hosts if url.port == 2380},
        {url.hostname or "" for url in hosts if url.port == 2379},
    )
