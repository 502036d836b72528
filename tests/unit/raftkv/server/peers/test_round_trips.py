"""What counts as a round trip to a peer."""

from types import SimpleNamespace

from raftkv.api.measures.figures import Figures
from raftkv.server.driver import Driver
from raftkv.server.peers.peers import Peers
from raftkv.values import NO_MEMBER


def test_an_answer_in_a_later_term_ends_no_trip_of_a_former_one():
    """The member may lead again hours later, and ``diagnose`` would blame the network."""
    figures = Figures()
    peer = figures.peer(2)
    peer.beat_sent_at = peer.append_sent_at = 1.0
    member = SimpleNamespace(
        figures=figures,
        replica=SimpleNamespace(leader_id=NO_MEMBER, term=3),
        _held=SimpleNamespace(end_term=tuple),
        _note_distance=lambda *_: None,
    )
    Driver._note_leader(member)
    Peers._note_round_trip(member, 2)
    Peers._note_append(member, 2, 100)
    assert not peer.samples
    assert not peer.appends
