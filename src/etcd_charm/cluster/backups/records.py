"""What the charm knows about its backups."""

import enum
from dataclasses import field

from etcd_charm.cluster.conditions import Condition
from etcdwire.data_classes import frozen
from kvbackup.archiver.report import ArchiveReport


@frozen
class SnapshotRecord:
    """The result of the last snapshot that the charm took by itself."""

    unit: str
    taken_s: int
    problem: str = ""
    """Empty if a member served from it with the right data."""
    verified_s: int = 0
    """When the last good one was taken; 0 for none."""
    finished_s: int = 0
    """When the job ended, after its upload."""
    triggered_s: tuple[int, ...] = ()
    """When recent triggered snapshots ended, good or not."""
    is_compared: bool = True
    """False if the live member could not give the snapshot's revision: it had compacted it."""


class DrillResult(enum.Enum):
    """How a restore drill ended."""

    NONE = "none"
    PASSED = "passed"
    INCONCLUSIVE = "inconclusive"
    """A member started on the backup, but its keys could not be compared."""
    FAILED = "failed"


@frozen
class DrillOutcome:
    """One restore drill."""

    result: DrillResult = DrillResult.NONE
    detail: str = ""
    restore_s: int = 0
    """From the start of the download until the temporary member served."""
    needs_snapshot: bool = False
    """Whether the bucket lacks something that a new snapshot replaces."""


@frozen
class DrillRecord:
    """The last restore drill, and the next one."""

    next_s: int
    pass_due_s: int
    """When a drill has to pass next."""
    taken_s: int = 0
    outcome: DrillOutcome = field(default_factory=DrillOutcome)
    restore_s: int = 0
    """Of the last drill that passed."""


@frozen
class BackupSummary:
    """What the metrics of each unit say about backups."""

    snapshot: SnapshotRecord | None = None
    calendar: str = ""
    is_archiving: bool = False
    """Whether the Juju leader should archive changes."""
    drill: DrillRecord | None = None


@frozen
class BackupFacts:
    """What the Juju leader knows of the bucket. Empty on other units."""

    obstacles: tuple[Condition, ...] = ()
    """What keeps backups from the bucket."""
    archive: ArchiveReport = field(default_factory=ArchiveReport)
    drill: DrillRecord | None = None
    """`None` without a bucket, or with drills turned off."""
