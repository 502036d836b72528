"""Decides when the Juju leader restores the newest backup as a test, and what it records."""

from dataclasses import replace
from typing import Final

from etcd_charm.cluster.backups.jobs import can_back_up, needs_base
from etcd_charm.cluster.backups.records import DrillOutcome, DrillRecord, DrillResult
from etcd_charm.cluster.facts import Facts

WEEK_S: Final = 7 * 86_400
FIRST_S: Final = 3600
"""After a bucket was related. By then it has a snapshot, and probably some changes."""
RETRY_S: Final = 6 * 3600
"""After a drill that did not pass. Each one downloads a whole backup."""
FRESH_S: Final = 1800
"""Without archived changes, a drill needs a snapshot whose revision the cluster has not compacted."""


def plan_first_drill(now_s: int) -> DrillRecord:
    return DrillRecord(next_s=now_s + FIRST_S, pass_due_s=now_s + FIRST_S)


def is_drill_due(facts: Facts) -> bool:
    """Whether this unit should start a drill now. Problems that the status names already put it off."""
    record, snapshot = facts.backups.drill, facts.record.snapshot
    if (
        record is None
        or not can_back_up(facts)
        or needs_base(facts)
        or facts.backups.archive.problem
    ):
        return False
    if facts.backups.obstacles:
        return False
    is_fresh = snapshot is not None and facts.now_s - snapshot.verified_s < FRESH_S
    is_time = not facts.now_s < record.next_s <= facts.now_s + WEEK_S  # or the clock was ahead
    return is_time and (is_fresh or bool(facts.settings.archive_age_s))


def record_drill(former: DrillRecord, outcome: DrillOutcome, now_s: int) -> DrillRecord:
    """Return the record after a drill. Only one that passes ends a failure, or meets the deadline."""
    if outcome.result is DrillResult.PASSED:
        return DrillRecord(now_s + WEEK_S, now_s + WEEK_S, now_s, outcome, outcome.restore_s)
    if outcome.result is DrillResult.INCONCLUSIVE and former.outcome.result is DrillResult.FAILED:
        return replace(former, next_s=now_s + RETRY_S)
    return replace(former, next_s=now_s + RETRY_S, taken_s=now_s, outcome=outcome)
