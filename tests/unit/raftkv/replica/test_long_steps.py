"""Members that are slow: they apply a large change, catch up, or wait for their disk."""

import pytest

from etcdwire.messages import DeleteRangeRequest, PutRequest
from etcdwire.protobuf import encode
from raftkv.replica.codecs.commands import CommandKind
from raftkv.store import limits
from tests.kit.one_member import OneMember
from tests.kit.scripted_cluster import ScriptedCluster


@pytest.fixture
def cluster():
    cluster = ScriptedCluster()
    cluster.run("cluster 3\ncampaign 1\nstabilize")
    return cluster


@pytest.mark.parametrize(
    ("waiting", "signal"),
    [("tick 2", "signal 1\ndeliver 1>2"), ("tick 1", "signal 2\ndeliver 2>1")],
)
def test_signals_prevent_a_change_of_role(cluster, waiting, signal):
    assert " of term " not in cluster.run(f"{waiting}\n{signal}\n" * 50)
    assert " of term " in cluster.run(f"{waiting}\n" * 50)


def test_a_signal_lets_the_slower_follower_apply(cluster):
    cluster.run("propose 1 a\ndeliver 1>2\ndeliver 1>3\nsync 1\nsync 2\ndeliver 2>1\ndeliver 1>3")
    leader, slower = (cluster.members[number].replica.views for number in (1, 3))
    assert slower.applied_index < leader.applied_index
    cluster.run("signal 1\ndeliver 1>3")
    assert slower.applied_index == leader.applied_index


def test_a_deletion_reports_progress_and_takes_one_revision(monkeypatch):
    monkeypatch.setattr(limits, "PROGRESS_KEYS", 2)
    member, left = OneMember(), []
    for key in b"abcde":
        member.apply(bytes([CommandKind.PUT]) + encode(PutRequest(bytes([key]))))
    kv = member.replicated.kv
    member.local.store_host.on_progress = lambda: left.append(kv.index.live_count)
    member.apply(bytes([CommandKind.DELETE_RANGE]) + encode(DeleteRangeRequest(b"a", b"z")))
    assert left[:3] == [3, 1, 0]
    assert kv.revision == 7


def test_a_follower_catches_up_by_one_large_message_per_step(cluster):
    cluster.run("isolate 3")
    cluster.run(f"propose 1 {'x' * 600_000}\nstabilize\n" * 5)
    cluster.run("rejoin 3\ntick 1")
    while cluster.queue:
        assert sum(bool(getattr(message, "entries", ())) for *_, message in cluster.queue) <= 1
        cluster.run("deliver 1>2\ndeliver 2>1\ndeliver 1>3\nsync 3\ndeliver 3>1")
    leader, behind = (cluster.members[number].replica.views for number in (1, 3))
    assert behind.applied_index == leader.applied_index


@pytest.mark.parametrize("fault", ["stall", "drop"])
def test_a_follower_that_answers_no_probe_gets_the_next_entries(cluster, fault):
    """Its disk stalls during a change of leader, or it discards entries for a while."""
    cluster.run("hold 1\ntransfer 1 2\nstabilize")
    stalled, leader = (cluster.members[number].replica.views for number in (1, 2))
    for _ in range(15):
        cluster.run("propose 2 a\nstabilize\ntick 2\ndeliver 2>1\ndeliver 1>2")
        cluster.run("drop 2>1" if fault == "drop" else "stabilize")
    cluster.run("tick 2\nstabilize\n" * 3)
    assert stalled.applied_index == leader.applied_index > 15
    assert leader.progress()[1].match == 0, "nothing counts before it is synced"
    cluster.run("release 1\nstabilize")
    assert leader.progress()[1].match == leader.last_index
