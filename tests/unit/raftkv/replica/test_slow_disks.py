"""Disks that stall: who leads, who waits, and which changes of voters are safe (ADR 10)."""

import pytest

from raftkv.replica.inputs import ProposeMembership
from raftkv.values import MembershipChange, MembershipChangeKind
from tests.kit.scripted_cluster import ScriptedCluster

UNSOUND_TICKS = 100


def start(*commands, size="3"):
    cluster = ScriptedCluster()
    cluster.run("\n".join([f"cluster {size} guards_quorum=1", "campaign 1", "stabilize"]))
    cluster.run("\n".join([*commands, "stabilize"]))
    return cluster


def wait(cluster, ticks):
    running = [number for number, one in cluster.members.items() if one.replica]
    return cluster.run(("".join(f"tick {one}\n" for one in running) + "stabilize\n") * ticks)


def views(cluster, number):
    return cluster.members[number].replica.views


def change(cluster, text):
    """Ask for it behind a fresh entry, as the daemon does."""
    own = views(cluster, 1).membership.members[1]
    cluster._step(1, ProposeMembership(MembershipChange(MembershipChangeKind.PUBLISH, own), "own"))
    return cluster.run(f"stabilize\nchange 1 {text}\nstabilize")


def test_a_write_outlasts_a_stall_of_all_disks():
    cluster = start("hold 1", "hold 2", "hold 3", "propose 2 a")
    assert "rejects" not in wait(cluster, 60)
    story = cluster.run("release 2\nrelease 3\nstabilize") + wait(cluster, 2)
    story += cluster.run("release 1") + wait(cluster, 30)
    assert "2 answers a@5" in story
    assert views(cluster, 1).term == 2


def test_a_write_that_no_leader_has_taken_fails_sooner():
    cluster = start()
    cluster.run("propose 2 a\ndrop 2>1")
    assert "2 rejects a" in wait(cluster, 51)


@pytest.mark.parametrize("hung", [(1, 2, 3), (2, 3), (1, 2)])
def test_a_leader_stays_and_reads_while_no_other_quorum_syncs(hung):
    cluster = start(*(f"hold {one}" for one in hung), "propose 1 a")
    wait(cluster, 3 * UNSOUND_TICKS)
    assert "3 finishes read r" in cluster.run("read 3 r\nstabilize")
    assert views(cluster, 1).term == 2


def test_a_leader_gives_way_if_its_disk_alone_does_not_recover():
    cluster = start("hold 1", "hold 2", "hold 3", "propose 1 a")
    wait(cluster, 300)
    cluster.run("release 2\nrelease 3\nstabilize")
    wait(cluster, UNSOUND_TICKS)
    assert views(cluster, 1).leader_id in (2, 3)


def test_a_hung_leader_gives_way_to_voters_that_it_does_not_hear_once_it_is_unsound():
    cluster = start("isolate 3", "hold 1", "propose 1 a")
    wait(cluster, UNSOUND_TICKS - 1)
    assert views(cluster, 1).leader_id == 1
    wait(cluster, 2)
    assert views(cluster, 1).leader_id != 1


@pytest.mark.parametrize("is_hung", [True, False])
def test_a_leader_stays_for_a_snapshot_only_if_its_disk_works(is_hung):
    cluster = start("isolate 3", size="3 retain_entries=0 hold_entries=0")
    cluster.run("propose 1 a\nstabilize\n" * 3)
    wait(cluster, 30)
    cluster.run("flush 1\nrejoin 3")
    assert "1 wants to send its state to 3" in wait(cluster, 5)
    cluster.run("hold 1" if is_hung else "isolate 2")
    cluster.run("propose 1 b")
    wait(cluster, 3 * UNSOUND_TICKS)
    assert (views(cluster, 1).term > 2) == is_hung


def test_a_sync_is_overdue_only_while_an_entry_waits_for_it():
    cluster = start("hold 3")
    wait(cluster, 2 * UNSOUND_TICKS)
    cluster.run("propose 1 a\nstabilize")
    wait(cluster, UNSOUND_TICKS - 1)
    assert not views(cluster, 3).has_overdue_sync
    wait(cluster, 1)
    assert [views(cluster, one).has_overdue_sync for one in (1, 2, 3)] == [False, False, True]
    cluster.run("release 3")
    assert not views(cluster, 3).has_overdue_sync


def test_a_follower_whose_disk_hangs_keeps_nothing_for_each_read():
    cluster = start("hold 3", "propose 1 a")
    story = cluster.run("read 1 r\nread 3 r\nstabilize\n" * 200)
    assert story.count("3 finishes read r") == 200
    (write,) = cluster.members[3].replica._core.state.outputs.pending
    assert len(write.messages) == 1


@pytest.mark.parametrize(
    ("size", "hung", "text", "is_safe"),
    [
        ("3", 3, "REMOVE 2", False),
        ("3", 3, "REMOVE 1", False),
        ("3", 1, "REMOVE 2", False),
        ("3", 3, "REMOVE 3", True),
        ("5", 3, "REMOVE 2", True),
        ("3", 3, "ADD_VOTER 4", False),
        ("3", 3, "ADD_LEARNER 4", True),
        ("1 learners 1", 2, "PROMOTE 2", False),
        ("3 learners 1", 3, "PROMOTE 4", True),
    ],
)
def test_a_change_of_voters_relies_on_no_hung_disk(size, hung, text, is_safe):
    cluster = start(f"hold {hung}", size=size)
    story = change(cluster, text)
    assert (f"1 finishes {text}" in story) == is_safe
    assert ("the voters that sync would be no quorum" in story) != is_safe
    if not is_safe:
        assert f"1 finishes {text}" in cluster.run(f"release {hung}") + change(cluster, text)


def wait_unheard(cluster, ticks, *links):
    drops = "".join(f"drop {link}\n" for link in links)
    step = f"{drops}deliver\n{drops}sync 1\nsync 2\nsync 3\n"
    return cluster.run(("tick 1\ntick 2\ntick 3\n" + step * 3) * ticks)


@pytest.mark.parametrize("phase", range(10))
def test_a_read_outlasts_the_replacement_of_a_deaf_leader(phase):
    cluster = start()
    wait(cluster, 60 + phase)
    cluster.run("read 2 r")
    assert "2 finishes read r" in wait_unheard(cluster, 50, "2>1", "3>1")


@pytest.mark.parametrize(
    ("links", "ticks"), [(["2>1", "2>3"], 25), (["1>2", "3>2"], 32)], ids=["mute", "deaf"]
)
def test_a_read_at_a_member_that_is_cut_off_fails_soon(links, ticks):
    cluster = start()
    wait(cluster, 60)
    cluster.run("read 2 r")
    assert "2 rejects read r" in wait_unheard(cluster, ticks, *links)
