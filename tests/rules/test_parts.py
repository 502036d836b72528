"""The table of test parts names only files that exist."""

from fnmatch import fnmatch
from pathlib import Path

from raftkv.server.settings.workers_count import read_workers_count
from tests.parts import GATE, LONG, PARTS, find_part

TESTS = Path(__file__).resolve().parents[1]
NAMES = [path.relative_to(TESTS).with_suffix("").as_posix() for path in TESTS.rglob("test_*.py")]


def test_every_pattern_matches_a_file():
    patterns = [pattern for part in PARTS.values() for pattern in part]
    assert [one for one in patterns if not any(fnmatch(name, one) for name in NAMES)] == []


def test_every_part_has_files():
    assert {find_part(name) for name in NAMES} == set(PARTS)


def list_taken(build):
    chosen = [one for one in GATE.values() if one.build == build]
    return [(part, tier) for one in chosen for part in one.parts for tier in one.tiers]


def test_the_gate_runs_each_default_test_once_interpreted():
    taken = [part for part, tier in list_taken("interpreted") if tier == "default"]
    assert sorted(taken) == sorted(PARTS)


def test_the_gate_runs_each_long_test_once():
    taken = list_taken("interpreted") + list_taken("compiled")
    beyond_default = [one for one in taken if one[1] != "default"]
    assert sorted(beyond_default) == sorted((part, "long") for part in PARTS)


def test_the_gate_runs_the_daemon_and_the_charm_compiled():
    daemon = ("integration/daemon/", "conformance/api/", "conformance/raftkvctl/", "differential/")
    for tier, folders in (("default", daemon), ("long", (*daemon, "integration/etcd/"))):
        for part in {find_part(name) for name in NAMES if name.startswith(folders)}:
            assert list_taken("compiled").count((part, tier)) == 1


def test_the_gate_runs_the_daemons_default_tests_with_and_without_workers():
    for part in {find_part(name) for name in NAMES if name.startswith("integration/daemon/")}:
        runs = [one for one in GATE.values() if part in one.parts and "default" in one.tiers]
        assert {read_workers_count("auto", one.cores) > 0 for one in runs} == {False, True}


def test_a_name_means_the_same_files_in_the_gate_and_in_the_full_matrix():
    assert all(GATE[name].parts == (name,) for name in GATE.keys() & PARTS)
    assert all(GATE[name].parts == LONG[name].parts for name in GATE.keys() - {"default"})
