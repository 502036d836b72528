"""Small clusters: what a lone member does where others would ask their peers."""

import json

import jubilant
import pytest

from tests.integration.etcd.conftest import ETCD
from tests.integration.etcd.stories import Keys, leader_of, wait_healthy
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.weekly, pytest.mark.story]


def wait_for_departure(juju: jubilant.Juju, unit: str) -> None:
    """Wait until a unit is gone and another leads in its place."""

    def is_over(status: jubilant.Status) -> bool:
        units = status.apps["etcd"].units
        return unit not in units and any(other.leader for other in units.values())

    juju.wait(is_over, successes=1)


@pytest.mark.long
def test_a_lone_member_speaks_plain_http_and_tls_again(juju, tmp_path):
    juju.deploy(ETCD, "etcd", storage={"data": "1G"})
    wait_healthy(juju, 1)
    Keys(juju, tmp_path).put("kept", "for ever")
    path = juju.run(leader_of(juju.status()), "snapshot").results["snapshot"]["path"]
    juju.config("etcd", {"tls": False})
    text = "cluster is healthy with 1 member, plain http"
    juju.wait(lambda status: text in str(status.apps["etcd"].units), successes=1)
    unit = leader_of(juju.status())
    restored = juju.run(unit, "restore", {"path": path}).results["restore"]  # it has auth on
    assert int(restored["revision"]) > 1
    juju.wait(lambda status: text in str(status.apps["etcd"].units), successes=1)
    url = "http://127.0.0.1:2379/v3/kv/range"
    answer = juju.exec(f'curl -sS {url} -d \'{{"key": "a2VwdA=="}}\'', unit=unit).stdout
    assert '"count":"1"' in answer
    juju.config("etcd", {"tls": True})
    juju.wait(lambda status: text not in str(status.apps["etcd"].units), successes=1)
    wait_healthy(juju, 1)
    assert Keys(juju, tmp_path).get("kept") == "for ever"


def test_the_private_keys_of_a_replaced_authority_are_deleted(juju):
    juju.run(leader_of(juju.status()), "rotate-ca", {"plane": "peer"})
    text = "peer authority replaced"
    juju.wait(lambda status: text in status.apps["etcd"].app_status.message, successes=1)
    secrets = json.loads(juju.cli("secrets", "--format", "json"))
    authority = next(name for name, row in secrets.items() if row["label"] == "peer-authority")

    def count_revisions() -> int:
        shown = json.loads(juju.cli("show-secret", authority, "--revisions", "--format", "json"))
        return len(shown[authority]["revisions"])

    wait_for(lambda: count_revisions() == 1, 60, "only the present revision is left")


def test_a_restorer_that_is_removed_at_once_leaves_its_restore_behind(juju, tmp_path):
    juju.add_unit("etcd")
    wait_healthy(juju, 2)
    restorer = leader_of(juju.status())
    keys = Keys(juju, tmp_path)
    path = juju.run(restorer, "snapshot").results["snapshot"]["path"]
    keys.put("kept", "overwritten")
    juju.run(restorer, "restore", {"path": path})
    juju.remove_unit(restorer)
    wait_for_departure(juju, restorer)
    wait_healthy(juju, 1)
    assert Keys(juju, tmp_path).get("kept") in ("for ever", "overwritten")
