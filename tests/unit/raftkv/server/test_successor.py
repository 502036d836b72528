"""Whom a leader hands over to when it stops, or when its disk is full."""

from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.server.successor import choose_successor
from raftkv.values import NO_MEMBER


@pytest.mark.parametrize(
    ("active", "formerly", "unreachable", "expected"),
    [
        ({2, 3}, {2, 3}, set(), 3),
        ({2}, {2, 3}, set(), 2),
        pytest.param(set(), {2, 3}, set(), 3, id="just after a quorum check"),
        (set(), {2, 3}, {3}, 2),
        (set(), set(), set(), NO_MEMBER),
        pytest.param({2, 3}, {2, 3}, {3}, 2, id="just killed"),
    ],
)
def test_the_successor_was_heard_lately(active, formerly, unreachable, expected) -> None:
    progress = {
        i: SimpleNamespace(match=i, is_active=i in active, was_active=i in formerly)
        for i in (2, 3)
    }
    leader: Any = SimpleNamespace(
        member_id=1,
        progress=lambda: progress,
        membership=SimpleNamespace(members=(1, 2, 3), voters=(1, 2, 3)),
        peer_trouble=lambda member: "refused" if member in unreachable else "",
    )
    assert choose_successor(leader) == expected
