"""The dashboard's reads and request latency."""

from raftkv.api.measures.counters import TIMED_CALLS, MethodCounter, TimedOutcome
from raftkv.api.pages.traffic import Traffic


def test_only_some_calls_of_a_second_are_timed():
    counter = MethodCounter(b"/etcdserverpb.KV/Put", "unary")
    assert counter.take_durations() == []
    for _ in range(2 * TIMED_CALLS):
        TimedOutcome(counter).succeed()
    assert counter.to_time == 0
    assert len(counter.take_durations()) == TIMED_CALLS
    assert counter.ok == 2 * TIMED_CALLS


def test_a_spike_shows_in_the_minute_the_hour_and_the_day():
    traffic = Traffic()
    for at in range(1, 601):
        traffic.note(at, 10 * at, [0.001], [0.002, 0.002, 0.5 if at == 590 else 0.003])
    for span_s, points in ((60, 62), (3600, 10), (86_400, 2)):
        lines = traffic.describe(span_s)
        assert [rate for _, rate in lines["reads"]] == [10] * points
        assert {point[1:] for point in lines["readLatency"]} == {(1, 1)}
        assert {point[1:] for point in lines["writeLatency"]} == {(2, 3), (2, 500)}


def test_an_idle_member_has_no_latency():
    traffic = Traffic()
    traffic.note(1, 0, [], [])
    assert traffic.describe(60) == {"reads": [(1, 0)], "readLatency": [], "writeLatency": []}
