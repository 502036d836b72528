"""What counts as a round trip to a peer."""

from types import SimpleNamespace

import pytest

from raftkv.api.measures.counters import Metrics, PeerMetrics
from raftkv.server.peers.peers import Peers
from raftkv.values import NO_MEMBER


def test_an_answer_in_a_later_term_ends_no_trip_of_a_former_one():
    """The member may lead again hours later, and ``diagnose`` would blame the network."""
    metrics = Metrics()
    peer = metrics.peer(2)
    peer.begin_trip(1, 1.0)
    peer.append_sent_at = 1.0
    member = SimpleNamespace(
        metrics=metrics,
        _replica=SimpleNamespace(leader_id=NO_MEMBER),
        _note_distance=lambda *_: None,
    )
    Peers.note_leader(member)
    Peers._note_round_trip(member, 2, 1)
    Peers._note_append(member, 2, 100)
    assert not peer.samples
    assert not peer.appends


def measure(trip_s: float, rounds: range, lost: range) -> list[float]:
    """The trips in the second half of 200 heartbeats, some of which begin a round of reads."""
    events = [(n / 10, False, n) for n in range(1, 200)]
    events += [(n / 10 + trip_s, True, n) for n in range(1, 200) if n not in lost]
    peer, trips = PeerMetrics(), []
    for now_s, is_answer, number in sorted(events):
        round_id = number if number in rounds else 0
        if not is_answer:
            peer.begin_trip(round_id, now_s)
        elif (took_s := peer.end_trip(round_id, now_s)) is not None and number >= 100:
            trips.append(round(took_s, 3))
    return trips


@pytest.mark.parametrize("trip_s", [0.002, 0.09, 0.11, 0.305, 1.42])
@pytest.mark.parametrize("every", [1, 10])
@pytest.mark.parametrize("lost", [range(0), range(15, 35)])
def test_a_trip_may_last_for_several_heartbeats(trip_s: float, every: int, lost: range) -> None:
    assert set(measure(trip_s, range(0, 200, every), lost)) == {trip_s}


@pytest.mark.parametrize("lost", [range(0), range(20, 21)])
def test_trips_are_noted_without_reads(lost: range) -> None:
    assert len(measure(0.305, range(0, 30, 10), lost)) > 90
