"""Forks that only the term and the voters show."""

import pytest

from kvbackup.repository.lineage import format_lineage, is_fork, parse_lineage
from raftkv.raft.core import FORCED_TERMS


@pytest.mark.parametrize(
    ("saved", "present", "alone", "with_archive"),
    [
        pytest.param("5/a/b/c", "9/a/b/c", False, False, id="elections"),
        pytest.param("5/a/b/c", "6/a/b/d", False, False, id="a replaced member"),
        pytest.param("5/a", f"{3 + FORCED_TERMS}/a", True, True, id="a forced copy"),
        pytest.param("5/a/b/c", "6/a/d/e", True, False, id="a forced etcd"),
        pytest.param("6/a", "7/a/b/c", True, False, id="its former majority"),
        pytest.param("6/a", "6/b", True, False, id="another survivor"),
        pytest.param(f"{FORCED_TERMS}/a", "7/a/b/c", True, True, id="an earlier term"),
        pytest.param("", "5/a", False, False, id="an earlier release"),
    ],
)
def test_a_doubt_counts_as_a_fork(saved, present, alone, with_archive):
    both = parse_lineage(saved), parse_lineage(present)
    assert format_lineage(both[1]) == present
    assert is_fork(*both, has_archived_keys=False) == alone
    assert is_fork(*both, has_archived_keys=True) == with_archive


@pytest.mark.parametrize(
    ("saved", "present", "has_forked"),
    [
        pytest.param("6/a", "7/a/b/c", False, id="growth"),
        pytest.param("6/a/b/c", "9/d/e/f", False, id="all replaced"),
        pytest.param("6/a/b/c", f"{6 + FORCED_TERMS}/a", True, id="forced"),
        pytest.param(f"{FORCED_TERMS}/a", f"{1 + FORCED_TERMS}/a/d/e", False, id="grown again"),
        pytest.param(f"{FORCED_TERMS}/a", f"{FORCED_TERMS}/b", True, id="another survivor"),
        pytest.param("6/a", "5/a", True, id="an earlier term"),
    ],
)
def test_a_stated_timeline_outranks_the_voters(saved, present, has_forked):
    stated = parse_lineage(present)._replace(states_timeline=True)
    assert is_fork(parse_lineage(saved), stated, has_archived_keys=False) == has_forked
