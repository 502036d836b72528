"""A silent member is given up, and a slow one is kept."""

from raftkv.proxy.keepalive import CHECK_EVERY_S, Due, Keepalive, KeepalivePolicy


def find_times(sizes=lambda _: (0, 0), *, has_calls=True, **policy):
    """Return when a ping and the end are first due in a minute of silence."""
    keepalive, times = Keepalive(KeepalivePolicy(**policy)), {}
    for step in range(1, 121):
        times.setdefault(keepalive.check(*sizes(step), has_calls=has_calls), step * CHECK_EVERY_S)
    return times.get(Due.PING), times.get(Due.CLOSE)


def test_the_flags_decide_about_a_silent_member():
    assert find_times() == (5, 8)
    assert find_times(silent_s=10, answer_s=20) == (10, 30)
    assert find_times(silent_s=0) == (None, None)
    assert find_times(has_calls=False) == (None, None)
    assert find_times(has_calls=False, pings_without_calls=True) == (5, 8)


def test_only_a_transfer_that_makes_progress_is_a_sign_of_life():
    assert find_times(lambda step: (10**6, 10**6 - 1000 * step)) == (None, None)
    assert find_times(lambda _: (10**6, 10**5)) == (5, 8)
    assert find_times(lambda step: (100 * step, 100)) == (5, 8)
