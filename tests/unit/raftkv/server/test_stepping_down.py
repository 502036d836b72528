"""Whom a leader hands over to when it stops, or when its disk is full."""

from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.server.driver import Driver


@pytest.mark.parametrize(
    ("active", "formerly", "unreachable", "expected"),
    [
        ({2, 3}, {2, 3}, set(), [3]),
        ({2}, {2, 3}, set(), [2]),
        pytest.param(set(), {2, 3}, set(), [3], id="just after a quorum check"),
        (set(), {2, 3}, {3}, [2]),
        (set(), set(), set(), []),
    ],
)
def test_the_successor_was_heard_lately(active, formerly, unreachable, expected) -> None:
    progress = {
        i: SimpleNamespace(match=i, is_active=i in active, was_active=i in formerly)
        for i in (2, 3)
    }
    chosen: list[int] = []
    membership = SimpleNamespace(voters=(1, 2, 3))
    leader: Any = SimpleNamespace(
        replica=SimpleNamespace(progress=lambda: progress, membership=membership),
        peer_trouble=lambda member: "refused" if member in unreachable else "",
        transfer_leadership=lambda member, _: chosen.append(member),
        loop=SimpleNamespace(call_later=lambda *_: None),
        config=SimpleNamespace(election_ms=1000),
    )
    Driver.step_down(leader, lambda: None)
    assert chosen == expected
