"""Forks that only the term and the voters show."""

import pytest

from kvbackup.repository.lineage import format_lineage, is_fork, parse_lineage
from raftkv.raft.core import FORCED_TERMS


@pytest.mark.parametrize(
    ("saved", "present", "alone", "with_archive"),
    [
        pytest.param("5/a/b/c", "9/a/b/c", False, False, id="elections"),
        pytest.param("5/a/b/c", "6/a/b/d", False, False, id="a replaced member"),
        pytest.param("5/a", f"{3 + FORCED_TERMS}/a", True, False, id="a forced copy"),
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
