"""The clock of a ``World``."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace

import pytest

from raftkv.replication import poller, promotion, raftkvd_stop
from tests.simulation.promotions.world import (
    World,
)


@pytest.fixture
def clocks(monkeypatch: pytest.MonkeyPatch) -> Callable[[World], None]:
    def use(world: World) -> None:
        clock = SimpleNamespace(monotonic=lambda: world.now_s, sleep=world.sleep)
        for module in (poller, promotion, raftkvd_stop):
            monkeypatch.setattr(module, "time", clock)
        monkeypatch.setattr(poller, "LEASES_PER_POLL", 2)
        monkeypatch.setattr(poller, "read_users", world.read_users)

    return use
