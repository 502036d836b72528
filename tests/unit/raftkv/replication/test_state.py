"""The state machine of a standby's leader."""

import pytest

from raftkv.replication.state import State

START = State.begin(100.0)


def test_a_history_is_unverified_at_first_and_after_each_break():
    assert not START.is_verified
    state = START.session_opened(100.0, "http://p").verified(START.epoch)
    assert state.is_verified
    assert not state.session_closed().is_verified


def test_a_check_that_began_before_a_break_does_not_count():
    state = START.session_closed().verified(START.epoch).users_verified(START.epoch)
    assert not state.is_verified
    assert not state.are_users_verified


def test_a_fork_holds_for_one_copy():
    state = START.verified(START.epoch).forked(3, "another history")
    assert not state.is_verified
    assert state.problem == state.session_closed().find_fork(3) == "another history"
    assert not state.find_fork(9)


def test_the_lag_counts_from_the_last_time_that_all_was_there():
    assert START.measure_lag_s(100.5, 5) == 0.5, "nobody knows yet"
    state = START.polled(101.0, 5, 5).polled(102.0, 9, 5)
    assert state.measure_lag_s(102.5, 9) == 0
    state = state.polled(103.0, 12, 9).polled(104.0, 20, 9)
    assert state.measure_lag_s(104.5, 11) == 2.5
    assert state.measure_lag_s(104.5, 12) == 1.5
    assert state.measure_lag_s(105.0, 20) == 0
    assert state.failed("cannot connect").measure_lag_s(110.0, 20) == 6.0


def test_revisions_that_a_restore_took_back_are_not_waited_for():
    assert START.polled(101.0, 200, 1).polled(102.0, 150, 1).measure_lag_s(102.5, 150) == 0


def test_a_standby_is_not_up_to_date_while_its_primary_is_silent_or_retired():
    state = START.polled(101.0, 5, 5)
    assert state.measure_lag_s(103.0, 5) == 0
    assert state.measure_lag_s(105.0, 5) == 4.0
    assert state.primary_stopped("the primary has retired").measure_lag_s(103.0, 5) == 2.0


def test_a_long_poll_brings_no_past_problem_back():
    state = START.poll_failed("connection refused")
    assert state.describe_problem(101.0) == "connection refused"
    assert not state.polled(102.0, 5, 5).describe_problem(110.0)


@pytest.mark.parametrize("attempt_s", [1, 3, 4, 30])
def test_a_problem_shows_until_an_attempt_succeeds(attempt_s):
    state, began_s = START, 100
    for now_s in range(110, 200):
        if now_s - began_s >= attempt_s:
            state = state.metadata_copied(began_s, "timed out").poll_failed("timed out")
            state, began_s = state.polled(now_s, 5, 5), now_s
        if began_s > 100:
            assert "timed out" in state.describe_problem(now_s + 0.5)
    assert not state.metadata_copied(began_s).describe_problem(200.0)


def test_a_primary_that_requires_a_login_is_explained():
    problem = START.failed("etcdserver: user name is empty").describe_problem(100.0)
    assert "--follow-user and --follow-password-file" in problem


def test_only_a_primary_that_was_not_seen_since_a_promotion_may_be_left_stopped():
    state = START.poll_failed("refused")
    assert state.describe_problem(110.0) == "refused"
    assert "promotion was interrupted" in state.describe_problem(110.0, has_switched=True)
    state = state.poll_failed("etcdserver: permission denied")
    assert "role root there (if a promotion" in state.describe_problem(110.0, has_switched=True)
    state = state.polled(111.0, 5, 5).poll_failed("refused")
    assert state.describe_problem(120.0, has_switched=True) == "refused"
