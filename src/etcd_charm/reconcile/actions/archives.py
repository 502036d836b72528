"""The application's repository in the bucket, as actions read it."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

import ops

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.interfaces.buckets import TERMS
from etcd_charm.cluster.settings import load_settings
from etcd_charm.reconcile.actions.context import ActionRefused
from etcd_charm.reconcile.relations.backups import choose_folder, read_bucket, read_snapshot_key
from etcd_charm.reconcile.relations.branches import read_present
from etcd_charm.workload.backups.room import open_sparing
from etcd_charm.workload.interfaces import Workload
from kvbackup.errors import BackupError
from kvbackup.progress import Meter
from kvbackup.repository.catalogue import UNKNOWN, Present, Restorable
from kvbackup.repository.layout import find_folder
from kvbackup.repository.planning import Point
from kvbackup.repository.ranges import describe_ranges
from kvbackup.repository.repository import Repository, find_repository
from kvbackup.repository.restoring import Restorer
from kvbackup.repository.retention import Retention

PROGRESS_S: Final = 10.0
"""Between two lines of progress. Each one is a call to the controller."""
KEEP_TIME: Final = "another history may have the same revisions, so keep time= beside revision="
BEFORE_RESTORE: Final = (
    "these changes are from before a restore, and those after it need a snapshot from after it"
)
UNCHECKED: Final = (
    "whether {} and the changes after it are of the same history could not be checked: that matters "
    "only if the cluster lost changes after this snapshot"
)


class Fetched(NamedTuple):
    """A snapshot in a temporary folder."""

    snapshot: Path
    revision: int = 0
    """0 if no changes were replayed."""
    warning: str = ""


class Past:
    """What the bucket allows to restore. ``say`` gets the progress of transfers."""

    def __init__(
        self, charm: ops.CharmBase, workload: Workload, say: Callable[[str], None] = lambda _: None
    ) -> None:
        self._charm = charm
        self._workload = workload
        self._say = say

    @property
    def _retention(self) -> Retention:
        return load_settings(self._charm.config)[0].retention

    def open(self, snapshot_id: str = "", *, reads_key: bool = True) -> Repository | None:
        """Return this application's repository, or the one that has a snapshot; none without a bucket."""
        bucket = read_bucket(self._charm.model)
        if bucket is None:
            return None
        storage = self._workload.archive.open_store(bucket)
        folder = find_repository(storage, snapshot_id) or choose_folder(self._charm)
        key = read_snapshot_key(self._charm) if reads_key else ""
        return Repository(storage, folder, key, TERMS, Meter(self._say, PROGRESS_S))

    def describe(self) -> dict[str, str]:
        """Return from where to where a restore may go, for each cluster that there was."""
        repository = self.open()
        present = read_present(self._charm)
        lines = describe_ranges(repository, self._retention, present) if repository else []
        return {"restorable": "\n".join(lines)} if lines else {}

    def _open_restorer(self, snapshot_id: str) -> Restorer:
        repository = self.open(snapshot_id)
        if repository is None:
            raise ActionRefused(
                "time= and revision= are for changes in a bucket: relate s3-parameters"
            )
        return Restorer(repository, open_sparing)

    def _read_present(self, point: Point) -> Present:
        is_own = find_folder(point.snapshot_id) in ("", choose_folder(self._charm))
        return read_present(self._charm) if is_own else UNKNOWN

    def choose(self, point: Point) -> Restorable:
        """Return the snapshot and the history that lead to a point."""
        restorer = self._open_restorer(point.snapshot_id)
        return restorer.choose(point, self._retention, self._read_present(point))

    @contextmanager
    def fetch(self, chosen: Restorable, point: Point | None) -> Iterator[Fetched]:
        """Give a snapshot with its changes up to a point, or without any. It is deleted afterwards.

        Raises:
            BackupError: the archive does not reach that far, or something is damaged.
            NeedsOperator: there is no room.
        """
        restorer = self._open_restorer(point.snapshot_id if point else "")
        with self._workload.snapshots.open_scratch_folder() as folder:
            source, changes = folder / "snapshot.tar.gz", folder / "changes"
            restorer.fetch_snapshot(chosen.base.snapshot_id, source)
            if point is None:
                yield Fetched(source)
                return
            changes.mkdir()
            try:
                revision = restorer.fetch_until(chosen, point, changes)
                until = f"--to-revision={revision}"
                later, is_unchecked = self._workload.archive.replay_changes(
                    source, changes, [until]
                )
            except (BackupError, NeedsOperator) as error:
                reason = str(error).replace(f"{changes}/", "").replace(str(changes), "the archive")
                advice = _list_advice(chosen, point, self._read_present(point))
                raise BackupError("; ".join((reason, *advice))) from error
            warning = UNCHECKED.format(chosen.base.snapshot_id) if is_unchecked else ""
            yield Fetched(later, revision, warning)


def _list_advice(chosen: Restorable, point: Point, present: Present) -> Iterator[str]:
    """Give what an operator has to know before naming the revision that a refusal suggests."""
    if not point.revision and (chosen.reuse or chosen.history != chosen.base.history):
        needs_id = chosen.needs_id(point.second) or point.snapshot_id
        yield KEEP_TIME + (f" and id={chosen.base.snapshot_id}" if needs_id else "")
    if present.is_after(chosen.history):
        yield BEFORE_RESTORE
