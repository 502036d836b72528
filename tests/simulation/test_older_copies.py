"""An older copy of a member is started: by force, or among members that do not notice it."""

from __future__ import annotations

import copy
import random

import pytest

from raftkv.replica.step import Replica
from tests.kit.scripted_cluster import ScriptedCluster
from tests.kit.sweeps import SWEEP, list_seeds

SURVIVOR = 1
ROUNDS_MAX = 300


class Story:
    """A cluster whose members tick, talk and send each other their state."""

    def __init__(self, seed: int, sizes: tuple[int, ...]) -> None:
        self.chance = random.Random(seed)
        self.cluster = ScriptedCluster()
        kept = self.chance.choice((0, 1000))
        self.cluster.run(
            f"cluster {self.chance.choice(sizes)} retain_entries={kept} hold_entries=1"
        )

    def running(self) -> dict[int, Replica]:
        return {i: m.replica for i, m in self.cluster.members.items() if m.replica is not None}

    def run_round(self) -> None:
        cluster = self.cluster
        for number in self.running():
            cluster.run(f"tick {number}\nstabilize\nflush {number}")
            for to in [to for to in cluster.members[number].wanted if to > 0]:
                cluster.run(f"snapshot {number}>{to} {'' if to in self.running() else 'lost'}")

    def find_leader(self, among: set[int]) -> int:
        for _ in range(ROUNDS_MAX):
            self.run_round()
            for number, replica in self.running().items():
                if number in among and replica.views.leader_id == number:
                    self.run_round()
                    return number
        raise AssertionError("no leader")

    def grow(self, members: set[int], count: int) -> None:
        for _ in range(count):
            leader, new = self.find_leader(members), max(self.cluster.members) + 1
            self.cluster.run(f"change {leader} ADD_VOTER {new}\njoin {new}")
            members.add(new)
            for _ in range(5):
                self.run_round()

    def write(self, members: set[int], text: str) -> None:
        self.cluster.run(f"propose {self.find_leader(members)} {text}")
        self.run_round()


@pytest.mark.parametrize("seed", list_seeds(10 * SWEEP))
def test_members_that_the_survivor_missed_change_nothing(seed: int) -> None:
    story = Story(seed, (1, 3))
    cluster, chance = story.cluster, story.chance
    former = set(cluster.members)
    story.write(former, "shared")
    cluster.run(f"crash {SURVIVOR}")
    backup, known = copy.deepcopy(cluster.members[SURVIVOR]), set(former)
    cluster.run(f"restart {SURVIVOR}")
    story.grow(former, chance.randint(1, 4))
    for _ in range(chance.randint(0, 12)):
        story.write(former, "lost")
        cluster.run(f"transfer {story.find_leader(former)} {chance.choice(sorted(former))}")
    for number in former:
        cluster.run(f"crash {number}")

    cluster.queue.clear()
    cluster.members[SURVIVOR] = backup
    cluster.run(f"force {SURVIVOR}")
    present = {SURVIVOR}
    story.grow(present, chance.choice((0, 2)))
    story.write(present, "new")
    away = {*present, *former - known}  # removed members are refused when they connect
    for _ in range(12):
        number = chance.choice(sorted(away))
        cluster.run(f"{'crash' if number in story.running() else 'restart'} {number}")
        for _ in range(chance.randint(1, 30)):
            story.run_round()
            for member, replica in story.running().items():
                assert member not in present or replica.views.leader_id in {0, *present}
    for number in present - set(story.running()):
        cluster.run(f"restart {number}")
    story.write(present, "last")
    for number in present:
        assert cluster.members[number].machine.commands == ["shared", "new", "last"]


@pytest.mark.parametrize("seed", list_seeds(10 * SWEEP))
def test_a_member_that_repeats_its_numbers_loses_no_write(seed: int) -> None:
    story = Story(seed, (3,))
    cluster, chance, members = story.cluster, story.chance, {1, 2, 3}
    story.write(members, "shared")
    cluster.run("crash 1")
    older = copy.deepcopy(cluster.members[1])
    cluster.run("restart 1")
    for number in range(chance.randint(1, 20)):
        story.find_leader(members)
        cluster.run(f"propose 1 former{number}")
    story.run_round()
    cluster.run("crash 1\ncrash 2\ncrash 3\nrestart 2\nrestart 3")  # no leader remembers
    leader = story.find_leader({2, 3})
    cluster.members[1] = older
    cluster.run(f"restart 1\ntick {leader}\ndeliver {leader}>1")
    for number in range(chance.randint(0, 4)):  # before it has caught up
        cluster.run(f"propose 1 early{number}")
    for _ in range(5):
        story.run_round()
    assert "1 answers last" in cluster.run("propose 1 last\nstabilize")
    story.run_round()
    assert cluster.members[1].machine.commands == cluster.members[2].machine.commands


@pytest.mark.parametrize("seed", list_seeds(10 * SWEEP))
def test_who_alone_has_what_a_majority_forgot_stops(seed: int) -> None:
    story = Story(seed, (3,))
    cluster, chance = story.cluster, story.chance
    story.write({1, 2, 3}, "shared")
    cluster.run("crash 3")
    older = copy.deepcopy(cluster.members[3])
    cluster.run("restart 3\ncrash 2")
    new_count = chance.randint(1, 5)
    for _ in range(new_count + chance.randint(5, 12)):  # checksums tell a shorter history
        story.write({1, 3}, "forgotten")
    cluster.run("crash 1\ncrash 3")
    cluster.queue.clear()
    cluster.members[3] = older
    cluster.run("restart 2\nrestart 3")
    for _ in range(new_count):
        story.write({2, 3}, "new")
    leader = story.find_leader({2, 3})
    told = cluster.run(f"restart 1\ntick {leader}\nstabilize")
    if cluster.members[leader].wanted:
        assert "finishes" not in cluster.run("read 1 early\nstabilize")
        told = cluster.run(f"snapshot {leader}>1\nstabilize")
    assert "1 stops" in told


def test_a_leader_that_was_set_back_with_its_memory_stops_no_follower() -> None:
    story = Story(0, (2,))
    cluster = story.cluster
    story.write({1, 2}, "shared")
    leader = story.find_leader({1, 2})
    older = copy.deepcopy(cluster.members[leader])
    for _ in range(5):
        story.write({1, 2}, "kept")
    cluster.members[leader] = older
    assert "stops" not in cluster.run(f"propose {leader} other\nstabilize")


@pytest.mark.parametrize("seed", list_seeds(10 * SWEEP))
def test_a_founder_from_before_its_cluster_grew_stops(seed: int) -> None:
    story = Story(seed, (1,))
    cluster, chance, members = story.cluster, story.chance, {1}
    story.write(members, "shared")
    older = copy.deepcopy(cluster.members[1])
    story.grow(members, chance.randint(2, 3))
    cluster.run("crash 1")
    for _ in range(chance.randint(1, 12)):
        story.write(members - {1}, "missed")
    leader = story.find_leader(members - {1})
    cluster.members[1] = older
    cluster.run("crash 1\nrestart 1\ntick 1\nstabilize")
    assert "1 stops" in cluster.run(f"tick {leader}\nstabilize")
    assert story.running()[leader].views.leader_id == leader


@pytest.mark.parametrize("seed", list_seeds(10 * SWEEP))
def test_a_voter_that_lacks_what_its_leader_remembers_stops(seed: int) -> None:
    story = Story(seed, (3, 5))
    cluster, chance = story.cluster, story.chance
    members = set(cluster.members)
    story.write(members, "shared")
    leader = story.find_leader(members)
    follower = chance.choice(sorted(members - {leader}))
    older = copy.deepcopy(cluster.members[follower])  # with its memory, so no start checks it
    for _ in range(chance.randint(1, 12)):
        story.write(members, "forgotten")
    cluster.members[follower] = older
    assert f"{follower} stops" in cluster.run(f"tick {leader}\nstabilize")


@pytest.mark.parametrize("seed", list_seeds(10 * SWEEP))
def test_a_learner_that_begins_again_catches_up(seed: int) -> None:
    story = Story(seed, (1, 3))
    cluster = story.cluster
    members = set(cluster.members)
    cluster.run(f"change {story.find_leader(members)} ADD_LEARNER 9\njoin 9")
    for _ in range(story.chance.randint(1, 12)):
        story.write(members, "before")
    cluster.run("join 9")
    story.write(members, "after")
    for _ in range(3):
        story.run_round()
    assert cluster.members[9].machine.commands == cluster.members[1].machine.commands


@pytest.mark.parametrize("seed", list_seeds(10 * SWEEP))
def test_a_member_whose_starts_are_counted_too_low_writes_again(seed: int) -> None:
    story = Story(seed, (3,))
    cluster, chance, members = story.cluster, story.chance, {1, 2, 3}
    story.write(members, "shared")
    cluster.run("crash 1")
    older = copy.deepcopy(cluster.members[1])
    cluster.run("restart 1\ncrash 1\nrestart 1")
    story.find_leader(members)
    cluster.run("propose 1 former")
    for _ in range(chance.randint(1, 5)):
        story.write(members, "more")
    cluster.run("crash 1\ncrash 2\ncrash 3\nrestart 2\nrestart 3")  # no leader remembers
    story.find_leader({2, 3})
    cluster.members[1] = older
    for life in range(2):
        older.incarnation = 1  # and its clock is behind
        cluster.run("crash 1\nrestart 1")
        for _ in range(5):
            story.find_leader(members)
        assert f"1 answers life{life}" in cluster.run(f"propose 1 life{life}\nstabilize")
        story.run_round()
