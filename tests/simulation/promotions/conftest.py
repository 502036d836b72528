"""The clock of a ``World``."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace

import pytest

from raftkv.server.following import calls, lookout, switch
from tests.simulation.promotions.world import (
    World,
)


@pytest.fixture
def clocks(monkeypatch: pytest.MonkeyPatch) -> Callable[[World], None]:
    def use(world: World) -> None:
        clock = SimpleNamespace(monotonic=lambda: world.now_s, sleep=world.sleep)
        for module in (lookout, switch, calls):
            monkeypatch.setattr(module, "time", clock)
        monkeypatch.setattr(lookout, "LEASES_PER_LOOK", 2)
        monkeypatch.setattr(lookout, "read_users", world.read_users)

    return use
