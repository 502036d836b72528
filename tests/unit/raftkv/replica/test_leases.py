"""What a leader says of its leases."""

from __future__ import annotations

from raftkv.lease.lessor import Lessor
from raftkv.replica.codecs.commands import decode_checkpoint, encode_checkpoint
from raftkv.replica.leases import LeaseAnswer, LeaseAsks, Leases


def test_a_new_leader_gives_time_but_shows_no_more_than_was_granted() -> None:
    lessor = Lessor()
    lessor.grant(7, 10)
    leases = Leases(lambda: lessor, election_ms=3000, incarnation=1)
    leases.tick(1000)
    leases.lead(2)
    for now_ms, left_s in ((1100, 10), (3000, 10), (5200, 8)):
        leases.tick(now_ms)
        answers, _ = leases.answer(((LeaseAsks.TIME_TO_LIVE, 7),))
        assert answers == [LeaseAnswer(left_s, 10)]


def test_a_member_that_does_not_lead_keeps_no_list_of_changes() -> None:
    lessor = Lessor()
    leases = Leases(lambda: lessor, election_ms=3000, incarnation=1)
    lessor.grant(7, 10)
    leases.tick(1000)
    assert not lessor.changed
    leases.lead(2)
    leases.tick(1100)
    assert leases.answer(((LeaseAsks.TIME_TO_LIVE, 7),))[0] == [LeaseAnswer(10, 10)]


def test_no_time_passes_on_a_standby() -> None:
    lessor = Lessor()
    lessor.grant(7, 10)
    lessor.is_frozen = True
    leases = Leases(lambda: lessor, election_ms=1000, incarnation=1)
    for now_ms in range(1000, 60_000, 500):
        leases.lead(2)
        assert leases.tick(now_ms) == []
    asked = ((LeaseAsks.TIME_TO_LIVE, 7), (LeaseAsks.KEEP_ALIVE, 7))
    assert leases.answer(asked)[0] == [LeaseAnswer(10, 10), LeaseAnswer(0, 10)]
    lessor.is_frozen = False
    leases.lead(2)
    assert leases.tick(69_000) == [], "it has its whole time"


def test_a_lost_undoing_of_a_checkpoint_is_repeated() -> None:
    lessor = Lessor()
    lessor.grant(7, 1000)
    lessor.checkpoint(7, 500)
    leases = Leases(lambda: lessor, election_ms=1000, incarnation=1)
    leases.lead(2)
    keep_alive = ((LeaseAsks.KEEP_ALIVE, 7),)
    undo = [encode_checkpoint(2, [(7, 1000)])]
    assert leases.answer(keep_alive) == (None, undo)
    assert leases.answer(keep_alive) == (None, [])
    leases.tick(1000)
    assert leases.answer(keep_alive) == (None, undo)
    lessor.checkpoint(7, 1000)
    assert leases.answer(keep_alive) == ([LeaseAnswer(1000, 1000)], [])


def test_nothing_is_promised_while_a_checkpoint_is_under_way() -> None:
    lessor = Lessor()
    lessor.grant(7, 1000)
    leases = Leases(lambda: lessor, election_ms=1000, incarnation=1)
    leases.lead(2)
    noted = next(commands for now in range(1000, 400_000, 1000) if (commands := leases.tick(now)))
    keep_alive = ((LeaseAsks.KEEP_ALIVE, 7),)
    undo = encode_checkpoint(2, [(7, 1000)])
    assert leases.answer(keep_alive) == (None, [undo])
    for command in leases.review((*noted, undo), ()):
        assert leases.answer(keep_alive) == (None, [])
        ((lease_id, left_s),) = decode_checkpoint(command)[1]
        lessor.checkpoint(lease_id, left_s)
    assert leases.answer(keep_alive) == ([LeaseAnswer(1000, 1000)], [])


def test_restarted_member_does_not_reuse_question_numbers() -> None:
    """A reply to a question from before the restart may still arrive."""
    rows = ((LeaseAsks.TIME_TO_LIVE, 7),)
    lives = [Leases(Lessor, election_ms=1000, incarnation=number) for number in (1, 2)]
    numbers = [leases.remember(0, rows, ["waiter"]) for leases in lives for _ in range(3)]
    assert len(set(numbers)) == len(numbers)
