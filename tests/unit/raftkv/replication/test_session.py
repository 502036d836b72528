"""Where a standby goes on, and what it makes of what comes again."""

from __future__ import annotations

import time
from functools import partial

import pytest

from etcdwire.changes.rows import Row, decode_rows, revision_of
from etcdwire.hot import encode_key_value, encode_tombstone
from etcdwire.messages import ResponseHeader
from etcdwire.own_services.standby import StandbyStatusResponse
from etcdwire.protobuf import decode
from raftkv.replica.state.standby import Phase, StandbyCommand, StandbyState
from raftkv.replication.copy_policy import find_loss, is_no_successor, leads_back, leads_in_circle
from raftkv.replication.full_copy import LARGE_BYTES, LargeRevisions, NewCopyNeeded
from raftkv.replication.session import ReplicaPosition, ReplicationSession

SOURCE = 7


def put(revision: int, value: bytes = b"v") -> Row:
    return revision << 21, encode_key_value(b"k", 2, revision, revision - 1, value, 0)


def session(revision: int, *last_rows: Row) -> ReplicationSession:
    state = StandbyState(Phase.FOLLOWING, number=3, source_id=SOURCE)
    return ReplicationSession(
        ReplicaPosition(state, revision, last_rows), ResponseHeader(SOURCE, revision=revision)
    )


def revisions(commands: list[bytes]) -> list[int]:
    found = [decode(StandbyCommand, command[1:]) for command in commands]
    return [revision_of(row) for command in found for row in decode_rows(command.rows)]


def test_it_begins_with_what_it_has_also_where_a_compaction_took_its_last_rows() -> None:
    for made in (session(5, put(5)), session(5)):
        assert made.revision == 5, "from 6 on, etcd may lack the deletions of 6"
        assert revisions(list(made.take(SOURCE, [put(5), put(6), put(7)]))) == [6, 7]


def test_older_changes_are_passed_over_in_any_pieces() -> None:
    made = session(5, put(5))
    assert not list(made.take(SOURCE, [put(3), put(4)]))
    assert not list(made.take(SOURCE, [put(5)]))
    assert revisions(list(made.take(SOURCE, [put(6)]))) == [6]


def test_another_last_revision_is_another_history() -> None:
    with pytest.raises(NewCopyNeeded, match="has another revision 5"):
        list(session(5, put(5)).take(SOURCE, [put(5, b"other"), put(6)]))


def test_a_last_revision_whose_deletions_were_compacted_is_the_same() -> None:
    number, row = put(5)
    made = session(5, (number | 1, encode_tombstone(b"gone", 5)), (number | 2, row))
    assert revisions(list(made.take(SOURCE, [put(5), put(6)]))) == [6]


def test_what_is_compacted_here_is_compacted_at_the_primary() -> None:
    """Nothing else tells histories apart where a compaction may have taken the last revision."""
    state = StandbyState(Phase.FOLLOWING, number=3, source_id=SOURCE)
    position, header = ReplicaPosition(state, 5), ResponseHeader(SOURCE, revision=9)
    assert ReplicationSession(position, header, lambda revision: revision < 5).revision == 5
    with pytest.raises(NewCopyNeeded, match="still has revision 4"):
        ReplicationSession(position, header, lambda revision: revision < 4)


def test_a_primary_that_lacks_revisions_was_restored() -> None:
    """With ``etcdutl snapshot restore --bump-revision``, for instance."""
    with pytest.raises(NewCopyNeeded, match="lacks revision 6"):
        list(session(5, put(5)).take(SOURCE, [put(1006)]))


def test_a_gap_is_found_among_answers_that_are_taken_together() -> None:
    with pytest.raises(NewCopyNeeded, match="lacks revision 7"):
        list(session(5, put(5)).take(SOURCE, [put(6), put(8)]))


def test_a_revision_of_many_rows_is_compared_in_linear_time() -> None:
    rows = [
        (5 << 21 | place << 1 | 1, encode_tombstone(b"%d" % place, 5)) for place in range(60_000)
    ]
    made = session(5, *rows)
    began = time.process_time()
    assert revisions(list(made.take(SOURCE, [*rows, put(6)]))) == [6]
    assert time.process_time() - began < 2, "60,000 times 60,000 comparisons take a minute"


def at(revision: int, cluster_id: int = SOURCE) -> ResponseHeader:
    return ResponseHeader(cluster_id, revision=revision)


def test_a_primary_that_lost_most_revisions_is_copied_only_on_request() -> None:
    following = ReplicaPosition(StandbyState(Phase.FOLLOWING, other="http://p"), 100)
    assert "half" in find_loss(following, at(50), "http://p")
    assert not find_loss(following, at(51), "http://p")
    assert "half" in find_loss(following, at(50), "http://added,http://p")
    assert not find_loss(following, at(2), "http://another")
    given_up = ReplicaPosition(StandbyState(Phase.RETIRED), 100)
    assert not find_loss(given_up, at(2), "http://p")
    assert "empty" in find_loss(given_up, at(1), "http://another")


def test_a_member_that_missed_new_addresses_knows_the_primary_all_the_same() -> None:
    following = ReplicaPosition(
        StandbyState(Phase.FOLLOWING, other="http://old", source_id=SOURCE), 5
    )
    assert "half" in find_loss(following, at(2), "http://new")
    assert not find_loss(following, at(2, SOURCE + 1), "http://new")
    made = ReplicationSession(following, at(5), lambda _: True, "http://new")
    (command,) = made.take(SOURCE, [put(6)])
    assert decode(StandbyCommand, command[1:]).other == "http://new"


def test_a_successor_is_known_by_its_urls_or_its_id() -> None:
    retired = ReplicaPosition(StandbyState(Phase.RETIRED, other="http://p", source_id=SOURCE), 100)
    assert "half" in find_loss(retired, at(50, SOURCE + 1), "http://p")
    assert "half" in find_loss(retired, at(50), "http://balancer")
    assert not find_loss(retired, at(51), "http://p")
    assert not find_loss(retired, at(2, SOURCE + 1), "http://another")


def test_only_the_primary_further_on_is_surely_no_step_back() -> None:
    following = ReplicaPosition(StandbyState(Phase.FOLLOWING, source_id=SOURCE), 100)
    assert not following.is_forked_from(at(100))
    assert following.is_forked_from(at(99))
    assert following.is_forked_from(at(200, SOURCE + 1))
    assert not ReplicaPosition(StandbyState(Phase.COPYING), 100).is_forked_from(at(99))


def test_a_retired_cluster_copies_its_successor_or_a_later_one() -> None:
    retired = ReplicaPosition(StandbyState(Phase.RETIRED, other="http://p", source_id=SOURCE), 100)
    assert not is_no_successor(retired, "http://p", 0)
    assert not is_no_successor(retired, "http://later", 100)
    assert is_no_successor(retired, "http://former", 99)
    given_up = ReplicaPosition(StandbyState(Phase.RETIRED), 100)
    assert not is_no_successor(given_up, "http://former", 0)


def test_a_chain_of_standbys_is_no_circle() -> None:
    following = ReplicaPosition(StandbyState(Phase.FOLLOWING, 5, "http://p", SOURCE), 100)

    def is_circle(phase: str, other: str, endpoints: str, cluster_id: int = SOURCE + 1) -> bool:
        status = StandbyStatusResponse(at(100, cluster_id), phase, other)
        return leads_in_circle(following, status, endpoints)

    assert is_circle("following", "http://p", "http://p")
    assert not is_circle("primary", "http://p", "http://p"), "it took over"
    assert not is_circle("following", "http://p", "http://sibling"), "--follow was changed"
    assert not is_circle("following", "http://first", "http://p"), "it has another primary"
    assert not is_circle("following", "http://p", "http://p", SOURCE), "tunnels with one port"


def test_only_a_standby_itself_and_its_own_standbys_lead_back() -> None:
    own_id = SOURCE + 1

    def is_back(
        cluster_id: int,
        url: str,
        other: str,
        phase: str = "following",
        here: int = Phase.FOLLOWING,
    ) -> bool:
        position = ReplicaPosition(StandbyState(here, 5, "http://p", SOURCE), 100)
        status = StandbyStatusResponse(at(100, cluster_id), phase, other)
        return leads_back(position, status, own_id, ["http://s"], lambda: [url])

    assert is_back(own_id, "http://s", "http://p")
    assert is_back(own_id + 1, "http://t", "http://x,http://s")
    assert not is_back(own_id, "http://t", "http://p"), "a sibling with the default peer URL"
    assert not is_back(own_id + 1, "http://s", "http://p"), "a sibling with the default client URL"
    assert not is_back(own_id, "http://s", "http://s", "primary"), "it took over"
    assert not is_back(SOURCE, "http://s", "http://s"), "the one that was copied"
    assert not is_back(own_id + 1, "http://t", "http://s", here=Phase.COPYING), "no data is here"


def spread(revision: int, count: int, size_bytes: int) -> list[Row]:
    """One revision of so many rows, which have a little more than a size together."""
    key = bytes(size_bytes // count)
    return [(revision << 21 | n << 1 | 1, encode_tombstone(key, revision)) for n in range(count)]


def attempt(large: LargeRevisions, term: int, rows: list[Row], revision: int = 5) -> None:
    list(session(revision).take(SOURCE, rows, partial(large.note, term)))


def test_a_large_revision_that_costs_each_leader_its_term_comes_with_a_copy() -> None:
    large, rows = LargeRevisions(), [put(6), *spread(7, 100, LARGE_BYTES), put(8)]
    for term in (2, 2, 2, 5, 5):
        attempt(large, term, rows)
    for term in (7, 7, 9):  # the copy may fail, too
        with pytest.raises(NewCopyNeeded, match="revision 7 has 4 MiB"):
            attempt(large, term, rows)


def test_each_large_revision_has_its_own_attempts() -> None:
    large = LargeRevisions()
    for term in range(10):
        attempt(large, term, spread(6 + term // 2, 100, LARGE_BYTES), 5 + term // 2)


@pytest.mark.parametrize(
    ("revision", "count", "size_bytes"),
    [(6, 100, LARGE_BYTES // 2), (6, 3, 2 * LARGE_BYTES), (5, 100, LARGE_BYTES)],
    ids=["small", "large rows", "here already"],
)
def test_no_copy_is_made_where_it_would_not_help(
    revision: int, count: int, size_bytes: int
) -> None:
    large, rows = LargeRevisions(), spread(revision, count, size_bytes)
    for term in range(10):
        attempt(large, term, rows)
