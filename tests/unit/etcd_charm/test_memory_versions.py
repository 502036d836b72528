"""The charm's memory across a refresh from a released charm, and back."""

import json
import shutil
from pathlib import Path

from etcd_charm.workload.machine.state import StateStore

RELEASED = Path(__file__).resolve().parents[2] / "fixtures/memory-47ef7f0.json"
"""Written by that commit's `StateStore`."""


def test_version_1_becomes_version_3_and_keeps_every_field(tmp_path):
    """Released charms skip unknown fields only at the top, so nested ones have to stay the same."""
    path = Path(shutil.copy(RELEASED, tmp_path))
    StateStore(path).save(StateStore(path).load())
    before, after = json.loads(RELEASED.read_text()), json.loads(path.read_text())
    assert after["version"] == 3
    assert {name: after[name] for name in before} == before
    assert StateStore(path).load() == StateStore(RELEASED).load()
