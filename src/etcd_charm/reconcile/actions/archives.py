"""Restoring to a point in time, from archived changes."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

import ops

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.interfaces.buckets import find_folder
from etcd_charm.reconcile.actions.context import ActionRefused, read_revision, read_text
from etcd_charm.reconcile.relations.backups import choose_folder, read_bucket, read_snapshot_key
from etcd_charm.reconcile.relations.branches import read_present
from etcd_charm.workload.archives.choice import UNKNOWN, Point, Present, Restorable
from etcd_charm.workload.backups.room import open_sparing
from etcd_charm.workload.engines.interface import Workload
from kvclient.archive.times import format_time, parse_time

if TYPE_CHECKING:
    from etcd_charm.workload.archives.store import ArchiveStore

KEEP_TIME: Final = "another history may have the same revisions, so keep time= beside revision="
BEFORE_RESTORE: Final = (
    "these changes are from before a restore, and those after it need a snapshot from after it"
)
GAP: Final = "not by time: after {} and up to {}, because of a rebuild"
UNCHECKED: Final = (
    "whether {} and the changes after it are of the same history could not be checked: that matters "
    "only if the cluster lost changes after this snapshot"
)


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
        present = read_present(self._charm)
        for one in archive.list_restorable(self._kept, present):
            found.setdefault((one.history, one.last_revision), []).insert(0, one)
        lines = [line for same_end in found.values() for line in _describe(archive, same_end)]
        oldest = (same_end[0] for same_end in found.values())
        rebuilt = [one.base for one in oldest if one.history != one.base.history]
        continued = archive.list_continued(self._kept, present=present) if rebuilt else []
        gaps = (gap for base in rebuilt for gap in archive.list_gaps(continued, base))
        lines += dict.fromkeys(GAP.format(gap.after, gap.until) for gap in gaps)
        return {"restorable": "\n".join(lines)} if lines else {}

    @contextmanager
    def find_source(self, event: ops.ActionEvent) -> Iterator[tuple[Path, str]]:
        """Give a snapshot of the time or revision that an action names, and any warning about it.

        The snapshot goes again.

        Raises:
            ActionRefused: the parameters mean nothing.
            NeedsOperator: the archive does not reach that far.
        """
        point = _read_point(event)
        archive = self._open(point.snapshot_id)
        if archive is None:
            raise ActionRefused(
                "time= and revision= are for changes in a bucket: relate s3-parameters"
            )
        is_own = find_folder(point.snapshot_id) in ("", choose_folder(self._charm))
        present = read_present(self._charm) if is_own else UNKNOWN
        chosen = archive.choose(point, self._kept, present)
        with self._workload.open_scratch_folder() as folder:
            changes = folder / "changes"
            changes.mkdir()
            source = folder / "snapshot.tar.gz"
            with open_sparing(source) as stream:
                archive.fetch_snapshot(chosen, stream)
            try:
                until = f"--to-revision={archive.fetch_until(chosen, point, changes)}"
                later, is_unchecked = self._workload.replay_changes(source, changes, [until])
            except NeedsOperator as need:
                reason = str(need).replace(f"{changes}/", "").replace(str(changes), "the archive")
                advice = _list_advice(chosen, point, present)
                raise NeedsOperator("; ".join((reason, *advice))) from need
            yield later, UNCHECKED.format(chosen.base.snapshot_id) if is_unchecked else ""


def _list_advice(chosen: Restorable, point: Point, present: Present) -> Iterator[str]:
    """Give what an operator has to know before naming the revision that a refusal suggests."""
    if not point.revision and (chosen.reuse or chosen.history != chosen.base.history):
        needs_id = chosen.needs_id(point.second) or point.snapshot_id
        yield KEEP_TIME + (f" and id={chosen.base.snapshot_id}" if needs_id else "")
    if present.is_after(chosen.history):
        yield BEFORE_RESTORE


def _describe(archive: "ArchiveStore", found: list[Restorable]) -> list[str]:
    """Return how far the key leads from the snapshots of one end, the newest part first.

    ``found`` has the oldest first.
    """
    lines: list[str] = []
    problem, reached = "", 0
    for whole in found:
        if whole.base.revision < reached:
            continue
        try:
            one = archive.cut_to_key(whole)
            if one.last_revision > one.base.revision:
                rest = "" if one == whole else ", then with another snapshot-key"
                lines.insert(0, _describe_part(archive, one, rest))
                reached = one.last_revision
        except NeedsOperator as need:  # the other snapshots are wanted all the more
            problem = problem or f"not known: from {whole.base.made_at} on: {need}"
    lines += [problem] if problem else []
    return lines or [f"not with this snapshot-key: from {found[0].base.made_at} on"]


def _describe_part(archive: "ArchiveStore", one: Restorable, rest: str) -> str:
    end = archive.read_end(one)
    how = f", from before a {one.reuse}: revision= needs id={one.base.snapshot_id}"
    until = format_time(end.last_second)
    since = one.base.made_at if one.base.made_at <= until else one.base.named_at
    return (
        f"{since} (revision {one.base.last_revision}) to "
        f"{until} (revision {end.last}){rest}{how if one.reuse else ''}"
    )


def _read_point(event: ops.ActionEvent) -> Point:
    text, revision = read_text(event, "time"), read_revision(event)
    try:
        second = parse_time(text) if text else 0
    except ValueError as error:
        raise ActionRefused(f"time: {error}") from error
    if text and second <= 0:
        raise ActionRefused(f"time: {text!r} is before any snapshot")
    return Point(second, revision, read_text(event, "id"))
