"""The last release's tests of actions pass on machines that run today's charm.

The part `charm-operations` runs today's versions, so only those that differ run here.
"""

import os

import pytest

from tests.compatibility.changed_tests import list_changed_tests
from tests.compatibility.released_tests import check_released_tests
from tests.compatibility.trees import check_out
from tests.kit.releases import LAST_RELEASE, ROOT

FILES = "integration/etcd/three_units/test_*"
RELEASED = "LIMIT = 1\ndef test_a(): assert a\ndef test_b(): assert b\n"


@pytest.mark.parametrize(
    ("before", "after", "changed"),
    [
        ("def test_b", "# slow\n@pytest.mark.weekly\ndef test_b", []),
        ("assert b", "assert not b", ["test_b"]),
        ("test_a", "test_c", ["test_a"]),
        ("LIMIT = 1", "LIMIT = 2", ["test_a", "test_b"]),
    ],
)
def test_changed_tests_are_found(before, after, changed):
    assert list_changed_tests(RELEASED, RELEASED.replace(before, after)) == changed


@pytest.mark.long
@pytest.mark.integration
def test_released_action_tests_pass(tmp_path):
    tree, changed = check_out(LAST_RELEASE, tmp_path / "released"), []
    files = sorted(tree.glob(f"tests/{FILES}.py"))
    assert files
    for file in files:
        today = ROOT / file.relative_to(tree)
        changed += list_changed_tests(
            file.read_text(), today.read_text() if today.exists() else ""
        )
    if changed:
        has_tiers = "--tier" in (tree / "tests/conftest.py").read_text()
        options = ["-k", " or ".join(changed), *["--tier=weekly"] * has_tiers]
        # A localjuju daemon of its own puts the model's subnet into the tests' network namespace.
        data = f"/var/lib/localjuju-released-{os.getpid()}"
        check_released_tests(tmp_path, [FILES], *options, LOCALJUJU_DATA=data)
