"""Plans a restore: which snapshot and which history lead to a time or a revision. Pure.

| asked for | history |
|---|---|
| a time | the one that the cluster had then |
| a revision | one whose revisions were not used again |
| a revision and a snapshot | the first one that leads from that snapshot to the revision |
| those and a history | that one |
| a time and a revision | the one of that time, if the repository knows it for certain or a snapshot is named |
"""

import math
from collections.abc import Iterable, Sequence
from itertools import takewhile, zip_longest
from typing import Final

from etcdwire.changes.segments import Moment
from etcdwire.data_classes import frozen
from kvbackup.errors import BackupError, Terms
from kvbackup.repository.bases import Base
from kvbackup.repository.catalogue import Restorable
from kvbackup.repository.histories import list_shared
from kvclient.archive.errors import ArchiveError
from kvclient.archive.passes import Passes
from kvclient.archive.times import format_time

SET_BACK_S: Final = 900
"""So far beyond a time changes are read, to see whether it came again. S3 refuses a clock that is off by
more."""


@frozen
class Point:
    """What a restore asks for; 0 or empty where it does not say."""

    second: int = 0
    revision: int = 0
    snapshot_id: str = ""
    history: str = ""
    """With a snapshot and a revision, it pins a state whatever is written later."""


@frozen
class Gap:
    """Times around a rebuild for which the archive does not know the revision."""

    base: Base
    revision: int
    """The last one that was archived before."""
    after: str
    until: str
    """The gap excludes `after` and includes this time."""

    def explain(self, second: int, terms: Terms) -> str:
        """Return why a time is refused, and what can be restored instead."""
        if self.revision <= self.base.revision:
            return describe_unchanged(self.base, second, terms)
        return (
            f"{format_time(second)} is after the last archived change, revision {self.revision} of "
            f"{self.after}, from before a rebuild: name that revision, with {terms.time.format(self.after)}"
        )


def describe_unchanged(base: Base, second: int, terms: Terms) -> str:
    """Return why a time after a snapshot is refused if no archived change leads there."""
    return (
        f"the bucket has no dated changes from the snapshot of {base.made_at} to {format_time(second)}: "
        f"see {terms.ranges}; {terms.snapshot.format(base.snapshot_id)} alone restores that snapshot"
    )


def refuse_point(terms: Terms) -> BackupError:
    return BackupError(
        "no snapshot in the bucket is from before that and continued by archived changes: "
        f"see {terms.ranges}"
    )


def choose_latest(continued: Sequence[Restorable], terms: Terms) -> Restorable:
    """Return the newest snapshot in the latest history of the newest cluster.

    Raises:
        BackupError: no snapshot says which changes continue it.
    """
    if not continued:
        raise BackupError(f"no snapshot says which changes continue it: see {terms.listing}")
    cluster = [one for one in continued if one.base.cluster == continued[0].base.cluster]
    return max(cluster, key=lambda one: one.ended_s or math.inf)


def find_latest_revision(found: Restorable) -> int:
    """Return the revision that the latest state has at least. A gap may come before it."""
    end = found.archived_revision
    return end if end > found.base.last_revision else found.last_revision


def needs_changes(found: Restorable, point: Point) -> bool:
    """Whether a point may be later than the snapshot. One taken during writes has no exact revision."""
    return (
        bool(point.second or point.revision) or find_latest_revision(found) > found.base.revision
    )


def find_snapshot_at(continued: Sequence[Restorable], point: Point) -> str:
    """Return a snapshot of exactly a point's revision: the named one, or one of the latest history."""
    for one in continued:
        base = one.base
        is_latest = base.cluster == continued[0].base.cluster and not one.ended_s
        is_meant = base.snapshot_id == point.snapshot_id if point.snapshot_id else is_latest
        if is_meant and base.revision == base.last_revision == point.revision:
            return base.snapshot_id
    return ""


def _is_before(base: Base, point: Point) -> bool:
    """Whether a snapshot's revision and time are not later than those of a point."""
    is_later = 0 < point.revision < base.last_revision
    when = base.taken_by if point.revision else base.made_at
    return not is_later and (not point.second or when <= format_time(point.second))


def list_distinct(continued: Sequence[Restorable]) -> list[Restorable]:
    """Return those where changes follow the snapshot that the next history does not have as well."""
    return [
        one
        for one, later in zip_longest(continued, continued[1:])
        if one.last_revision > one.base.revision and not (later and _is_within(one, later))
    ]


def _is_within(one: Restorable, later: Restorable) -> bool:
    """Whether a later history continues the same snapshot with the same objects, and maybe more."""
    shared = later.segments
    return one.base == later.base and all(one.segments[s] == shared.get(s) for s in one.chain)


def list_candidates(
    continued: Sequence[Restorable], point: Point, terms: Terms
) -> list[Restorable]:
    """Return from where a point may be reached, the best first.

    The changes need not reach that far: who fetches them hears where they end.

    Args:
        continued: the snapshots, the newest first, each with its histories in their order.
        point: has a time or a revision.
        terms: for messages.

    Raises:
        BackupError: from nowhere, or only from a snapshot that has to be named.
    """
    second, revision = point.second, point.revision
    found = list_distinct([one for one in continued if not second or one.was_present_at(second)])
    if point.snapshot_id:
        named = [one for one in found if one.base.snapshot_id == point.snapshot_id]
        reaching = [one for one in named if revision <= one.last_revision]
        if not named:
            raise BackupError(
                f"the bucket has no changes from {point.snapshot_id} to there: see {terms.ranges}"
            )
        chosen = (reaching or named[-1:])[0]
        return [chosen if second else _find_first_history(continued, chosen, revision)]
    later = [one for one in found if not _is_before(one.base, point)]
    found = [one for one in found if _is_before(one.base, point)]
    if not revision:  # a name is only a hint, which the times of the changes have to bear out
        found += [one for one in later if one.base.named_at < format_time(second)]
    if certain := [one for one in found if not (revision and one.needs_id(second))]:
        return certain if second else _choose_cluster(continued, certain, revision)
    if former := next((one for one in found if revision <= one.last_revision), None):
        raise BackupError(
            f"the bucket has revision {revision} only from before a {former.reuse}, and the cluster "
            f"may have used it again: use {terms.snapshot.format(former.base.snapshot_id)}, or see {terms.ranges}"
        )
    raise refuse_point(terms)


def _choose_cluster(
    continued: Sequence[Restorable], found: list[Restorable], revision: int
) -> list[Restorable]:
    """Choose among the clusters that may have a revision.

    No other cluster fills a gap of the latest one. But a cluster whose restore was undone may have a
    revision beyond the latest one's end.
    """
    latest = found[0]
    for one in takewhile(lambda one: one.base.cluster != latest.base.cluster, continued):
        is_meant = revision <= one.archived_revision or latest.last_revision < revision
        if not one.reuse and one.base.last_revision < revision and is_meant:
            return [one]
    undone = [
        one
        for one in found
        if one.base.cluster != latest.base.cluster
        and one.base.sequence > latest.base.sequence
        and latest.archived_revision < one.base.revision <= revision <= one.last_revision
    ]
    return undone or found


def _find_first_history(
    continued: Sequence[Restorable], chosen: Restorable, revision: int
) -> Restorable:
    """Return an earlier history that has a revision behind a gap: a later one has other data there."""
    shared = list_shared(chosen.history, [one.history for one in continued])
    for one in continued:
        is_forked = shared.get(one.history, revision) < revision <= one.archived_revision
        if one.base == chosen.base and is_forked:
            return one
    return chosen


def demand_one_pass(moments: Iterable[Moment], second: int, revision: int) -> None:
    """Refuse a time that the archiver's clock had twice.

    Args:
        moments: of the changes in their order; only as many are taken as are needed.
        second: the time.
        revision: one from before that time, after which the moments count.

    Raises:
        BackupError: names the revisions of both.
    """
    passes = Passes(second, revision)
    for moment in moments:
        passes.take(moment)
        if len(passes.completed) > 1 or passes.peak_second > second + SET_BACK_S:
            break
    try:
        passes.demand_one()
    except ArchiveError as error:
        raise BackupError(str(error)) from None
