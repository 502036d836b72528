"""What evidence proves about a replica and its source."""

import pytest

from kvclient.archive.histories import Evidence, Relation, compare_histories

REPLICA = Evidence(cluster_id=7, revision=10, oldest=5, sample={"a", "b"}, content="hash")


@pytest.mark.parametrize(
    ("source", "relation", "reason"),
    [
        (Evidence(), Relation.UNKNOWN, ""),
        (Evidence(7, 10, 5, {"a", "b"}), Relation.UNKNOWN, ""),
        (Evidence(7, 12, sample={"a"}), Relation.UNKNOWN, ""),
        (Evidence(7, 10, content="hash"), Relation.SAME, ""),
        (Evidence(7, 12, content="hash"), Relation.ANCESTOR, ""),
        (Evidence(8, 10, content="hash"), Relation.FORKED, "another cluster"),
        (Evidence(0), Relation.FORKED, "another cluster"),
        (Evidence(7, 9), Relation.FORKED, "at revision 9, before 10"),
        (Evidence(oldest=4), Relation.FORKED, "still has revision 4"),
        (Evidence(sample={"a", "c"}), Relation.FORKED, "another revision 10"),
        (Evidence(7, 12, content="other"), Relation.FORKED, "another history up to revision 10"),
    ],
)
def test_only_equal_content_rules_a_fork_out(source, relation, reason):
    verdict = compare_histories(REPLICA, source)
    assert verdict.relation is relation
    assert reason in verdict.reason
    assert verdict.is_verified == (relation in (Relation.SAME, Relation.ANCESTOR))


def test_a_replica_without_evidence_proves_nothing():
    assert compare_histories(Evidence(), REPLICA).relation is Relation.UNKNOWN
