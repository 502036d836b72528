"""A new application goes on from the storage that another one has left."""

import pytest

from kvclient import Client
from tests.integration.etcd.conftest import ETCD, open_model
from tests.integration.etcd.programs import find_program
from tests.integration.etcd.stories import Keys, list_endpoints, wait_healthy
from tests.integration.etcd.test_returning_storage import wait_free_storage

pytestmark = [pytest.mark.integration, pytest.mark.weekly]


@pytest.mark.parametrize("engine", ["raftkv", "etcd"])
def test_adopted_data_serves_by_the_new_options_and_takes_another_member(engine, tmp_path):
    resources = None
    if engine == "etcd":
        resources = {name: str(find_program(name)) for name in ("etcd", "etcdctl")}
    with open_model() as juju:
        options = {"engine": engine}
        juju.deploy(ETCD, "old", config=options, resources=resources, storage={"data": "loop,1G"})
        wait_healthy(juju, 1, "old")
        Keys(juju, tmp_path, "old").put("kept", "for ever")
        juju.remove_application("old")
        juju.deploy(
            ETCD,
            "etcd",
            config={**options, "tls": False},
            resources=resources,
            attach_storage=wait_free_storage(juju),
        )
        juju.wait(lambda status: "adopt-data" in str(status.apps["etcd"].units), successes=1)
        juju.add_unit("etcd")  # it tries to join as soon as there is a cluster
        juju.wait(lambda status: "to found the" in str(status.apps["etcd"].units), successes=1)
        juju.run("etcd/0", "adopt-data", {"confirm": True})
        text = "cluster is healthy with 2 members, plain http"
        status = juju.wait(lambda now: str(now.apps["etcd"].units).count(text) == 2, successes=1)
        for endpoint in list_endpoints(status):
            with Client([endpoint.replace("https", "http")]) as client:
                assert client.get(b"kept") == b"for ever"
