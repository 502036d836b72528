"""A member that has not caught up writes no snapshot; one without a quorum writes what it has."""

from itertools import product
from unittest.mock import Mock

import pytest

from raftkv.api.access import Caller
from raftkv.api.v3.snapshot import BEHIND, ROUNDS_MAX, SnapshotStream
from raftkv.replica.effects import Rejected, Rejection
from raftkv.values import NO_MEMBER
from tests.kit.one_member import Stream

OWN, OTHER = 1, 2
OVERDUE = Rejected((), Rejection.NO_LEADER)


def begin(leader_id):
    """(member, its reads that are under way, the caller's stream)."""
    reads, stream = [], Stream()
    host = Mock(member_id=OWN, leader_id=leader_id, read=reads.append)
    host.machine.state.auth.enabled = False
    host.consensus = host.backend = host
    SnapshotStream(host, stream, Caller()).receive(b"")
    return host, reads, stream


@pytest.mark.parametrize(("first", "second"), list(product([NO_MEMBER, OWN, OTHER], repeat=2)))
def test_snapshot_keeps_waiting_while_there_was_a_leader(first, second):
    host, reads, _ = begin(first)
    assert not host.export_snapshot.called
    host.leader_id = second
    reads.pop().rejected(OVERDUE)
    if (first, second) != (NO_MEMBER, NO_MEMBER):
        assert not host.export_snapshot.called
        reads.pop().ready()
    host.export_snapshot.assert_called_once()
    assert not reads


@pytest.mark.parametrize("leader_id", [OWN, OTHER])
def test_lagging_member_refuses_the_snapshot(leader_id):
    host, reads, stream = begin(leader_id)
    for _ in range(ROUNDS_MAX):
        reads.pop().rejected(OVERDUE)
    assert stream.error.message == BEHIND
    assert not reads
    assert not host.export_snapshot.called


@pytest.mark.parametrize("has_caught_up", [False, True])
def test_cancelled_snapshot_is_not_exported(has_caught_up):
    host, reads, stream = begin(OTHER)
    stream.is_open = False
    if has_caught_up:
        reads.pop().ready()
    else:
        reads.pop().rejected(OVERDUE)
    assert not reads
    assert not host.export_snapshot.called
