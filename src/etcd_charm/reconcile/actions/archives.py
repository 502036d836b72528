"""Restoring to a point in time, from archived changes."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

import ops

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.interfaces.buckets import find_folder
from etcd_charm.cluster.interfaces.histories import parse_history
from etcd_charm.reconcile.actions.context import ActionRefused, read_revision, read_text
from etcd_charm.reconcile.relations.backups import choose_folder, read_bucket, read_snapshot_key
from etcd_charm.reconcile.relations.branches import read_branch, read_reusing_cluster
from etcd_charm.workload.backups.room import open_sparing
from etcd_charm.workload.engines.interface import Workload
from kvclient.archive.times import format_time, parse_time

if TYPE_CHECKING:
    from etcd_charm.workload.archives.store import ArchiveStore, Restorable

KEEP_TIME: Final = "another history may have the same revisions, so keep time= beside revision="


class Past:
    """What the archive of this application allows to restore."""

    def __init__(self, charm: ops.CharmBase, workload: Workload) -> None:
        self._charm = charm
        self._workload = workload

    @property
    def _kept(self) -> int:
        return int(self._charm.config["snapshot-retention"])

    def _open(self, snapshot_id: str = "") -> "ArchiveStore | None":
        """Return the archive of this application, or of the one that has taken a snapshot."""
        from etcd_charm.workload.archives.store import ArchiveStore  # noqa: PLC0415 - takes a while

        bucket = read_bucket(self._charm.model)
        if bucket is None:
            return None
        folder = find_folder(snapshot_id) or choose_folder(self._charm)
        key = read_snapshot_key(self._charm)
        return ArchiveStore(self._workload.open_store(bucket), folder, key)

    def describe(self) -> dict[str, str]:
        """Return from where to where a restore may go, for each cluster that there was."""
        archive = self._open()
        if archive is None:
            return {}
        found: dict[tuple[str, int], list[Restorable]] = {}
        for one in archive.list_restorable(self._kept, branch=read_branch(self._charm)):
            found.setdefault((one.history, one.last_revision), []).insert(0, one)
        lines = [self._describe(archive, oldest_first) for oldest_first in found.values()]
        return {"restorable": "\n".join(lines)} if lines else {}

    def _describe(self, archive: "ArchiveStore", found: "list[Restorable]") -> str:
        """Return from when on snapshots lead to one end; ``found`` has the oldest first."""
        one = next((one for one in found if archive.has_key(one)), None)
        if one is None:
            return f"not with this snapshot-key: from {found[0].base.made_at} on"
        end, reuse = archive.read_end(one), self._find_reuse(one)
        how = f", from before a {reuse}: revision= needs id={one.base.snapshot_id}"
        return (
            f"{one.base.made_at} (revision {one.base.last_revision}) to "
            f"{format_time(end.last_second)} (revision {end.last})"
            f"{how if reuse else ''}"
        )

    def _find_reuse(self, one: "Restorable") -> str:
        """Return after what a history's revisions may have been used again; empty if after nothing."""
        return "rebuild" if one.ended_s else "restore" if self._is_replaced(one) else ""

    def _is_replaced(self, one: "Restorable") -> bool:
        """Whether a history is of a former cluster, whose revisions the present one may have again."""
        own, present = parse_history(one.history), read_reusing_cluster(self._charm)
        return own is not None and present not in (None, own.cluster)

    def _needs_id(self, one: "Restorable", second: int) -> bool:
        """Whether a revision may mean another history. A time tells, if the bucket knows their ends."""
        return self._is_replaced(one) or (not one.is_end_known if second else bool(one.ended_s))

    @contextmanager
    def find_source(self, event: ops.ActionEvent) -> Iterator[Path]:
        """Give a snapshot of the time or revision that an action names; it goes again.

        Raises:
            ActionRefused: the parameters mean nothing, or the archive does not reach that far.
        """
        second, revision = _read_point(event)
        snapshot_id = read_text(event, "id")
        archive = self._open(snapshot_id)
        if archive is None:
            raise ActionRefused(
                "time= and revision= are for changes in a bucket: relate s3-parameters"
            )
        is_own = find_folder(snapshot_id) in ("", choose_folder(self._charm))
        branch = read_branch(self._charm) if is_own else ""
        found = archive.list_restorable(self._kept, snapshot_id, branch, second)
        if revision and not snapshot_id:
            found = [one for one in found if not self._needs_id(one, second)]
        chosen = _choose(archive, found, snapshot_id, second, revision)
        with self._workload.open_scratch_folder() as folder:
            changes = folder / "changes"
            changes.mkdir()
            source = folder / "snapshot.tar.gz"
            bucket = read_bucket(self._charm.model)
            assert bucket is not None, "it was there"
            with open_sparing(source) as stream:
                key = read_snapshot_key(self._charm)
                self._workload.open_store(bucket).get(chosen.base.snapshot_id, stream, key)
            archive.fetch(chosen, changes, revision=revision, second=second)
            if revision:
                second = 0  # it has chosen the history
            elif chosen.base.is_state_at(second, changes):
                revision = chosen.base.revision
            until = f"--to-revision={revision}" if revision else f"--to-time={format_time(second)}"
            try:
                later = self._workload.replay_changes(source, changes, [until])
            except NeedsOperator as need:
                if second and (self._find_reuse(chosen) or chosen.history != chosen.base.history):
                    needs_id = self._needs_id(chosen, second)
                    more = f" and id={chosen.base.snapshot_id}" if needs_id else ""
                    raise NeedsOperator(f"{need}; {KEEP_TIME}{more}") from need
                raise
            yield later


def _read_point(event: ops.ActionEvent) -> tuple[int, int]:
    """Return the second and the revision that are asked for; 0 for one that is not."""
    text, revision = read_text(event, "time"), read_revision(event)
    try:
        return parse_time(text) if text else 0, revision
    except ValueError as error:
        raise ActionRefused(f"time: {error}") from error


def _choose(
    archive: "ArchiveStore",
    found: "list[Restorable]",
    snapshot_id: str,
    second: int,
    revision: int,
) -> "Restorable":
    """Return the newest snapshot before the point, or the one that the operator names.

    ``found`` has the histories that the point may be in. With a snapshot's id, a revision is in the first
    one that leads from there to it.
    """
    if snapshot_id:
        named = [one for one in found if one.base.snapshot_id == snapshot_id]
        fitting = [one for one in named if revision <= one.last_revision]
        found = (fitting or named[-1:])[:1]  # a restore says where that one ends
    else:
        found = [one for one in found if not revision or one.base.last_revision <= revision]
        found = [one for one in found if not second or one.base.made_at <= format_time(second)]
    for one in found:
        if revision or not archive.has_changes_of(one, second):
            return one
    raise ActionRefused(
        "no snapshot in the bucket is from before that and continued by archived changes: see the "
        "result restorable of the action list-snapshots"
    )
