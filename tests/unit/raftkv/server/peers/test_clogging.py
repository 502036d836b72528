"""When a connection counts as clogged."""

import pytest

from raftkv.server.peers.clogging import Clogging


def follow(clogging, first_tick, last_tick, written_per_tick, undelivered_at):
    """Return whether it is clogged at the last tick."""
    for tick in range(first_tick, last_tick + 1):
        clogging.written_bytes += written_per_tick
        clogging.note(tick / 10, undelivered_at(tick))
    return clogging.is_clogged(last_tick / 10)


@pytest.mark.parametrize(
    ("undelivered_at", "is_clogged"),
    [
        pytest.param(lambda _: 0, False, id="fast"),
        pytest.param(lambda tick: min(tick, 3) * 1000, False, id="distant"),
        pytest.param(lambda tick: tick * 1000, False, id="dead"),
        pytest.param(lambda tick: tick * 500, True, id="thin"),
        pytest.param(lambda tick: tick * 1000 - tick // 10 * 3000, True, id="thin, in lumps"),
    ],
)
def test_only_a_long_queue_that_moves_is_a_clog(undelivered_at, is_clogged):
    assert follow(Clogging(), 1, 55, 1000, undelivered_at) == is_clogged


@pytest.mark.parametrize("left_bytes", [0, 25_000], ids=["drained", "dead"])
def test_a_clog_ends(left_bytes):
    clogging = Clogging()
    assert follow(clogging, 1, 50, 1000, lambda tick: tick * 500)
    assert not follow(clogging, 51, 75, 0, lambda _: left_bytes)
