"""Collecting changes into segments. Pure: no clock, no socket.

Times are arguments: ``now_s`` of a clock that never goes back, ``second`` of the calendar's.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field
from typing import Final, NamedTuple

from etcdwire.changes.rows import Row, revision_of
from etcdwire.changes.segments import SegmentBuilder, add_leases, make_link, name_segment
from etcdwire.data_classes import changeable
from kvclient.archive.errors import ArchiveError, DivergedError
from kvclient.archive.histories import Evidence, compare_histories

AGE_S: Final = 10.0
"""How old a change may be before it is in the archive."""
WAIT_SHARE: Final = 0.8
"""Of that age, before a segment ends: the rest is for writing it."""
SILENT_S: Final = 2.0
"""The cluster is looked at more often. What came up in a longer time was made at an unknown one."""
LOOKS_MAX: Final = 10_000
"""The archiver may be hours behind. What came up before the oldest look was made at an unknown time."""
SEGMENT_BYTES: Final = 16 << 20
"""Of rows, before compression: a segment that reaches this does not wait."""
ASKS_MAX: Final = 10
"""For a lease of which a standby may not know the time yet. It asks its primary every second."""

REMEDY: Final = "it was restored, or lost changes; use another folder from now on"


class Look(NamedTuple):
    """Which revision the cluster had reached at a time, by a linearizable read."""

    revision: int
    asked_s: float
    """Later revisions were made after this."""
    answered_s: float
    second: int
    """Of the answer."""

    @property
    def offset_s(self) -> float:
        """Between the two clocks. It moves when the calendar is set, and while the machine sleeps."""
        return self.second - self.answered_s


@changeable
class Collector:
    """The segment that is being filled, and what follows it."""

    next_revision: int
    """The first that was not taken yet."""
    cluster_id: int = 0
    """0 until the cluster has answered."""
    second: int = 0
    """Of the last change. It follows a calendar that is set back by more than ``SILENT_S`` only."""
    age_s: float = AGE_S
    newest: Sequence[Row] = ()
    """Among them all rows of the revision before the next, as far as they are known."""
    first_revision: int = 0
    """From here on no change is missing."""
    _builder: SegmentBuilder | None = None
    _due_s: float = 0.0
    _leases: dict[int, int] = field(default_factory=dict)
    """Those of the last segment and of this one: some may have ended before they are asked for again."""
    _named: set[int] = field(default_factory=set)
    _unasked: dict[int, int] = field(default_factory=dict)
    """Leases whose time is not known for sure, and how many more answers to wait for at most."""
    _looks: deque[Look] = field(default_factory=lambda: deque(maxlen=LOOKS_MAX))
    """Those that showed revisions which were not taken yet."""
    _before: Look | None = None
    """The last one that did not."""
    _offset_s: float | None = None
    """At the last change, between the calendar and the clock that never goes back."""
    adopts_newest: bool = False
    """Whether the next feed may supply ``newest``: the cluster has not compacted that revision."""

    def see(self, cluster_id: int, look: Look) -> None:
        """Compare the cluster with the archive, and remember when it had which revision: changes may
        come much later.

        Raises:
            DivergedError: it has lost revisions.
            ArchiveError: it is another cluster.
        """
        self.demand_cluster(cluster_id)
        self.cluster_id = cluster_id
        archived = Evidence(revision=self.next_revision - 1)
        if compare_histories(archived, Evidence(revision=look.revision)).is_forked:
            raise DivergedError(
                f"the cluster is at revision {look.revision}, and the archive at "
                f"{self.next_revision - 1}: {REMEDY}"
            )
        self._pass_looks(self.next_revision)
        former = self._looks[-1] if self._looks else self._before
        if former and (slept_s := look.offset_s - former.offset_s) > SILENT_S:
            # The answer may be from before the machine slept.
            look = look._replace(asked_s=look.asked_s - slept_s)
        self._looks.append(look)

    def demand_cluster(self, cluster_id: int) -> None:
        """Refuse what comes from another cluster.

        Raises:
            ArchiveError: it does.
        """
        if compare_histories(Evidence(self.cluster_id or None), Evidence(cluster_id)).is_forked:
            raise ArchiveError(
                f"the archive is of cluster {self.cluster_id:x}, and {cluster_id:x} answers: "
                "use another folder for this one"
            )

    def find_whole_second(self) -> int:
        """Until when every change was taken; 0 while that is not known.

        Only a look tells: a member that lags has nothing new either, and what it sends may be old.
        """
        self._pass_looks(self.next_revision)
        look = self._before
        return look.second - int(look.answered_s - look.asked_s) if look else 0

    def _pass_looks(self, revision: int) -> None:
        """Go to the first look that showed a revision."""
        while self._looks and self._looks[0].revision < revision:
            self._before = self._looks.popleft()

    def take(self, rows: Sequence[Row], leases: set[int], now_s: float, second: int) -> None:
        """Add whole revisions that have just come, and the leases that they name.

        Raises:
            ArchiveError: they do not follow the last one.
        """
        if not rows:
            return
        first, last = revision_of(rows[0]), revision_of(rows[-1])
        if first != self.next_revision or len({revision_of(row) for row in rows}) != (
            last - first + 1
        ):
            raise ArchiveError(
                f"the cluster sent revisions {first} to {last} with a gap, or not from "
                f"{self.next_revision} on: run the command again"
            )
        if self._builder is None:
            self._due_s = now_s + self.age_s * WAIT_SHARE
        # Ctrl-C may raise in the middle: then there is no segment, rather than half a revision.
        builder = self._builder or SegmentBuilder(
            self.cluster_id, make_link(self.newest, first - 1)
        )
        self._builder = None
        for part, seen in self._date(rows, Look(last, now_s, now_s, second)):
            is_set_back = seen.second < self.second - SILENT_S
            self.second = seen.second if is_set_back else max(self.second, seen.second)
            builder.add(part, self.second, is_late=not self._knows_time(seen) or is_set_back)
        self._named |= leases
        self._unasked |= dict.fromkeys(leases, ASKS_MAX)
        self.next_revision = last + 1
        self.newest = rows
        self._builder = builder

    def _knows_time(self, seen: Look) -> bool:
        """Whether changes were made shortly before they were seen, by a calendar that was not set."""
        former_s, self._offset_s = self._offset_s, seen.offset_s
        if self._before is None or seen.answered_s - self._before.asked_s > SILENT_S:
            return False
        offsets_s = former_s, self._before.offset_s
        return all(one is None or abs(seen.offset_s - one) <= SILENT_S for one in offsets_s)

    def _date(self, rows: Sequence[Row], arrival: Look) -> Iterator[tuple[Sequence[Row], Look]]:
        """Rows with the first look that showed them, or with their arrival if that was earlier."""
        while rows:
            self._pass_looks(revision_of(rows[0]))
            seen, count = arrival, len(rows)
            if self._looks and self._looks[0].answered_s < arrival.answered_s:
                seen = self._looks[0]
                count = bisect_right(rows, seen.revision, key=revision_of)
            yield rows[:count], seen
            rows = rows[count:]

    def skip(self, compact_revision: int) -> str:
        """Go on behind a compaction that came before the archive; what there is to say of it."""
        first, self.next_revision = self.next_revision, compact_revision + 1
        self.newest, self.first_revision = (), self.next_revision
        return (
            f"revisions {first} to {compact_revision} were compacted before they were archived: "
            f"take a new snapshot, as changes after revision {compact_revision} continue only "
            "snapshots from there on"
        )

    def drop(self) -> str:
        """Leave a gap in place of the segment, as it lacks deletions; what there is to say of it."""
        builder, self._builder = self._builder, None
        assert builder is not None, "only changes that were taken are checked"
        self.next_revision = builder.first
        return self.skip(builder.last)

    @property
    def wait_s(self) -> float | None:
        """When the segment is to be finished, by ``now_s``; nothing while it is empty."""
        if self._builder is None:
            return None
        return 0.0 if self.is_full else self._due_s

    @property
    def is_full(self) -> bool:
        """Whether the segment has reached ``SEGMENT_BYTES``."""
        return self._builder is not None and self._builder.size_bytes >= SEGMENT_BYTES

    def list_new_leases(self) -> list[int]:
        """Those that were named since they were asked for: ``learn`` wants to know their time to live.

        Also if it is known. A lease that ended may have been granted again with its ID.
        """
        return sorted(self._unasked)

    def learn(self, granted_s: Mapping[int, int], unsure: Iterable[int] = ()) -> None:
        """Take the answer for all of ``list_new_leases``; those that have ended are missing, and
        those that are ``unsure`` are asked for again.
        """
        times = {lease: granted_s.get(lease, 0) for lease in self._unasked}
        add_leases(self._leases, times)
        self._unasked = {lease: left for lease in unsure if (left := self._unasked[lease] - 1)}

    def cut(self) -> tuple[str, bytes] | None:
        """Finish the segment: name and bytes; nothing if it is empty.

        The next one tells again of the leases that still wait for an answer.
        """
        if self._builder is None:
            return None
        self._leases = {lease: self._leases.get(lease, 0) for lease in self._named}
        self._named = set(self._unasked)
        builder, self._builder = self._builder, None
        return name_segment(builder.first, builder.last), builder.finish(self._leases)
