"""The repositories in the bucket, as actions read them."""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

import ops

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.interfaces.buckets import TERMS
from etcd_charm.cluster.settings import load_settings
from etcd_charm.reconcile.actions.context import ActionRefused, limit_lines
from etcd_charm.reconcile.relations.backups import (
    choose_folder,
    read_bucket,
    read_old_keys,
    read_snapshot_key,
)
from etcd_charm.reconcile.relations.branches import read_present
from etcd_charm.workload.backups.room import open_sparing
from etcd_charm.workload.interfaces import Workload
from kvbackup.errors import BackupError
from kvbackup.progress import Meter
from kvbackup.repository.catalogue import UNKNOWN, Present, Restorable
from kvbackup.repository.latest import describe_borrowed, list_doubts
from kvbackup.repository.order import rearrange
from kvbackup.repository.ownership import find_repository, list_repositories, list_snapshots
from kvbackup.repository.planning import Point, needs_changes
from kvbackup.repository.ranges import describe_latest, describe_ranges
from kvbackup.repository.repository import Repository
from kvbackup.repository.restoring import Restorer
from kvbackup.repository.retention import Retention
from kvbackup.storage.interface import Entry, Storage

PROGRESS_S: Final = 10.0
"""Between two lines of progress. Each one is a call to the controller."""
FOREIGN: Final = Retention(1000)
"""The most that another application may keep."""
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
    """What a repository allows to restore. ``say`` gets the progress of transfers."""

    def __init__(
        self,
        charm: ops.CharmBase,
        workload: Workload,
        say: Callable[[str], None] = lambda _: None,
        folder: str = "",
    ) -> None:
        """Without a ``folder``, it is the repository of a named snapshot, or this application's."""
        self._charm = charm
        self._workload = workload
        self._say = say
        self._folder = folder

    def _open_storage(self) -> Storage | None:
        bucket = read_bucket(self._charm.model)
        return self._workload.archive.open_store(bucket) if bucket else None

    def open(self) -> Repository | None:
        """Return this application's repository, to write to; none without a bucket."""
        if (storage := self._open_storage()) is None:
            return None
        key, meter = read_snapshot_key(self._charm), Meter(self._say, PROGRESS_S)
        return Repository(storage, choose_folder(self._charm), key, TERMS, meter)

    def open_for_reading(self, snapshot_id: str = "", *, needs_keys: bool = True) -> Repository:
        """Return the repository with all keys. Unless it ``needs_keys``, their secrets may be unusable."""
        if (storage := self._open_storage()) is None:
            raise ActionRefused(
                "id=, repository=, time= and revision= need a bucket: relate s3-parameters first"
            )
        folder = find_repository(storage, snapshot_id) if snapshot_id else self._folder
        keys = []
        try:
            keys.append(read_snapshot_key(self._charm))
            keys += read_old_keys(self._charm)
        except NeedsOperator:
            if needs_keys:
                raise
        meter = Meter(self._say, PROGRESS_S)
        return Repository(storage, folder or choose_folder(self._charm), "", TERMS, meter, keys)

    def _read_context(self, repository: Repository) -> tuple[Retention, Present]:
        if repository.folder != choose_folder(self._charm):
            return FOREIGN, UNKNOWN
        return load_settings(self._charm.config)[0].retention, read_present(self._charm)

    def list_snapshots(self) -> list[Entry]:
        """Return all snapshots in the bucket. Each repository has its latest first."""
        if (storage := self._open_storage()) is None:
            return []
        entries = {one.name: one for one in list_snapshots(storage)}
        names = list(entries)
        for folder in filter(None, list_repositories(storage, "", nested=True)):
            with suppress(BackupError):  # `describe` reports it
                past = Past(self._charm, self._workload, self._say, folder)
                repository = past.open_for_reading(needs_keys=False)
                own = repository.list_snapshots(*self._read_context(repository))
                names = rearrange(names, [one.name for one in own])
        return [entries[name] for name in names]

    def find_highest_revision(self, snapshot_id: str) -> int:
        """Return the highest revision that the repository knows."""
        repository = self.open_for_reading(snapshot_id, needs_keys=False)
        return repository.find_highest_revision(FOREIGN)

    def describe(self) -> dict[str, str]:
        """Return the restorable ranges of this application, and those of all in the bucket."""
        if (storage := self._open_storage()) is None:
            return {}
        results, lines, own = {}, [], choose_folder(self._charm)
        for folder in filter(None, list_repositories(storage, "", nested=True)):
            repository = Past(self._charm, self._workload, self._say, folder).open_for_reading()
            context = self._read_context(repository)
            try:
                ranges = describe_ranges(repository, *context)
            except BackupError as error:
                if folder == own:
                    raise
                ranges = [f"not known: {error}"]
            if folder == own and ranges:
                results["restorable"] = "\n".join(ranges)
            lines.append(f"repository={folder}{' (this application)' if folder == own else ''}")
            lines.append(f"  latest: {describe_latest(repository, *context)}")
            lines += (f"  range: {line}" for line in ranges)
        return results | ({"repositories": limit_lines(lines)} if lines else {})

    def choose(self, point: Point) -> Restorable:
        """Return the snapshot and the history that lead to a point."""
        repository = self.open_for_reading(point.snapshot_id)
        if self._folder and not repository.list_snapshots():
            raise ActionRefused(
                f"repository={self._folder} has no snapshot: see the result repositories of {TERMS.listing}"
            )
        return Restorer(repository).choose(point, *self._read_context(repository))

    def list_doubts(self, latest: Restorable) -> list[str]:
        repository = self.open_for_reading()
        return list(list_doubts(repository, latest, self._read_context(repository)[0]))

    @contextmanager
    def fetch(
        self, chosen: Restorable, point: Point, *, compacts: bool = True
    ) -> Iterator[Fetched]:
        """Give a snapshot with its changes up to a point. It is deleted afterwards.

        Raises:
            BackupError: the archive does not reach that far, or something is damaged.
            NeedsOperator: there is no room.
        """
        repository = self.open_for_reading(point.snapshot_id)
        restorer = Restorer(repository, open_sparing)
        with self._workload.snapshots.open_scratch_folder() as folder:
            source = folder / "snapshot.tar.gz"
            restorer.fetch_snapshot(chosen.base.snapshot_id, source)
            if not needs_changes(chosen, point):
                yield Fetched(source)
                return
            try:
                with closing(restorer.stream(chosen, point, folder)) as parts:
                    later = self._workload.archive.replay_changes(source, parts, compacts=compacts)
            except (BackupError, NeedsOperator) as error:
                advice = _list_advice(chosen, point, self._read_context(repository)[1])
                texts = (str(error).replace(f"{folder}/", ""), *advice)
                choice = describe_borrowed(repository, chosen)
                raise BackupError("; ".join(filter(None, (*texts, choice)))) from error
            warning = UNCHECKED.format(chosen.base.snapshot_id) if later.is_unchecked else ""
            yield Fetched(later.snapshot, later.revision, warning)


def _list_advice(chosen: Restorable, point: Point, present: Present) -> Iterator[str]:
    """Give what an operator has to know before naming the revision that a refusal suggests."""
    if (
        point.second
        and not point.revision
        and (chosen.reuse or chosen.history != chosen.base.history)
    ):
        needs_id = chosen.needs_id(point.second) or point.snapshot_id
        yield KEEP_TIME + (f" and id={chosen.base.snapshot_id}" if needs_id else "")
    if present.is_after(chosen.history):
        yield BEFORE_RESTORE
