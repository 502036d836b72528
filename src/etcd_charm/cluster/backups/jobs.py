"""Decides which backup job the Juju leader starts.

A scheduled snapshot follows the calendar. A triggered snapshot gives the archive a base: the archiver
requests one when the bucket is new, and after a gap, a restore, a rebuild or a change of the key. So
does a drill that finds something missing. One also follows when the changes outweigh the last snapshot.
"""

import enum
from dataclasses import replace
from typing import Final

from etcd_charm.cluster.ages import has_passed
from etcd_charm.cluster.backups.records import SnapshotRecord
from etcd_charm.cluster.facts import Facts
from etcd_charm.cluster.operations.tables import Work
from etcd_charm.cluster.settings import Settings

DEFAULT_SCHEDULE: Final = "daily"
AGAIN_S: Final = 3600
"""After a scheduled snapshot that failed: what was in its way may have gone."""
LATE_S: Final = 120
"""A timer fires up to a minute and a half after its time."""
TRIGGER_PAUSE_S: Final = 60
TRIGGER_PAUSE_MAX_S: Final = 4 * 3600
TRIGGER_MEMORY_S: Final = 86_400
"""Each triggered snapshot within this time doubles the pause before the next one."""
UNHURRIED_AFTER: Final = 3
"""After so many, a snapshot that only shortens restores takes the longest pause. A busy cluster would
otherwise use up the short pauses that a gap needs."""


class Job(enum.Enum):
    """Work that runs in a hook of its own. The value is the name of the charm's event."""

    SCHEDULED_SNAPSHOT = "scheduled_snapshot"
    TRIGGERED_SNAPSHOT = "triggered_snapshot"
    RESTORE_DRILL = "weekly_drill"


def choose_schedule(settings: Settings, *, has_bucket: bool) -> Settings:
    """Return the settings with the default schedule, if a bucket is related and the option is empty."""
    if has_bucket and settings.has_default_schedule:
        return replace(settings, snapshot_schedule=DEFAULT_SCHEDULE)
    return settings


def decide_snapshot(facts: Facts, scheduled_s: int | None) -> Job | None:
    """Return the snapshot that this unit should start now, if any.

    Args:
        facts: with the archiver's report.
        scheduled_s: the calendar's first time after the last snapshot; `None` if there is none.
    """
    if not can_back_up(facts):
        return None
    if facts.settings.snapshot_schedule and _is_scheduled_overdue(facts, scheduled_s):
        return Job.SCHEDULED_SNAPSHOT
    return Job.TRIGGERED_SNAPSHOT if is_trigger_due(facts) else None


def can_back_up(facts: Facts) -> bool:
    """Whether this unit is the Juju leader of a cluster that has all its data and a quorum."""
    if not facts.is_leader or facts.is_dying or facts.forbids(Work.BACKUP_JOB):
        return False
    return facts.view is not None and facts.view.has_quorum and not facts.view.is_being_filled


def _is_scheduled_overdue(facts: Facts, scheduled_s: int | None) -> bool:
    """Whether the last snapshot failed, went with its unit, or was not taken.

    None is taken while the leader's machine is off, and before another unit leads.
    """
    record = facts.record.snapshot
    if record is not None and record.problem:
        return record.unit != facts.unit or has_passed(AGAIN_S, record.taken_s, facts.now_s)
    if record is not None and (
        record.unit not in facts.units_alive or record.taken_s > facts.now_s + AGAIN_S
    ):
        return True  # or its time is that of a clock that was ahead
    return scheduled_s is not None and facts.now_s >= scheduled_s + LATE_S


def needs_base(facts: Facts) -> bool:
    """Whether the bucket needs a snapshot. A request from before the last good one is out of date."""
    settings, record = facts.settings, facts.record.snapshot
    drill = facts.backups.drill
    if (
        drill
        and drill.outcome.needs_snapshot
        and drill.taken_s <= facts.now_s
        and _is_open(facts, drill.taken_s)
    ):
        return True
    if not settings.archive_age_s:  # no archiver runs that could request the first one
        is_default = settings.has_default_schedule and bool(settings.snapshot_schedule)
        return is_default and not (record and record.verified_s)
    return _is_open(facts, facts.backups.archive.requested_s)


def _is_open(facts: Facts, requested_s: int) -> bool:
    record = facts.record.snapshot
    if record is not None and not record.problem and record.finished_s <= facts.now_s:
        return requested_s > record.finished_s
    return requested_s > 0


def is_trigger_due(facts: Facts) -> bool:
    """Whether the bucket needs a snapshot and can take it, and the rate limit allows one."""
    if facts.backups.obstacles:
        return False
    recent = list_recent_triggers(facts.record.snapshot, facts.now_s)
    pause_s = min((TRIGGER_PAUSE_S << len(recent)) // 2, TRIGGER_PAUSE_MAX_S)
    if not needs_base(facts):
        if not _is_open(facts, facts.backups.archive.outweighed_s):
            return False
        pause_s = pause_s if len(recent) < UNHURRIED_AFTER else TRIGGER_PAUSE_MAX_S
    return not recent or has_passed(pause_s, recent[-1], facts.now_s)


def list_recent_triggers(record: SnapshotRecord | None, now_s: int) -> tuple[int, ...]:
    """Return the times of the triggered snapshots that count for the rate limit."""
    times = record.triggered_s if record else ()
    return tuple(time_s for time_s in times if not has_passed(TRIGGER_MEMORY_S, time_s, now_s))


def record_snapshot(facts: Facts, job: Job, problem: str, finished_s: int) -> SnapshotRecord:
    """Return the record of a snapshot that began when the facts were gathered."""
    last_good_s = facts.record.snapshot.verified_s if facts.record.snapshot else 0
    triggered_s = list_recent_triggers(facts.record.snapshot, finished_s)
    if job is Job.TRIGGERED_SNAPSHOT:
        triggered_s += (finished_s,)
    verified_s = last_good_s if problem else facts.now_s
    return SnapshotRecord(facts.unit, facts.now_s, problem, verified_s, finished_s, triggered_s)
