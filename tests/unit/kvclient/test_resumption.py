"""When a broken watch goes on, and when a lease is renewed."""

from __future__ import annotations

import pytest

from etcdwire import messages as m
from kvclient import Leader, Unavailable
from kvclient.connections.resumption import PAUSE_MAX_S, LoginEndedError, Resumption
from kvclient.coordination.recipes import Succession, name_leader
from kvclient.coordination.renewal import Renewal


def test_a_watch_that_stood_goes_on_for_ever() -> None:
    resumption = Resumption(5.0, 2)
    resumption.failed(Unavailable("gone"), 0.0)
    assert not resumption.has_begun
    resumption.answered()
    for now_s in range(1000):
        resumption.failed(Unavailable("refused", is_permanent=True), now_s)
    assert [resumption.next_pause_s() for _ in range(7)][-1] == PAUSE_MAX_S


def test_a_watch_that_never_stood_ends_with_its_time() -> None:
    resumption = Resumption(5.0, 2)
    resumption.failed(Unavailable("gone"), 4.9)
    with pytest.raises(Unavailable, match="gone"):
        resumption.failed(Unavailable("gone"), 4.96)


def test_a_mistake_at_every_endpoint_ends_it_at_once() -> None:
    resumption = Resumption(5.0, 2)
    mistake = Unavailable("another authority", is_permanent=True)
    resumption.failed(mistake, 0.0)
    with pytest.raises(Unavailable, match="another authority"):
        resumption.failed(mistake, 0.0)


def test_a_new_login_is_tried_once_between_answers() -> None:
    resumption = Resumption(5.0, 1)
    resumption.failed(LoginEndedError("expired"), 0.0)
    resumption.answered()
    resumption.failed(LoginEndedError("expired"), 0.0)
    with pytest.raises(LoginEndedError):
        resumption.failed(LoginEndedError("expired"), 0.0)


def test_a_lease_is_renewed_in_time_and_given_up_in_time() -> None:
    renewal = Renewal(100.0, 9)
    assert renewal.pause_s(100.0) == 3.0
    now_s, pauses = 103.0, 0
    while renewal.left_s(now_s):  # nobody answers
        now_s += renewal.pause_s(now_s)
        pauses += 1
        assert now_s <= 109.0, "never later than the server"
    assert now_s == 109.0
    assert pauses > 5, "it tries again and again"
    renewal.renewed(108.0, 9)
    assert renewal.left_s(109.0) == 8.0


@pytest.mark.parametrize("took_s", [0.0, 1.0, 2.5])
def test_a_slow_answer_takes_no_time_from_the_next_renewal(took_s: float) -> None:
    assert took_s + Renewal(0.0, 9).pause_s(took_s) == 3.0


@pytest.mark.parametrize("endpoint_count", [1, 2, 5])
def test_a_lease_can_be_renewed_after_every_endpoint_was_silent(endpoint_count: int) -> None:
    renewal = Renewal(100.0, 9)
    attempt_s = renewal.attempt_s(103.0, endpoint_count)
    assert renewal.left_s(103.0 + attempt_s) >= attempt_s / endpoint_count - 1e-9


def event(key: bytes, value: bytes, created: int, revision: int) -> m.Event:
    return m.Event(kv=m.KeyValue(key, created, revision, 1, value))


def test_an_observer_sees_each_leader_of_an_answer_with_many_revisions() -> None:
    succession = Succession(b"name/")
    row = m.KeyValue(b"name/1", 5, 5, 1, b"one")
    found = succession.look().read(m.RangeResponse(m.ResponseHeader(revision=7), [row]))
    assert list(map(name_leader, found)) == [Leader(b"name/1", b"one", 5)]
    assert succession.watched == (b"name/", b"name0", 8)
    gone = m.Event(m.EventType.DELETE, m.KeyValue(b"name/1", mod_revision=10))
    events = [event(b"name/2", b"two", 8, 8), event(b"name/1", b"again", 5, 9), gone]
    assert list(map(name_leader, succession.follow(m.WatchResponse(events=events)))) == [
        Leader(b"name/1", b"again", 5),
        Leader(b"name/2", b"two", 8),
    ]
    assert succession.follow(m.WatchResponse()) == []
