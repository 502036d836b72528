"""A leader refuses a promotion that would cost the quorum."""

from __future__ import annotations

import pytest

from tests.kit.scripted_cluster import ScriptedCluster

TWO_ELECTION_TIMEOUTS = "tick 1\nstabilize\n" * 21
NOT_READY = "learner is not in sync with the leader"


def lose(voters_count: int, lost: list[int], *, is_guarded: bool = True) -> ScriptedCluster:
    """A quiet cluster, whose learner has all of the log."""
    cluster = ScriptedCluster()
    cluster.run(f"cluster {voters_count} learners 1 guards_quorum={is_guarded:d}")
    cluster.run("campaign 1\nstabilize\n" + TWO_ELECTION_TIMEOUTS)
    cluster.run("".join(f"isolate {number}\n" for number in lost) + TWO_ELECTION_TIMEOUTS)
    return cluster


@pytest.mark.parametrize(("voters_count", "lost"), [(1, [2]), (3, [3, 4])])
def test_a_lost_learner_gets_no_vote_that_would_be_needed(
    voters_count: int, lost: list[int]
) -> None:
    cluster = lose(voters_count, lost)
    learner = voters_count + 1
    assert NOT_READY in cluster.run(f"change 1 PROMOTE {learner}\nstabilize")
    assert "answers a@" in cluster.run("propose 1 a\nstabilize")
    cluster.run(f"rejoin {learner}\n" + TWO_ELECTION_TIMEOUTS)
    assert "finishes PROMOTE" in cluster.run(f"change 1 PROMOTE {learner}\nstabilize")
    assert "answers b@" in cluster.run("propose 1 b\nstabilize")


def test_a_lost_learner_is_promoted_if_the_others_are_a_quorum() -> None:
    assert "finishes PROMOTE" in lose(3, [4]).run("change 1 PROMOTE 4\nstabilize")


def test_without_the_strict_check_any_learner_with_the_log_is_promoted() -> None:
    cluster = lose(1, [2], is_guarded=False)
    assert "finishes PROMOTE" in cluster.run("change 1 PROMOTE 2\nstabilize")
