"""Pauses between attempts."""

from raftkv.replication.backoff import Backoff


def test_it_doubles_up_to_its_limit_until_it_is_reset():
    backoff = Backoff(1, 5)
    assert [backoff.fail(0) for _ in range(5)] == [1, 2, 4, 5, 5]
    backoff.reset()
    assert not backoff.is_waiting(0)
    assert backoff.fail(0) == 1


def test_it_waits_ten_times_as_long_as_the_attempt_took():
    backoff = Backoff(10)
    backoff.fail(115, "too large", took_s=15)
    assert backoff.is_waiting(264)
    assert not backoff.is_waiting(265)
    assert backoff.reason == "too large"
