"""The part of `Workload` that deals with the bucket and the archiver."""

from collections.abc import Sequence
from pathlib import Path
from typing import IO, Protocol

from etcd_charm.cluster.backups.jobs import Job
from etcdwire.data_classes import frozen
from kvbackup.archiver.report import ArchiveReport
from kvbackup.storage.bucket import Bucket
from kvbackup.storage.interface import Storage
from kvclient import Client

CALL_S = 60.0
"""For a page of keys."""


@frozen
class Archiving:
    """What the archiver of a unit does; see `workload.archiver`."""

    bucket: Bucket
    folder: str
    """The application's, in the bucket."""
    key: str
    """What changes are encrypted with; empty for not at all."""
    age_s: int
    """How old a change may be before it is there."""
    kept: int
    """How many snapshots the changes go back to."""
    urls: tuple[str, ...]
    """Where members serve clients."""
    collects: bool = True
    """Whether it takes new changes, or only brings those that it has into the bucket."""
    branch: str = ""
    """Of the cluster's history; see `kvbackup.repository.histories`."""
    cluster_id: int = 0
    """Another cluster may get the address of a lost member. 0 for whichever answers."""
    window_s: int = 0
    """The recovery window; 0 for none."""


class Backups(Protocol):
    """The real one is `local.LocalBackups`."""

    def open_store(self, bucket: Bucket) -> Storage:
        """Return the objects in a bucket."""

    def open_snapshot(self, path: Path) -> IO[bytes]:
        """Open a snapshot on this unit for reading."""

    def connect(self, urls: Sequence[str], timeout_s: float = CALL_S) -> Client:
        """Return a client with the charm's own certificate."""

    def check_bucket(self, bucket: Bucket) -> str:
        """Return what keeps snapshots from a bucket; one that has not changed is asked rarely."""

    def keep_archiver(self, unit: str, wanted: Archiving) -> None:
        """Have this unit archive changes."""

    def read_archiver(self) -> ArchiveReport:
        """Return how archiving goes on this unit, and change nothing."""

    def end_archiver(self, unit: str, *, brings_rest: bool) -> None:
        """Take no more changes here; those that are not in the bucket yet may still get there."""

    def replay_changes(
        self, archive: Path, changes: Path, arguments: Sequence[str]
    ) -> tuple[Path, bool]:
        """Make a later snapshot from one and the changes after it, next to the changes.

        Return it, and whether the engine warned that it could not compare their histories.
        """

    def find_scheduled(self, unit: str, calendar: str, after_s: int) -> int | None:
        """Return when a snapshot is due next after a time, and since this unit has the calendar."""

    def start_job(self, unit: str, job: Job) -> None:
        """Run a backup job after this hook."""
