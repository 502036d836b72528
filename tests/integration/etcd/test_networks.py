"""A cluster on machines with addresses of IPv6, alone or beside those of IPv4, or in several spaces.

``JUJU_NETWORK=ipv6 ./run test tests/integration/etcd/test_life.py`` tells the whole life there.
"""

from urllib.parse import urlsplit

import jubilant
import pytest

from tests.integration.etcd.conftest import ETCD, open_model
from tests.integration.etcd.stories import (
    Keys,
    is_healthy,
    leader_of,
    list_advertised,
    wait_healthy,
)
from tests.kit.writer import ContinuousWriter

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("network", ["ipv6", "dual", "spaces"])
def test_the_life_of_a_cluster(network, tmp_path):
    """Deploy, scale, rotate, snapshot, restore, refresh."""
    has_spaces = network == "spaces"
    family, names = ("ipv4", "replication access") if has_spaces else (network, "")
    bind = {"cluster": "replication", "db": "access"} if has_spaces else None
    with open_model(family, names) as juju:
        juju.deploy(ETCD, "etcd", num_units=2, bind=bind)
        units = wait_healthy(juju, 2).apps["etcd"].units.values()
        assert network != "ipv6" or all(":" in unit.public_address for unit in units)
        keys = Keys(juju, tmp_path)

        def follow() -> None:
            """Clients know the members by what these advertise."""
            urls = list_advertised(juju, "etcd/1")  # Juju may have no leader for a while
            keys.endpoints = [url for url in urls if url.endswith(":2379")]

        follow()
        keys.put("greeting", "hello")
        juju.add_unit("etcd")
        wait_healthy(juju, 3)
        juju.run("etcd/1", "rotate-certificates")
        wait_healthy(juju, 3)
        leader = leader_of(juju.status())
        path = juju.run(leader, "snapshot").results["snapshot"]["path"]
        keys.put("greeting", "by mistake")
        juju.run(leader, "restore", {"path": path})
        juju.wait(lambda status: is_healthy(status, 3) and keys.get("greeting") == "hello")
        juju.refresh("etcd", path=ETCD)
        wait_healthy(juju, 3)
        juju.remove_unit("etcd/0")
        wait_healthy(juju, 2)
        follow()
        assert len(keys.endpoints) == 2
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
        writer = ContinuousWriter(keys.endpoints, keys.tls, 0.02)
        writer.start()
        writer.wait_acknowledged(20, timeout_s=30)
        juju.cli("bind", "etcd", "cluster=alpha", "db=replication")
        juju.wait(
            lambda status: is_healthy(status, 3) and list_hosts(juju) == (first, replication)
        )
        keys.endpoints = [f"https://{address}:2379" for address in replication]
        writer.use_endpoints(keys.endpoints)
        writer.wait_acknowledged(20, timeout_s=30)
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
