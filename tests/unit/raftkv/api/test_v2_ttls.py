"""When a TTL of version 2 begins."""

from __future__ import annotations

import pytest

from raftkv.api.pages.http import HttpRequest
from raftkv.api.waiters import ReadyWaiter
from raftkv.values import Term
from tests.kit.one_member import HttpAnswer, OneMember


@pytest.mark.parametrize("elections_count", [0, 1, 2])
def test_ttl_starts_after_a_read_barrier_in_the_same_term(elections_count: int) -> None:
    """Only then the leader's time has come ahead of the answer."""

    class Paused(OneMember):
        def read(self, waiter: ReadyWaiter) -> None:
            if self.term < last_term:
                self.term = Term(self.term + 1)
            else:
                self.now_ms = 5_000_000
            waiter.ready()

    member = Paused()
    last_term = member.term + elections_count
    request = HttpRequest("PUT", "/v2/keys/lock", "value=v&ttl=10", {}, b"")
    member.api.http.v2.keys.handle(request, HttpAnswer())  # type: ignore[arg-type]
    assert member.machine.state.tree.next_expiry_ms == 5_010_000
