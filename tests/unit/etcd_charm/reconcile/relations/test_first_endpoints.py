"""The charm that upgrades the first applications has their endpoints only, and the same code."""

import shutil
import subprocess
import sys

import pytest
import yaml

from tests.unit.etcd_charm.conftest import DECLARED, ROOT
from tests.unit.etcd_charm.reconcile.actions.test_operations import with_three

FIRST = {
    "peers": {"cluster"},
    "provides": {"db", "proxy"},
    "requires": {"certificates"},
}
"""Of the first release, as it is out there."""


@pytest.fixture
def metadata(tmp_path):
    shutil.copyfile(ROOT / "metadata.yaml", tmp_path / "metadata.yaml")
    code = (
        "from pathlib import Path; import pack; "
        f"pack.drop_endpoints(Path({str(tmp_path / 'metadata.yaml')!r}), pack.LATER_ENDPOINTS)"
    )
    subprocess.run([sys.executable, "-c", code], cwd=ROOT / "tools", check=True)
    return yaml.safe_load((tmp_path / "metadata.yaml").read_text())


def test_it_has_exactly_the_endpoints_of_the_first_release(metadata):
    assert {role: set(metadata[role]) for role in FIRST} == FIRST
    whole = yaml.safe_load((ROOT / "metadata.yaml").read_text())
    assert {k: v for k, v in metadata.items() if k not in FIRST} == {
        k: v for k, v in whole.items() if k not in FIRST
    }


def test_it_operates_a_cluster(bench, metadata, monkeypatch):
    monkeypatch.setitem(DECLARED, "metadata", metadata)
    b, state = with_three(bench)
    for event in (b.context.on.upgrade_charm(), b.context.on.config_changed()):
        state = b.run(event, state)
        assert state.unit_status.name == "active"
    for action in ("snapshot", "list-snapshots", "health", "list-certificates", "debug"):
        b.run(b.context.on.action(action), state)
    b.run(b.context.on.stop(), state)
