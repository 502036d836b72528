"""The choice of the next leader."""

from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.server.consensus.transferee import choose_transferee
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
def test_transferee_is_a_responsive_voter(active, formerly, unreachable, expected) -> None:
    progress = {
        i: SimpleNamespace(match=i, is_active=i in active, was_active=i in formerly)
        for i in (2, 3)
    }
    leader: Any = SimpleNamespace(
        member_id=1,
        status=SimpleNamespace(progress=lambda: progress),
        membership=SimpleNamespace(members=(1, 2, 3), voters=(1, 2, 3)),
        trouble=lambda member: "refused" if member in unreachable else "",
    )
    assert choose_transferee(leader, leader) == expected
