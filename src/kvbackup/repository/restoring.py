"""Chooses a snapshot for a point in time, and downloads the segments that lead there.

They come one at a time, so a restore needs no room for them. ``kvclient.archive.stream`` replays them.
"""

import tempfile
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from itertools import pairwise, takewhile
from pathlib import Path
from typing import IO

from etcdwire.changes.segments import (
    Moment,
    Segment,
    Span,
    decode_segment,
    name_segment,
)
from kvbackup.errors import BackupError, BeyondEndError, UnreadableError
from kvbackup.repository import planning
from kvbackup.repository.accounting import Account
from kvbackup.repository.bases import Base
from kvbackup.repository.catalogue import UNKNOWN, Present, Restorable, gather_segments
from kvbackup.repository.histories import list_shared, read_cluster
from kvbackup.repository.latest import choose_latest
from kvbackup.repository.planning import Gap, Point
from kvbackup.repository.reading import NEWEST, Reader, shorten
from kvbackup.repository.retention import Retention
from kvclient.archive.chain import find_chain, find_end
from kvclient.archive.errors import ArchiveError
from kvclient.archive.folder import History, list_spans
from kvclient.archive.stream import Part
from kvclient.archive.times import format_time


def _create(path: Path) -> IO[bytes]:
    return path.open("wb")


class Restorer:
    """Reads a repository for a restore. Methods raise ``BackupError``."""

    def __init__(self, repository: Reader, create: Callable[[Path], IO[bytes]] = _create) -> None:
        """``create`` opens the files that are downloaded. It may limit their size."""
        self._repository = repository
        self._terms = repository.terms
        self._create = create

    def choose(
        self, point: Point, retention: Retention = NEWEST, present: Present = UNKNOWN
    ) -> Restorable:
        """Return the newest snapshot before a point, or the one that it names, with its history.

        A point without a time and a revision means the latest state.
        """
        terms = self._terms
        continued = self._repository.list_continued(retention, point.snapshot_id, present)
        if not point.second and not point.revision:
            return choose_latest(self._repository, continued, present)
        if point.history:
            return self._choose_pinned(continued, point)
        if not point.revision:
            continued = self._correct_times(continued, point.second)
        if point.second and not point.snapshot_id and present.cluster is None:
            continued = self._sort_at(continued, point.second)
        if point.revision:
            return self._choose_for_revision(continued, point)
        when = format_time(point.second)
        bases = (one.base for one in continued if point.snapshot_id in ("", one.base.snapshot_id))
        newest = next((base for base in bases if base.taken_by < when), None)
        for gap in self.list_gaps(continued, newest) if newest else ():
            if gap.after < when <= gap.until:
                raise BackupError(gap.explain(point.second, terms))
        candidates = planning.list_candidates(continued, point, terms)
        for one in candidates:
            if self.has_changes_of(one, point.second):
                continue
            # Nothing records when a restore ended a cluster, but a later snapshot tells.
            is_other = newest is not None and newest.cluster != one.base.cluster
            if newest and is_other and self._repository.read_end(one).last_second < point.second:
                raise BackupError(planning.describe_unchanged(newest, point.second, terms))
            if not point.snapshot_id:
                self._demand_no_interlude(continued, one, point.second)
                if self._was_replaced(candidates, one, point.second):
                    continue
            return one
        raise planning.refuse_point(terms)

    def _demand_no_interlude(
        self, continued: Sequence[Restorable], chosen: Restorable, second: int
    ) -> None:
        """Refuse a time at which another cluster took the writes, before its first snapshot."""
        saved = {
            one.base.cluster for one in continued if one.base.earliest_at <= format_time(second)
        }
        unsaved = [one for one in chosen.order.ends if read_cluster(one) not in saved]
        if not unsaved or not self._reaches(chosen, second):
            return
        written_at = self._find_write_before(chosen, second)
        for history in unsaved:
            segments = self._repository.list_segments(history)
            first = self._repository.read_segment(segments[min(segments)]) if segments else None
            if first and written_at < format_time(first.header.first_second) < format_time(second):
                raise BackupError(
                    f"at {format_time(second)} cluster {read_cluster(history)} took the writes, and had no "
                    f"snapshot yet: see {self._terms.ranges}. For the cluster before it, name that time "
                    f"with {self._terms.snapshot.format(chosen.base.snapshot_id)}"
                )

    def _was_replaced(
        self, candidates: Sequence[Restorable], chosen: Restorable, second: int
    ) -> bool:
        """Whether another cluster had taken over the writes before a time.

        Raises:
            BackupError: the time lies between this one's last write and the other's next.
        """
        other = next((one for one in candidates if one.base.cluster != chosen.base.cluster), None)
        if not other or self._reaches(chosen, second) or not self._reaches(other, second):
            return False
        if self._find_write_before(other, second - 1) > self._find_write_before(chosen, second):
            return True
        ended, resumed = (
            self._terms.snapshot.format(one.base.snapshot_id) for one in (chosen, other)
        )
        raise BackupError(
            f"the repository cannot tell which cluster ran at {format_time(second)}. For the one that "
            f"went on afterwards, name that time with {resumed}. For the one that was given up, name "
            f"revision {chosen.last_revision} with {ended}"
        )

    def _reaches(self, found: Restorable, second: int) -> bool:
        return any(
            one.second >= second for one in self._read_moments_from(found, found.last_revision)
        )

    def _correct_times(self, continued: list[Restorable], second: int) -> list[Restorable]:
        """Date the first snapshot of each range by the change after it, if its clock was ahead."""
        corrected = {}
        for one in {(one.history, one.last_revision): one for one in continued}.values():
            base = one.base
            if base.earliest_at > format_time(second):
                later = self._read_moments_from(one, base.last_revision + 1)
                if later and later[0].second <= second:
                    corrected[base] = replace(base, made_at=format_time(later[0].second))
        return [replace(one, base=corrected.get(one.base, one.base)) for one in continued]

    def _sort_at(self, continued: list[Restorable], second: int) -> list[Restorable]:
        """Put the cluster first that was written last before a time. Undone restores alternate them."""
        before: dict[str, Restorable] = {}
        for one in continued:
            is_before = one.base.earliest_at <= format_time(second)
            if is_before and one.was_present_at(second):
                before.setdefault(one.base.cluster, one)
        if len(before) <= 1:
            return continued
        times = {cluster: self._find_write_before(one, second) for cluster, one in before.items()}
        return sorted(continued, key=lambda one: times.get(one.base.cluster, ""), reverse=True)

    def _find_write_before(self, found: Restorable, second: int) -> str:
        """Return the time of the last change up to a second, or else that of the snapshot."""
        times = [
            one for one in (found.base.named_at, found.base.made_at) if one <= format_time(second)
        ][:1]
        low, high = 0, len(found.chain)
        at = high - 1  # most clusters have ended by then
        while low < high:
            moments = self._read_moments_from(found, found.chain[at - 1].last + 1 if at else 0)
            earlier = [one for one in moments if one.second <= second]
            times += (format_time(one.second) for one in earlier[-1:])
            low, high = (at + 1, high) if earlier else (low, at)
            at = (low + high) // 2
        return max(times, default="")

    def _choose_pinned(self, continued: Sequence[Restorable], point: Point) -> Restorable:
        for one in continued:
            if (one.base.snapshot_id, one.history) == (point.snapshot_id, point.history):
                is_short = one.last_revision < point.revision
                return Account(self._repository, one).extend() if is_short else one
        named = self._terms.snapshot.format(point.snapshot_id)
        raise BackupError(
            f"{named} is not part of history {point.history}: see {self._terms.ranges}"
        )

    def _choose_for_revision(self, continued: Sequence[Restorable], point: Point) -> Restorable:
        named = [one for one in continued if point.snapshot_id in ("", one.base.snapshot_id)]
        if named and not point.second:
            last = planning.choose_latest(named, self._terms)
            if last.last_revision < point.revision:
                longer = Account(self._repository, last).extend()
                if point.revision <= longer.last_revision:
                    continued = [longer if one is last else one for one in continued]
        try:
            return planning.list_candidates(continued, point, self._terms)[0]
        except BackupError as error:
            for one in continued:
                is_meant = (
                    one.base.snapshot_id == point.snapshot_id
                    if point.snapshot_id
                    else not one.reuse
                )
                if is_meant and not point.second and one.last_revision < point.revision:
                    missing = self._repository.name_missing(one.history, one.last_revision + 1)
                    raise BackupError(f"{error}; {missing} is missing") from None
            raise

    def find_snapshot_at(self, point: Point, retention: Retention = NEWEST) -> str:
        """Return a snapshot that is the state at a point without any changes; empty if there is none."""
        if point.history:
            return ""  # a pinned state must go through the same replay as on the first machine
        if point.second or not point.revision:
            return "" if point.second else point.snapshot_id
        continued = self._repository.list_continued(retention, point.snapshot_id)
        return planning.find_snapshot_at(continued, point)

    def list_gaps(self, continued: Sequence[Restorable], base: Base) -> list[Gap]:
        """Return the times after a snapshot that cannot be restored because of a rebuild.

        A gap begins at the last archived change, because the rebuild may have lost later ones. It ends
        when the next history's archiver has caught up.
        """
        gaps: dict[str, Gap] = {}
        histories = [one for one in continued if one.base == base]
        for number, (one, later) in enumerate(pairwise(histories), start=1):
            shared = list_shared(later.history, [one.history]).get(one.history, 0)
            first = max(base.revision, min(shared, one.last_revision)) + 1
            if all(entry.last_revision < first for entry in histories[number:]):
                continue  # the archive ends there
            after = base.taken_by
            if one.last_revision > base.revision:
                last = self._read_moments_from(one, one.last_revision)
                if not last:
                    continue
                after = format_time(last[0].second)
            late = takewhile(lambda moment: moment.is_late, self._read_moments_from(later, first))
            until = format_time(max((one.ended_s, *(moment.second for moment in late))))
            if after < until:
                gaps[after] = Gap(base, one.last_revision, after, until)
        return list(gaps.values())

    def _read_moments_from(self, found: Restorable, revision: int) -> list[Moment]:
        """Return the moments from a revision to the end of its segment; none if that is unreadable."""
        span = next((span for span in found.chain if span.last >= revision), None)
        with suppress(BackupError):  # joined meanwhile
            if span and (segment := self._repository.read_segment(found.segments[span])):
                return [moment for moment in segment.moments if moment.revision >= revision]
        return []

    def has_changes_of(self, found: Restorable, second: int) -> bool:
        """Whether the archive shows that a snapshot may have changes of a second, or later ones.

        The snapshot's own time does not tell: it is in whole seconds, and by the storage's clock.
        """
        last = found.base.last_revision
        for span, name in found.segments.items():
            if not span.first <= last <= span.last:
                continue
            with suppress(BackupError):  # joined meanwhile
                if segment := self._repository.read_segment(name):
                    own = next(moment for moment in segment.moments if moment.revision >= last)
                    return own.second >= second and not own.is_late
        return False

    def fetch_snapshot(self, snapshot_id: str, target: Path) -> None:
        with self._create(target) as stream:
            self._repository.fetch_snapshot(snapshot_id, stream)

    def stream(
        self, found: Restorable, point: Point, scratch: Path
    ) -> Generator[Part, None, None]:
        """Give the segments that lead to a point. ``scratch`` needs room for two of them."""
        if point.revision:
            yield from self._stream_to_revision(found, point)
        elif point.second:
            yield from self._stream_to_time(found, point, scratch)
        else:
            end = Point(revision=planning.find_latest_revision(found))
            for part in self._stream_to_revision(found, end):
                yield part._replace(is_latest=True)

    def _stream_to_revision(self, found: Restorable, point: Point) -> Generator[Part, None, None]:
        end = found.base.revision
        for segment, data in self._download(found, point.revision, point.second):
            end = max(end, segment.header.last)
            yield Part(data, point.revision)
        if max(end, found.base.last_revision) < point.revision:
            missing = self._repository.name_missing(found.history, end + 1)
            reason = f"revision {point.revision}: the archive ends there, without {missing}"
            raise BeyondEndError(str(self._end_at(found.base, end, reason)))
        yield Part(b"", point.revision)

    def _stream_to_time(
        self, found: Restorable, point: Point, scratch: Path
    ) -> Generator[Part, None, None]:
        """The last two segments tell the revision. All earlier ones end before the time."""
        with tempfile.TemporaryDirectory(dir=scratch) as directory:
            window, held = Path(directory), b""
            for segment, data in self._download(found, 0, point.second):
                if held:
                    yield Part(held)
                for span in sorted(list_spans(window), key=lambda span: span.last)[:-1]:
                    (window / name_segment(*span)).unlink()
                self._keep(window, segment, held := data)
            revision = self._find_revision(found, point, window)
        if held:
            yield Part(held, revision)
        yield Part(b"", revision)

    def fetch_until(self, found: Restorable, point: Point, target: Path) -> int:
        """Download the segments up to a point into a folder, and return the point's revision.

        For the latest state it returns 0 if the snapshot itself may be that state.
        """
        if not (
            point.second or point.revision or found.archived_revision > found.base.last_revision
        ):
            return 0
        for part in self.stream(found, point, target):
            if part.data:
                self._keep(target, decode_segment(part.data), part.data)
        return part.target

    def _find_revision(self, found: Restorable, point: Point, target: Path) -> int:
        """Return the revision of a time, given a folder with the segments around it."""
        before = max(found.base.revision, find_end(list_spans(target)[:-1]))
        with closing(self._read_moments(found.history, before)) as moments:
            planning.demand_one_pass(moments, point.second, before)
        if _is_state_at(found.base, point.second, target):
            return found.base.revision
        begin = min((span.first - 1 for span in list_spans(target)), default=0)
        try:
            return History(target, max(found.base.revision, begin)).find_revision(point.second)
        except ArchiveError as error:
            text = str(error).replace(f"{target}/", "").replace(str(target), "the archive")
            raise BackupError(text) from None

    def _read_moments(self, history: str, revision: int) -> Generator[Moment, None, None]:
        """Give the times of the segments after a revision, up to the first unreadable one."""
        segments = self._repository.list_segments(history)
        names = (segments[span] for span in find_chain(segments, revision) if span.last > revision)
        with suppress(BackupError):
            for _, segment, _ in self._repository.read_segments(names):
                yield from segment.moments

    def fetch(
        self, found: Restorable, target: Path, *, revision: int = 0, second: int = 0
    ) -> None:
        """Download segments into a folder, up to a revision or a second; or all of them."""
        for segment, data in self._download(found, revision, second):
            self._keep(target, segment, data)

    def _download(
        self, found: Restorable, revision: int, second: int
    ) -> Iterator[tuple[Segment, bytes]]:
        """Give segments up to the one that reaches a revision, or else a second; or all of them.

        The archiver goes on meanwhile, and may replace a listed segment by a joined one. A segment that
        is unreadable counts as missing, because others may have its changes. So does one that was
        archived late at that second, if others have them.
        """
        reached = 0
        unusable: dict[str, str] = {}
        while True:
            segments = self._list_segments(found)
            usable = {span: name for span, name in segments.items() if name not in unusable}
            chain = find_chain(usable, max(found.base.revision, reached))
            lasts = {segments[span]: span.last for span in chain}
            names = [name for name, last in lasts.items() if last > reached]
            try:
                for count, read in enumerate(self._repository.read_segments(names), start=1):
                    name = read[0]
                    segment, data = shorten(*read, lasts[name])
                    header = segment.header
                    has_second = not revision and 0 < second <= header.last_second
                    if has_second:
                        end = max(found.base.revision, reached)
                        _demand_best_times(name, segment, second, usable, end)
                    if second and 0 < found.ended_s < header.last_second:
                        # An archiver that missed a rebuild has taken the rest from the next history.
                        if last := _find_last_seen(segment, found.ended_s):
                            yield shorten(name, segment, data, last)
                        return
                    yield segment, data
                    is_later = header.last > found.base.revision  # only such changes date it
                    if (has_second and is_later) or 0 < revision <= header.last:
                        return
                    reached = header.last
                    self._repository.meter.tell(f"downloaded {count:,} of {len(names):,} segments")
                break
            except UnreadableError as error:
                unusable[error.name] = str(error)
            except BackupError:
                if lasts.keys() <= set(self._list_segments(found).values()):
                    raise
        end = max(found.base.revision, reached)
        if after := min((span for span in segments if span.last > end), default=None):
            missing = self._repository.name_missing(found.history, end + 1)
            lack = f"the bucket lacks revisions {end + 1} to {after.first - 1} ({missing})"
            if revision or second or segments[after] in unusable:
                raise self._end_at(found.base, reached, unusable.get(segments[after], lack))

    def _list_segments(self, found: Restorable) -> dict[Span, str]:
        """Return a history's segments as they are now, with the borrowed ones that still exist."""
        folders = self._repository.list_folders()
        stored = {name for one in found.merged for name in folders.get(one, {}).values()}
        borrowed = {span: name for span, name in found.borrowed.items() if name in stored}
        return borrowed | gather_segments(found.history, folders)

    def _keep(self, folder: Path, segment: Segment, data: bytes) -> None:
        with self._create(
            folder / name_segment(segment.header.first, segment.header.last)
        ) as file:
            file.write(data)

    def _end_at(self, base: Base, revision: int, reason: str) -> BackupError:
        """Say why the changes after a revision are of no use, and what can still be restored."""
        if revision < base.last_revision:
            named = self._terms.snapshot.format(base.snapshot_id)
            return BackupError(f"{reason}; {named} alone restores that snapshot")
        return BackupError(
            f"{reason}; the last that can be reached from {base.snapshot_id} is revision {revision}"
        )


def _is_state_at(base: Base, second: int, changes: Path) -> bool:
    """Whether a time lies between a snapshot and the first later change in a folder.

    The changes alone do not know that: the snapshot's own revision may be older than they are.
    A snapshot of that very second may have changes that were made within it.
    """
    span = next((one for one in list_spans(changes) if one.last > base.revision), None)
    if span is None or base.taken_by >= format_time(second):
        return False
    moments = decode_segment((changes / name_segment(*span)).read_bytes()).moments
    first = next(moment for moment in moments if moment.revision > base.revision)
    return first.second >= second and not first.is_late


def _demand_best_times(
    name: str, segment: Segment, second: int, usable: Mapping[Span, str], revision: int
) -> None:
    """Refuse a segment that was late at a second, if others have its changes after a revision.

    A former leader that was cut off archives at once all that the next one has archived in time.
    """
    reaching = (one for one in segment.moments if one.second >= second and one.revision > revision)
    if (first := next(reaching, None)) and first.is_late:
        others = (span for span, other in usable.items() if other != name)
        if find_end(find_chain(others, revision)) >= first.revision:
            raise UnreadableError(name, "was archived late")


def _find_last_seen(segment: Segment, second: int) -> int:
    """Return the last revision of a segment that was seen by the end of a second; 0 if none was."""
    seen = takewhile(lambda moment: moment.second <= second, segment.moments)
    return max((moment.revision for moment in seen), default=0)
