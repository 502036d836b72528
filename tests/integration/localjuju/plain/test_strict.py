"""A strict model refuses what a real controller and its machines refuse."""

import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.plain_model import Lab

CHARMS = Path(__file__).parent / "charms"
DENIED = "Permission denied (publickey)."


@pytest.fixture
def lab() -> Iterator[Lab]:
    with Lab() as lab:
        lab("model-config", "localjuju-strict=true")
        yield lab


def may_log_in(lab: Lab, target: str) -> bool:
    ssh, _, ssh_error = lab.run("ssh", target, "true")
    scp, _, scp_error = lab.run("scp", f"{target}:file", ".")
    assert (ssh, scp) in {(0, 0), (255, 1)}
    assert (DENIED in ssh_error) == (DENIED in scp_error) == bool(ssh)
    return not ssh


def test_only_ubuntu_logs_in_and_needs_a_key_on_juju_4(lab: Lab) -> None:
    lab("deploy", lab.pack(CHARMS / "barge"))
    lab.settle()
    assert not may_log_in(lab, "barge/0")
    lab("add-ssh-key", "ssh-ed25519 AAAA someone")
    assert may_log_in(lab, "barge/0")
    assert not may_log_in(lab, "root@barge/0")
    lab("remove-ssh-key", "someone")
    lab("model-config", "localjuju-versions=3.6")
    assert may_log_in(lab, "barge/0")
    assert not may_log_in(lab, "root@barge/0")
    lab("model-config", "localjuju-versions=4.0", "localjuju-strict=false")
    assert may_log_in(lab, "root@barge/0")


def test_juju_4_mounts_storage_by_uuid(lab: Lab) -> None:
    metadata = "{name: shed, summary: s, description: d, storage: {data: {type: filesystem}}}"
    lab("deploy", lab.pack(CHARMS / "barge", **{"metadata.yaml": metadata}), "-n", "2")
    lab("model-config", "localjuju-versions=3.6")
    lab("add-unit", "shed")
    first, second, third = (
        item.location.removeprefix("/var/lib/juju/storage/")
        for item in lab.records.storage.values()
    )
    assert uuid.UUID(first) != uuid.UUID(second)
    assert third == "data/2"


def test_a_subordinate_has_one_architecture(lab: Lab) -> None:
    assert "several architectures" in lab.refused("deploy", lab.pack(CHARMS / "moss"))
    manifest = "bases: [{name: ubuntu, channel: '24.04', architectures: [amd64]}]"
    lab("deploy", lab.pack(CHARMS / "moss", **{"manifest.yaml": manifest}))
    assert list(lab.records.applications) == ["moss"]
