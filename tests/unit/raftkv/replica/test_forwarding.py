"""Which batches a new leader gets, and which it never does."""

import pytest

from raftkv.raft.messages import ForwardRefused
from raftkv.replica.codecs.commands import CommandKind, encode_as_user
from raftkv.replica.forwarding import may_wait
from raftkv.replica.inputs import PeerMessage
from raftkv.values import EntryKind
from tests.kit.scripted_cluster import ScriptedCluster

STANDBY = chr(CommandKind.STANDBY)
FAIL_OVER = "crash 1\ngone 2 1\ngone 3 1\ncampaign 2\nstabilize"


@pytest.fixture
def cluster():
    cluster = ScriptedCluster()
    cluster.run("cluster 3\ncampaign 1\nstabilize")
    return cluster


def applied(cluster):
    return cluster.members[3].machine.commands


def test_a_batch_that_the_new_leader_has_already_is_applied_once(cluster):
    cluster.run("propose 3 a\ndeliver 3>1\ndeliver 1>2\nsync 2\ndrop 1>3\ndrop 2>1\npropose 3 b")
    told = cluster.run(f"drop 3>1\n{FAIL_OVER}")
    assert applied(cluster) == ["a", "b"]
    assert told.count("3 answers") == 2


@pytest.mark.parametrize("request_", [f"propose 3 x {STANDBY}", "change 3 ADD_LEARNER 4"])
def test_what_belongs_to_one_leader_fails_with_it(cluster, request_):
    told = cluster.run(f"{request_}\npropose 3 a\ndrop 3>1\n{FAIL_OVER}\nmembers 3")
    assert applied(cluster) == ["a"]
    assert ": leader changed" in told
    assert "learners=[]" in told


def test_a_command_of_a_standby_never_waits_and_takes_no_other_with_it(cluster):
    told = cluster.run(f"transfer 1 2\npropose 1 a {STANDBY} b\nstabilize")
    assert f"1 rejects {STANDBY}: no leader" in told
    assert applied(cluster) == ["a", "b"]
    assert not may_wait(EntryKind.COMMANDS, encode_as_user("root", 1, STANDBY.encode()))


def test_one_batch_probes_a_leader_that_has_refused(cluster):
    cluster.run("isolate 2\ntransfer 1 2\npropose 3 a\npropose 3 b\nstabilize")
    cluster.run("tick 3\nstabilize\n" + "tick 1\nstabilize\n" * 11)
    cluster.run("tick 3\npropose 3 c\nstabilize")
    assert applied(cluster) == ["a"]
    cluster.run("tick 3\nstabilize")
    assert applied(cluster) == ["a", "b", "c"]


def test_a_batch_that_has_failed_is_not_sent_again(cluster):
    told = cluster.run("propose 3 a\nisolate 3\ntick 3 51\nstabilize")
    assert "3 rejects a: leader changed" in told
    cluster.run(f"rejoin 3\n{FAIL_OVER}\npropose 3 b\nstabilize")
    assert applied(cluster) == ["b"]


def test_a_batch_that_never_left_certainly_failed(cluster):
    told = cluster.run("isolate 3\ncampaign 3\npropose 3 a\ntick 3 51")
    assert "3 rejects a: no leader" in told


@pytest.mark.parametrize(
    ("reconnection", "told"), [("", "too many requests"), ("level 3 1 4", "leader changed")]
)
def test_only_the_refusal_of_an_only_copy_is_certain(cluster, reconnection, told):
    cluster.run(f"propose 3 a\n{reconnection}")
    effects = cluster.members[3].replica.step(
        PeerMessage(1, ForwardRefused(1, 1, "OVERLOADED", ""))
    )
    assert [one.reason.value for one in effects.rejected] == [told]
