"""Commands on their way through the log: some at a time, a large one alone."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.api.admission import Mode
from raftkv.api.measures.counters import Metrics
from raftkv.replica.effects import Rejected, Rejection
from raftkv.replication import proposals
from raftkv.replication.proposals import WINDOW, NotAppliedError, Proposals
from raftkv.server.consensus.notifications import notify_failed


class Leader:
    """Applies all that it was given once somebody waits for it."""

    leader_id = member_id = term = 1
    mode = Mode.NORMAL
    consensus = admission = backend = property(lambda self: self)

    def __init__(self) -> None:
        self.waiting: list[tuple[int, Any]] = []
        self.together: list[list[int]] = []
        """Sizes of the commands that were under way at the same time."""
        self.loop = SimpleNamespace(call_soon_threadsafe=lambda call, *given: call(*given))

    def propose(self, command: bytes, waiter: Any) -> None:
        self.waiting.append((len(command), waiter))

    def apply(self) -> None:
        done, self.waiting = self.waiting, []
        self.together.append([size for size, _ in done])
        for _, waiter in done:
            waiter.applied((1, b""))


def test_a_large_command_is_proposed_alone(monkeypatch) -> None:
    """A leader that has too much under way refuses, and what follows would begin anew."""
    monkeypatch.setattr(proposals, "ALONE_BYTES", 100)
    leader: Any = Leader()
    made = Proposals(leader)
    acquire = made._room.acquire

    def wait(**limit: float) -> bool:
        if not acquire(blocking=False):
            leader.apply()
            return acquire(**limit)
        return True

    monkeypatch.setattr(made._room, "acquire", wait)
    for size in (1, 2, 500, 501, 3, 4):
        made.submit(bytes(size))
    assert made.finish() == (1, b"")
    assert leader.together == [[1, 2, 500], [501], [3, 4]]
    assert WINDOW > 3


def test_a_command_that_is_lost_is_no_failed_write_of_a_client() -> None:
    leader: Any = Leader()
    made, metrics = Proposals(leader), Metrics()
    made.submit(b"rows")
    notify_failed(Rejected([leader.waiting[0][1]], Rejection.NO_LEADER), metrics)
    with pytest.raises(NotAppliedError):
        made.finish()
    assert metrics.proposals_failed == 0
