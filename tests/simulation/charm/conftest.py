"""By default each story is told once, with its first parameters. `test-long` tells all the others."""

import pytest

from tests.unit.etcd_charm.conftest import rsa_pool

__all__ = ["rsa_pool"]

TOLD_WHOLE = ("test_restarted_agents.py", "test_upgrades.py", "test_repairs.py")
_TOLD = pytest.StashKey[set[str]]()


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.path.name in TOLD_WHOLE or not hasattr(item, "callspec"):
        return
    told = item.parent.stash.setdefault(_TOLD, set())
    if item.originalname in told:
        item.add_marker(pytest.mark.long)
    told.add(item.originalname)
