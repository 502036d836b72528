"""How old a member's state is at most, as it knows itself."""

import pytest

from raftkv.api.freshness import Freshness, parse_age
from raftkv.api.waiters import OnReady


class Clock:
    now_s = 100.0

    def __call__(self) -> float:
        return self.now_s


def test_state_is_as_old_as_the_beginning_of_the_last_round() -> None:
    rounds: list[OnReady] = []
    clock = Clock()
    freshness = Freshness(rounds.append, clock)
    assert not freshness.is_within(2)
    clock.now_s += 0.9  # the answer took so long
    rounds.pop().ready()
    assert freshness.is_within(2)
    assert not rounds
    clock.now_s += 1.1
    assert freshness.is_within(2), "exactly as old as allowed"
    assert len(rounds) == 1, "and the next round is under way in time"
    assert freshness.is_within(2)
    assert len(rounds) == 1
    clock.now_s += 0.1
    assert not freshness.is_within(2)
    rounds.pop().ready()
    assert freshness.is_within(2)


def test_a_member_without_a_leader_grows_older() -> None:
    rounds: list[OnReady] = []
    clock = Clock()
    freshness = Freshness(rounds.append, clock)
    freshness.is_within(1)
    rounds.pop().ready()
    clock.now_s += 1
    assert freshness.is_within(1)
    rounds.pop().rejected(None)  # type: ignore[arg-type]
    clock.now_s += 0.1
    assert not freshness.is_within(1)
    assert len(rounds) == 1


@pytest.mark.parametrize("text", [b"", b"soon", b"-1", b"nan", b"inf", b"\xff"])
def test_an_age_is_a_number_of_seconds(text: bytes) -> None:
    with pytest.raises(ValueError, match="a number of seconds"):
        parse_age(text)
