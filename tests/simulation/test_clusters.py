"""Whole clusters under faults. ``./run simulate`` tries other seeds and shows more.

A failing seed prints its story; ``./run simulate --seeds 1 --seed S`` replays it exactly.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.sweeps import SWEEP, list_seeds
from tests.scripts.test_raft_scripts import replay
from tests.simulation.clusters.cluster import FAULTS_MIN, OPERATIONS_MIN, SeedReport
from tests.simulation.clusters.mutants import MUTANTS, planted
from tests.simulation.clusters.run_seed import Failure, run_seed

SEEDS = 10 * SWEEP
CHUNK = 5
_ROOT = Path(__file__).parents[2]
_REGRESSIONS = [
    int(line.split()[0])
    for line in (Path(__file__).parent / "regressions.txt").read_text().splitlines()
    if line and not line.startswith("#")
]
FOUND_BY = {
    "ack-before-fsync": 6,
    "age-counted-in-ticks": 1,
    "apply-out-of-order": 1,
    "cache-believed-after-a-failed-sync": 20,
    "commit-beyond-match": 3,
    "comparisons-read-locally": 1,
    "duplicates-applied": 3,
    "expiry-ends-a-later-lease": 72,
    "failed-sync-retried": 5,
    "follower-read-before-own-commit": 44,
    "hung-leader-waits-for-a-quorum": 186,
    "lease-revoked-by-a-deposed-leader": 27,
    "level-raised-over-older-members": 1,
    "new-leader-gives-leases-no-time": 1,
    "read-before-own-commit": 9,
    "read-waits-for-a-removed-voter": 2,
    "read-without-quorum": 92,
    "removed-voter-counted": 13,
    "sessions-not-in-snapshot": 1,
    "slow-leader-always-gives-way": 4,
    "snapshot-forgets-configuration": 3,
    "term-not-persisted": 3,
    "torn-writes": 26,
    "truncate-on-stale-append": 7,
    "vote-not-persisted": 6,
    "vote-without-log-check": 3,
}
"""A seed that finds each planted bug. If it no longer does, one of the first ``SEARCHED`` must."""
SCRIPTED = {
    "leader-counts-unsynced": "raft/leader_counts_only_its_synced_entries",
    "learner-counted-as-voter": "confchange/learner_does_not_count",
    "new-voter-dropped-while-it-fetches": "confchange/new_voter_is_kept_while_it_fetches",
    "old-term-committed-by-count": "raft/old_term_commits_only_with_a_new_entry",
    "read-confirmed-by-any-follower": "raft/read_on_one_of_five_needs_a_round",
    "read-joins-old-round": "raft/late_read_waits_for_the_next_round",
    "two-changes-at-once": "confchange/one_change_at_a_time",
    "vote-request-before-fsync": "raft/candidate_asks_for_votes_after_its_disk",
}
"""Planted bugs that few seeds find, each with the golden script that it breaks."""
SEARCHED = 300
TOO_RARE = {"checkpoint-under-way-ignored"}
"""See docs/explanation/simulation.md."""


def _check(outcome: SeedReport | Failure) -> SeedReport:
    if isinstance(outcome, Failure):
        story = "\n".join(outcome.timeline)
        pytest.fail(f"{story}\nseed {outcome.seed}: {outcome.reason}", pytrace=False)
    return outcome


@pytest.mark.parametrize("first", list_seeds(SEEDS, CHUNK))
def test_seeds(first: int) -> None:
    for seed in range(first + 1, first + CHUNK + 1):
        report = _check(run_seed(seed))
        assert report.simulated_s >= 30
        assert report.operations_count >= OPERATIONS_MIN
        assert report.faults_count >= FAULTS_MIN


@pytest.mark.parametrize("seed", _REGRESSIONS)
def test_regression(seed: int) -> None:
    _check(run_seed(seed))


@pytest.mark.parametrize("mutant", SCRIPTED)
def test_planted_bug_breaks_its_script(mutant: str) -> None:
    script = (_ROOT / f"tests/scripts/{SCRIPTED[mutant]}.txt").read_text()
    assert replay(script) == script
    with planted(mutant):
        assert replay(script) != script


@pytest.mark.parametrize("mutant", sorted(FOUND_BY))
def test_planted_bug_is_found(mutant: str) -> None:
    for seed in (FOUND_BY[mutant], *range(1, SEARCHED + 1)):
        outcome = run_seed(seed, mutant)
        if isinstance(outcome, Failure):
            assert "DID NOT REPEAT" not in outcome.reason
            assert outcome.timeline
            return
    pytest.fail(f"{mutant} was not found")


def test_every_planted_bug_is_listed() -> None:
    assert {*FOUND_BY, *SCRIPTED, *TOO_RARE} == set(MUTANTS)


def test_a_seed_gives_the_same_trace_under_any_hash_seed() -> None:
    hashes = set()
    for hash_seed in ("0", "1", "4242"):
        result = subprocess.run(
            [sys.executable, "-m", "tests.simulation", "--seeds", "2", "--seed", "5"],
            capture_output=True,
            check=True,
            cwd=_ROOT,
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            text=True,
        )
        hashes.add(tuple(line for line in result.stdout.splitlines() if "trace" in line))
    assert len(hashes) == 1
    assert len(hashes.pop()) == 2
