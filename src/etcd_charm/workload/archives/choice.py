"""Which snapshot and which history a restore by `time=`, `revision=` and `id=` goes to.

Nothing here asks the bucket: `store` lists what it has, and fetches what was chosen.

| asked for | history |
|---|---|
| a time | the one that the cluster had then |
| a revision | one whose revisions were not used again |
| a revision and a snapshot | the first one that leads from that snapshot to the revision |
| a time and a revision | the one of that time, if the bucket knows it for certain or a snapshot is named |
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import zip_longest
from typing import Final

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.interfaces.buckets import SNAPSHOT_PREFIX, is_dated
from etcd_charm.cluster.interfaces.histories import list_shared, parse_history
from etcdwire.changes.segments import Moment, Span
from etcdwire.data_classes import frozen
from kvclient.archive.errors import ArchiveError
from kvclient.archive.passes import Passes
from kvclient.archive.times import format_time

SEE_RESTORABLE: Final = "see the result restorable of the action list-snapshots"
NO_SNAPSHOT: Final = (
    "no snapshot in the bucket is from before that and continued by archived changes: "
    f"{SEE_RESTORABLE}"
)
SET_BACK_S: Final = 900
"""So far beyond a time changes are read, to see whether it came again. S3 refuses a clock that is off by
more."""


@frozen
class Point:
    """What a restore asks for; 0 or empty where it does not say."""

    second: int = 0
    revision: int = 0
    snapshot_id: str = ""


@frozen
class Present:
    """What the application knows of its cluster, and the bucket may not."""

    branch: str = ""
    cluster: str | None = None
    """Its ID; empty while none is recorded."""
    reuses_revisions: bool = False
    """Whether it may have those of a former cluster again."""

    def is_after(self, history: str) -> bool:
        """Whether a history is of a cluster from before a restore."""
        own = parse_history(history)
        return own is not None and self.cluster not in (None, own.cluster)


UNKNOWN: Final = Present()


@frozen
class Base:
    """A snapshot that changes may continue."""

    snapshot_id: str
    made_at: str
    """When the bucket got it: in a copied one, that is long after it was taken."""
    revision: int
    last_revision: int
    """It was taken at one of these or between them."""
    history: str
    """In which it was taken."""

    @property
    def named_at(self) -> str:
        """When it was begun by its unit's clock, if its name still says so; else `made_at`."""
        name = self.snapshot_id.rpartition("/")[2]
        day, _, clock = name.removeprefix(SNAPSHOT_PREFIX).rpartition("-")
        return f"{day} {':'.join(clock.split('.')[:3])} UTC" if is_dated(name) else self.made_at

    @property
    def taken_by(self) -> str:
        """The later of both times, for where no change bears one out: either clock may be behind."""
        return max(self.made_at, self.named_at)

    @property
    def cluster(self) -> str:
        """The ID of its cluster; each restore makes a new one."""
        own = parse_history(self.history)
        return own.cluster if own else self.history

    def is_part_of(self, history: str, known: Collection[str]) -> bool:
        """Whether a history has all its changes."""
        shared = list_shared(history, known).get(self.history, 0)
        return history == self.history or 0 < self.last_revision <= shared

    def is_before(self, point: Point) -> bool:
        """Whether its revision and its time are not later than those of a point."""
        is_later = 0 < point.revision < self.last_revision
        when = self.taken_by if point.revision else self.made_at
        return not is_later and (not point.second or when <= format_time(point.second))


@frozen
class Restorable:
    """What a restore may name: every revision from a snapshot to the end of a history."""

    base: Base
    history: str
    ended_s: int
    """By when the cluster went on with another one; 0 if it has not."""
    is_end_known: bool
    """If not, it may have done so earlier."""
    chain: tuple[Span, ...]
    segments: Mapping[Span, str]
    """Their names, as they were listed. One that is joined stays until the next join."""
    is_replaced: bool
    """Whether it is of a former cluster, whose revisions the present one may have again."""

    @property
    def last_revision(self) -> int:
        """The end."""
        return self.chain[-1].last if self.chain else self.base.revision

    @property
    def reuse(self) -> str:
        """After what its revisions may have been used again; empty if after nothing."""
        return "rebuild" if self.ended_s else "restore" if self.is_replaced else ""

    def needs_id(self, second: int) -> bool:
        """Whether a revision may mean another history. A time tells, if the bucket knows their ends."""
        return self.is_replaced or (not self.is_end_known if second else bool(self.ended_s))

    def was_present_at(self, second: int) -> bool:
        """Whether the cluster had this history when a second began.

        A later one does not show what was lost before it began: it has no change for that time. It had
        begun when a snapshot was taken in it, whatever the clock of its rebuild said.
        """
        own = parse_history(self.history)
        base = self.base
        has_snapshot = self.history == base.history and base.taken_by < format_time(second)
        has_begun = has_snapshot or (own is not None and own.begun_s < second)
        return has_begun and (not self.ended_s or second <= self.ended_s)


@frozen
class Gap:
    """Times around a rebuild for which the archive does not know the revision."""

    base: Base
    revision: int
    """The last one that was archived before."""
    after: str
    until: str
    """The gap excludes `after` and includes this time."""

    def explain(self, second: int) -> str:
        """Return why a time is refused, and what can be restored instead."""
        if self.revision <= self.base.revision:
            return describe_unchanged(self.base, second)
        return (
            f"{format_time(second)} is after the last archived change, revision {self.revision} of "
            f'{self.after}, from before a rebuild: name that revision, with time="{self.after}"'
        )


def describe_unchanged(base: Base, second: int) -> str:
    """Return why a time after a snapshot is refused if no archived change leads there."""
    return (
        f"the bucket has no dated changes from the snapshot of {base.made_at} to {format_time(second)}: "
        f"{SEE_RESTORABLE}; id={base.snapshot_id} alone restores that snapshot"
    )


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


def list_candidates(continued: Sequence[Restorable], point: Point) -> list[Restorable]:
    """Return from where a point may be reached, the best first.

    The changes need not reach that far: who fetches them hears where they end.

    Args:
        continued: the snapshots, the newest first, each with its histories in their order.
        point: has a time or a revision.

    Raises:
        NeedsOperator: from nowhere, or only from a snapshot that has to be named.
    """
    second, revision = point.second, point.revision
    found = list_distinct([one for one in continued if not second or one.was_present_at(second)])
    if point.snapshot_id:
        named = [one for one in found if one.base.snapshot_id == point.snapshot_id]
        reaching = [one for one in named if revision <= one.last_revision]
        if not named:
            raise NeedsOperator(
                f"the bucket has no changes from {point.snapshot_id} to there: {SEE_RESTORABLE}"
            )
        return (reaching or named[-1:])[:1]
    later = [one for one in found if not one.base.is_before(point)]
    found = [one for one in found if one.base.is_before(point)]
    if not revision:  # a name is only a hint, which the times of the changes have to bear out
        found += [one for one in later if one.base.named_at < format_time(second)]
    if certain := [one for one in found if not (revision and one.needs_id(second))]:
        return certain
    if former := next((one for one in found if revision <= one.last_revision), None):
        raise NeedsOperator(
            f"the bucket has revision {revision} only from before a {former.reuse}, and the cluster "
            f"may have used it again: add id={former.base.snapshot_id}, or {SEE_RESTORABLE}"
        )
    raise NeedsOperator(NO_SNAPSHOT)


def demand_one_pass(moments: Iterable[Moment], second: int, revision: int) -> None:
    """Refuse a time that the archiver's clock had twice.

    Args:
        moments: of the changes in their order; only as many are taken as are needed.
        second: the time.
        revision: one from before that time, after which the moments count.

    Raises:
        NeedsOperator: names the revisions of both.
    """
    passes = Passes(second, revision)
    for moment in moments:
        passes.take(moment)
        if len(passes.completed) > 1 or passes.peak_second > second + SET_BACK_S:
            break
    try:
        passes.demand_one()
    except ArchiveError as error:
        raise NeedsOperator(str(error)) from None
