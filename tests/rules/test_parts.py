"""The table of test parts names only files that exist."""

from fnmatch import fnmatch
from pathlib import Path

from tests.parts import GATE, PARTS, find_part

TESTS = Path(__file__).resolve().parents[1]
NAMES = [path.relative_to(TESTS).with_suffix("").as_posix() for path in TESTS.rglob("test_*.py")]


def test_every_pattern_matches_a_file():
    patterns = [pattern for part in PARTS.values() for pattern in part]
    assert [one for one in patterns if not any(fnmatch(name, one) for name in NAMES)] == []


def test_every_part_has_files():
    assert {find_part(name) for name in NAMES} == set(PARTS)


def test_the_gate_runs_each_default_and_long_test_once():
    taken = [(part, tier) for one in GATE.values() for part in one.parts for tier in one.tiers]
    assert sorted(taken) == sorted((part, tier) for part in PARTS for tier in ("default", "long"))
