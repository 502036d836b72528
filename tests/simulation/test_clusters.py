"""Whole clusters under faults. ``./run simulate`` tries other seeds and shows more.

A failing seed prints its story; ``./run simulate --seeds 1 --seed S`` replays it exactly.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.sweeps import SWEEP
from tests.simulation.clusters.cluster import FAULTS_MIN, OPERATIONS_MIN, SeedReport
from tests.simulation.clusters.mutants import MUTANTS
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
    "ack-before-fsync": 9,
    "apply-out-of-order": 1,
    "cache-believed-after-a-failed-sync": 20,
    "commit-beyond-match": 3,
    "comparisons-read-locally": 1,
    "duplicates-applied": 3,
    "expiry-ends-a-later-lease": 27,
    "failed-sync-retried": 5,
    "leader-counts-unsynced": 166,
    "learner-counted-as-voter": 24,
    "lease-revoked-by-a-deposed-leader": 18,
    "level-raised-over-older-members": 1,
    "new-leader-gives-leases-no-time": 1,
    "new-voter-dropped-while-it-fetches": 238,
    "old-term-committed-by-count": 181,
    "read-before-own-commit": 3,
    "read-joins-old-round": 84,
    "read-waits-for-a-removed-voter": 8,
    "read-without-quorum": 24,
    "removed-voter-counted": 13,
    "sessions-not-in-snapshot": 3,
    "snapshot-forgets-configuration": 3,
    "term-not-persisted": 5,
    "torn-writes": 13,
    "truncate-on-stale-append": 7,
    "two-changes-at-once": 17,
    "vote-not-persisted": 15,
    "vote-without-log-check": 3,
}
"""A seed that finds each planted bug ``as_recorded``. If it no longer does, one of the first
``SEARCHED`` must.
"""
FOUND_TODAY_BY = {
    "age-counted-in-ticks": 2,
    "follower-read-before-own-commit": 99,
    "read-confirmed-by-any-follower": 140,
}
"""The same for bugs in code that ``as_recorded`` turns off."""
SEARCHED = 300
TOO_RARE = {"checkpoint-under-way-ignored", "vote-request-before-fsync"}
"""See docs/explanation/simulation.md."""


def _check(outcome: SeedReport | Failure) -> SeedReport:
    if isinstance(outcome, Failure):
        story = "\n".join(outcome.timeline)
        pytest.fail(f"{story}\nseed {outcome.seed}: {outcome.reason}", pytrace=False)
    return outcome


@pytest.mark.parametrize("first", range(1, SEEDS + 1, CHUNK))
def test_seeds(first: int) -> None:
    for seed in range(first, min(first + CHUNK, SEEDS + 1)):
        report = _check(run_seed(seed))
        assert report.simulated_s >= 30
        assert report.operations_count >= OPERATIONS_MIN
        assert report.faults_count >= FAULTS_MIN


@pytest.mark.parametrize("seed", _REGRESSIONS)
@pytest.mark.parametrize("is_recorded", [True, pytest.param(False, marks=pytest.mark.long)])
def test_regression(seed: int, *, is_recorded: bool) -> None:
    _check(run_seed(seed, is_recorded=is_recorded))


@pytest.mark.parametrize("mutant", sorted(FOUND_BY | FOUND_TODAY_BY))
def test_planted_bug_is_found(mutant: str) -> None:
    known = (FOUND_BY | FOUND_TODAY_BY)[mutant]
    for attempt, seed in enumerate((known, *range(1, SEARCHED + 1))):
        outcome = run_seed(seed, mutant, is_recorded=attempt == 0 and mutant in FOUND_BY)
        if isinstance(outcome, Failure):
            assert "DID NOT REPEAT" not in outcome.reason
            assert outcome.timeline
            return
    pytest.fail(f"{mutant} was not found")


def test_every_planted_bug_is_listed() -> None:
    assert {*FOUND_BY, *FOUND_TODAY_BY, *TOO_RARE} == set(MUTANTS)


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
