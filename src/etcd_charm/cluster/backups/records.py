"""What the charm knows about its backups."""

from etcdwire.data_classes import frozen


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


@frozen
class ArchiveReport:
    """The state of the archiver."""

    since_s: int = 0
    """Since when changes do not get into the bucket; 0 if they do."""
    problem: str = ""
    lacks_snapshot: bool = False
    """Whether the bucket has no snapshot that the changes continue."""
    ended_branch: str | None = None
    """One that the cluster has left: no changes are taken until there is another."""
    requested_s: int = 0
    """When the archiver last checked the bucket, if it needs a new snapshot; otherwise 0."""
    gap_s: int = 0
    """When the archiver last found that changes are missing; 0 for never."""


@frozen
class BackupSummary:
    """What the metrics of each unit say about backups."""

    snapshot: SnapshotRecord | None = None
    calendar: str = ""
    is_archiving: bool = False
    """Whether the Juju leader should archive changes."""
