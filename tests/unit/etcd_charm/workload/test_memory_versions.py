"""The charm's memory across a refresh from a released charm, and back."""

import json
import shutil
from pathlib import Path

import pytest

from etcd_charm.workload.machine.state import StateStore

FIXTURES = Path(__file__).resolve().parents[3] / "fixtures"
"""Each state file there was written by the `StateStore` of the commit in its name."""


@pytest.mark.parametrize("commit", ["47ef7f0", "50802e05", "bbfb904e"])
def test_a_released_state_becomes_version_5_and_keeps_every_field(tmp_path, commit):
    """Released charms skip unknown fields only at the top, so nested ones have to stay the same."""
    released = FIXTURES / f"memory-{commit}.json"
    path = Path(shutil.copy(released, tmp_path))
    StateStore(path).save(StateStore(path).load())
    before, after = json.loads(released.read_text()), json.loads(path.read_text())
    assert after["version"] == 5
    before.pop("version", None)
    assert {name: after[name] for name in before} == before
    assert StateStore(path).load() == StateStore(released).load()
