"""The charm works under another name, as it must on Charmhub, where `etcd` is taken."""

import re

import pytest

from tests.integration.etcd.applications import pack_agent
from tests.integration.etcd.conftest import ETCD
from tests.integration.etcd.programs import rewrite
from tests.integration.etcd.stories import Keys, wait_healthy

pytestmark = [pytest.mark.integration, pytest.mark.long]

NAME = "other-store"


def rename(file: str, data: bytes) -> bytes:
    """The packer copies `metadata.yaml` as it is."""
    if file != "metadata.yaml":
        return data
    return re.sub(rb"(?m)^name: .*", f"name: {NAME}".encode(), data)


def test_a_renamed_charm_serves_restores_and_grows(juju, tmp_path):
    charm = tmp_path / f"{NAME}.charm"
    charm.write_bytes(rewrite(ETCD.read_bytes(), rename))
    juju.deploy(charm)
    juju.deploy(pack_agent(tmp_path))
    juju.integrate(f"{NAME}:cos-agent", "agent")
    assert wait_healthy(juju, 1, NAME).apps[NAME].charm_name == NAME
    keys = Keys(juju, tmp_path, NAME)
    keys.put("kept", "in the snapshot")
    path = juju.run(f"{NAME}/0", "snapshot").results["snapshot"]["path"]
    keys.put("kept", "by mistake")
    juju.run(f"{NAME}/0", "restore", {"path": path})
    juju.add_unit(NAME)
    wait_healthy(juju, 2, NAME)
    assert keys.get("kept") == "in the snapshot"
    published = juju.cli("show-unit", "agent/0", "--format=json")
    assert set(re.findall(r"juju_charm\W+([\w-]+)", published)) == {NAME}
