"""The charm's memory across a refresh from a released charm, and back."""

import json
import shutil
import tarfile
from pathlib import Path

import pytest

from etcd_charm.workload.machine import debug_bundle
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import StateStore

FIXTURES = Path(__file__).resolve().parents[3] / "fixtures"
"""Each state file there was written by the `StateStore` of the commit in its name."""


@pytest.mark.parametrize("commit", ["47ef7f0", "50802e05", "bbfb904e", "d66394c6"])
def test_a_released_state_becomes_version_6_and_keeps_every_field(tmp_path, commit):
    """Released charms skip unknown fields only at the top, so nested ones have to stay the same."""
    released = FIXTURES / f"memory-{commit}.json"
    path = Path(shutil.copy(released, tmp_path))
    StateStore(path).save(StateStore(path).load())
    before, after = json.loads(released.read_text()), json.loads(path.read_text())
    assert after["version"] == 6
    before.pop("version", None)
    assert {name: after[name] for name in before} == before
    assert StateStore(path).load() == StateStore(released).load()


def test_the_debug_bundle_shows_the_state_in_its_released_form(tmp_path, monkeypatch):
    monkeypatch.setattr(debug_bundle, "COMMANDS", {})
    paths = Paths(charm=tmp_path, root=tmp_path)
    state = json.loads((FIXTURES / "memory-bbfb904e.json").read_text())
    state |= {"absences": {"a": 5}, "flaws": {"WRITE_FAILED": "disk full"}}
    paths.var.mkdir(parents=True)
    paths.memory.write_text(json.dumps(state))
    debug_bundle.pack_bundle(paths, "raftkvd", {}, tmp_path / "bundle")
    with tarfile.open(tmp_path / "bundle") as bundle:
        shown = json.load(bundle.extractfile("etcd-debug/memory.json"))
    assert state.keys() - shown.keys() == {"version", "flaws"}
    assert (shown["absences"], shown["first_start"]) == ([[10, 5]], state["first_start"])
    assert "disk full" in shown["errors"][0].values()
