"""Who may tell a removed member so, which ends it."""

from __future__ import annotations

from itertools import product

import pytest

from raftkv.server.peers.peers import describe_removal
from raftkv.values import Member, MemberId, Membership

VOTER, LEARNER, GONE, OTHER = map(MemberId, range(1, 5))


def make_membership(*voters: MemberId) -> Membership:
    members = {i: Member(i, is_learner=i == LEARNER) for i in (*voters, LEARNER)}
    return Membership(members, frozenset({GONE}))


@pytest.mark.parametrize(("own_id", "is_durable"), list(product((VOTER, LEARNER), (False, True))))
def test_with_one_voter_only_that_one_says_it_once_its_disk_knows(
    own_id: MemberId, *, is_durable: bool
) -> None:
    alone, several = make_membership(VOTER), make_membership(VOTER, OTHER)
    said = describe_removal(alone, own_id, GONE, is_durable=is_durable)
    assert said
    assert (said == "removed") == (own_id == VOTER and is_durable)
    assert describe_removal(several, own_id, GONE, is_durable=is_durable) == "removed"
    assert not describe_removal(alone, own_id, OTHER, is_durable=is_durable)
