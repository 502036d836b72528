"""What the application's status says about backups."""

from collections.abc import Iterator
from typing import Final

from etcd_charm.cluster.ages import format_age
from etcd_charm.cluster.backups.jobs import needs_base
from etcd_charm.cluster.backups.records import DrillRecord, DrillResult
from etcd_charm.cluster.conditions import RECHECK_S, Code, Condition
from etcd_charm.cluster.facts import Facts

PATIENCE_S: Final = 120
"""A bucket that is away for less is no news."""


def list_backup_conditions(facts: Facts) -> Iterator[Condition]:
    """Give the conditions of the bucket, the archive, the last snapshot and the last drill."""
    yield from facts.backups.obstacles
    yield from _list_archive(facts)
    yield from _list_snapshot(facts)
    if facts.backups.drill is not None and facts.backups.drill.taken_s:
        is_failed = facts.backups.drill.outcome.result is DrillResult.FAILED
        code = Code.DRILL_FAILED if is_failed else Code.BACKUP
        yield code.report(f"restore drill {describe_drill(facts.backups.drill, facts.now_s)}")


def describe_drill(record: DrillRecord, now_s: int) -> str:
    """Return how the last drill went, as the rest of a sentence."""
    outcome = record.outcome
    if outcome.result is DrillResult.NONE:
        return "has not run yet"
    text = f"{outcome.result.value} {format_age(now_s - record.taken_s)} ago"
    if outcome.result is DrillResult.PASSED:
        return f"{text}: a restore takes {format_age(outcome.restore_s)}"
    return f"{text}: {outcome.detail}"


def _list_archive(facts: Facts) -> Iterator[Condition]:
    report = facts.backups.archive
    if report.problem and facts.now_s - report.since_s >= PATIENCE_S:
        text = f"no changes archived for {format_age(facts.now_s - report.since_s)}"
        yield Code.ARCHIVE_BEHIND.report(f"{text}: {report.problem}", retry_after_s=RECHECK_S)
    elif needs_base(facts) and not facts.backups.obstacles:
        subject = "recovery" if report.lacks_snapshot else "the bucket"
        text = f"{subject} needs a snapshot: one follows"
        yield Code.BACKUP.report(text, retry_after_s=RECHECK_S)


def _list_snapshot(facts: Facts) -> Iterator[Condition]:
    record, has_schedule = facts.record.snapshot, bool(facts.settings.snapshot_schedule)
    if record is None:
        return
    if record.problem:
        if has_schedule or needs_base(facts):
            yield Code.BACKUP_FAILING.report(f"scheduled snapshot failed: {record.problem}")
    elif has_schedule:
        text = f"snapshot {format_age(facts.now_s - record.taken_s)} ago"
        text = (
            f"verified {text}" if record.is_compared else f"{text}, not compared with the cluster"
        )
        if record.unit not in facts.units_alive:
            text += f" on {record.unit}, which was removed: another one follows"
        yield Code.BACKUP.report(text)
