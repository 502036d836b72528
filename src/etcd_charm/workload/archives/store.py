"""Archived changes in a bucket: one folder for each history, one object for each segment.

Names say revisions, so that two units that archive the same write the same object or one that
overlaps. A snapshot says in its object where in which history it is: that, and the names, tell what
can be restored without a look into any object. No object is ever moved.
"""

import math
import os
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from functools import cached_property
from itertools import pairwise, takewhile
from pathlib import Path
from typing import IO, Final

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.interfaces.buckets import (
    CHANGES,
    DAILY,
    ENCRYPTED,
    SCHEDULED,
    TRIGGERED,
    is_dated,
)
from etcd_charm.cluster.interfaces.histories import (
    find_end_s,
    is_end_known,
    list_shared,
    name_history,
    parse_history,
)
from etcd_charm.workload.archives.choice import (
    NO_SNAPSHOT,
    UNKNOWN,
    Base,
    Gap,
    Point,
    Present,
    Restorable,
    demand_one_pass,
    describe_unchanged,
    list_candidates,
    list_distinct,
)
from etcd_charm.workload.backups import encryption
from etcd_charm.workload.backups.room import open_sparing
from etcd_charm.workload.engines.interface import SnapshotEntry, SnapshotStore
from etcdwire.changes.rows import Row, revision_of
from etcdwire.changes.segments import (
    Header,
    Moment,
    Segment,
    SegmentBuilder,
    SegmentError,
    Span,
    add_leases,
    cut_segment,
    decode_segment,
    name_segment,
    parse_name,
)
from kvclient.archive.chain import find_chain, find_end
from kvclient.archive.errors import ArchiveError
from kvclient.archive.folder import History, list_spans
from kvclient.archive.times import format_time

LOOKED_AT: Final = 20
"""The newest snapshots: each one costs a question."""
UPLOAD_S: Final = 3600
"""A snapshot that the bucket got so much later than its name says is taken for a copy."""
BEGUN: Final = "begun"
"""An object that stays in the folder of a branch, also where that has no segments."""

Folders = dict[str, dict[Span, str]]
"""The names of segments by their revisions, for each history."""


def _is_state_at(base: Base, second: int, changes: Path) -> bool:
    """Whether a time lies between a snapshot and the first later change in a folder.

    The changes alone do not know that: the snapshot's own revision may be older than they are.
    A snapshot of that very second may have changes that were made within it.

    Raises:
        NeedsOperator: the segment with that change is damaged.
    """
    span = next((one for one in list_spans(changes) if one.last > base.revision), None)
    if span is None or base.taken_by >= format_time(second):
        return False
    name = name_segment(*span)
    with _naming(name):
        moments = decode_segment((changes / name).read_bytes()).moments
    first = next(moment for moment in moments if moment.revision > base.revision)
    return first.second >= second and not first.is_late


def _gather_segments(history: str, folders: Folders) -> dict[Span, str]:
    """Return the segments of a history, and those of earlier ones as far as they are shared.

    One that goes on beyond that counts with its first part: it may replace the others at any time.
    """
    shared = {
        Span(span.first, min(span.last, revision)): name
        for earlier, revision in list_shared(history, folders).items()
        for span, name in sorted(folders.get(earlier, {}).items(), reverse=True)
        if span.first <= revision
    }
    return folders.get(history, {}) | shared


def _read_base(entry: SnapshotEntry, place: str, known: Iterable[str]) -> Base | None:
    """Return a snapshot that says where it is; see `format_place`.

    An archive that an earlier charm has set aside has taken the snapshots from before with it.
    """
    words = place.split("/")
    if len(words) != len(("history", "from", "to")):
        return None
    history, first, last = words
    aside = sorted(
        (one.aside_s, name)
        for name in known
        if (one := parse_history(name)) and one.aside_s and one.cluster == history
    )
    base = Base(str(entry.path), entry.made_at, int(first), int(last), history)
    for end_s, name in aside:
        may_be_copy = base.made_at > format_time(end_s + UPLOAD_S)
        if (base.named_at if may_be_copy else base.made_at) <= format_time(end_s):
            return replace(base, history=name)
    return base


def _may_need(base: Base, history: str, folders: Folders) -> bool:
    """Whether a history continues a snapshot, or does if that is a copy made within `UPLOAD_S`."""
    own = parse_history(history)
    if own and own.aside_s and own.cluster == base.history:
        return base.named_at <= format_time(own.aside_s)
    return base.is_part_of(history, folders)


def _place_renamed(bases: Iterable[Base]) -> list[Base]:
    """Return snapshots in their order; one that was renamed goes where its revision belongs."""
    found: list[Base] = []
    for base in bases:
        older = (at for at, one in enumerate(found) if one.revision <= base.revision)
        at = len(found) if is_dated(Path(base.snapshot_id).name) else next(older, len(found))
        found.insert(at, base)
    return found


class ArchiveStore:
    """The changes and snapshots of one application."""

    def __init__(self, objects: SnapshotStore, folder: str, key: str = "") -> None:
        self._objects = objects
        self._folder = folder
        self._key = key
        self._salt = os.urandom(encryption.SALT_BYTES)
        self._replaced: list[str] = []
        self._opened: set[str] = set()
        """Objects that are known to have the key."""

    @cached_property
    def _changes(self) -> str:
        """Their folder. For a snapshot that was put below its application's, it is further up."""
        folder = self._folder
        while "/" in folder and not self._objects.list_names(f"{folder}/{CHANGES}"):
            folder = folder.rpartition("/")[0]
        return f"{folder}/{CHANGES}"

    def _name(self, history: str) -> str:
        return f"{self._changes}/{history}"

    def put(self, history: str, name: str, data: bytes) -> None:
        """Copy a segment of a history there, encrypted where there is a key.

        Raises:
            NeedsOperator: it did not get there.
        """
        if self._key:
            mark = os.urandom(encryption.MARK_BYTES)
            data = b"".join(encryption.encrypt((data,), self._key, self._salt, mark))
        self._objects.write(self._name_object(history, name), data)

    def _name_object(self, history: str, name: str) -> str:
        return f"{self._name(history)}/{name}{ENCRYPTED if self._key else ''}"

    def put_joined(self, history: str, paths: Iterable[Path]) -> None:
        """Copy segments that follow each other there as one, in the place of many.

        Those that it replaces go the next time: a restore may be reading them.

        Raises:
            NeedsOperator: it did not get there.
        """
        segments = [(path.name, decode_segment(path.read_bytes())) for path in paths]
        builder = SegmentBuilder(segments[0][1].header.cluster_id)
        leases: dict[int, int] = {}
        names = []
        for name, segment in segments:
            builder.join(segment)
            add_leases(leases, segment.leases)
            names.append(self._name_object(history, name))
        joined = name_segment(builder.first, builder.last)
        self.put(history, joined, builder.finish(leases))
        self._objects.remove(self._replaced)
        self._replaced = [one for one in names if one != self._name_object(history, joined)]

    def begin(self, history: str) -> bool:
        """Make a history known in the bucket; return whether the cluster has no later one there."""
        folders = self._list_folders()
        if history not in folders and "-" in history:
            self._objects.write(f"{self._name(history)}/{BEGUN}", history.encode())
        return not find_end_s(history, folders)

    def _list_folders(self) -> Folders:
        folders: Folders = {}
        for name in self._objects.list_names(self._changes):
            history, _, file = name.partition("/")
            if parse_history(history) is None:  # somebody's copy, for instance
                continue
            segments = folders.setdefault(history, {})
            if span := parse_name(file.removesuffix(ENCRYPTED)):
                segments[span] = self._name(name)
        return folders

    def list_segments(self, history: str) -> dict[Span, str]:
        """Return the names of a history's segments by their revisions."""
        return _gather_segments(history, self._list_folders())

    def _list_bases(self, count: int, snapshot_id: str = "") -> tuple[list[Base], Folders]:
        """Return those of the newest snapshots that say where they are, the newest first.

        With an id that snapshot is among them, however old it is. Their histories are among the
        folders, also where nothing was archived. A file that somebody else has put there takes
        no snapshot's place.
        """
        listed = list(self._objects.list_snapshots(self._folder))
        listed.sort(key=lambda entry: not is_dated(entry.path.name))
        automatic = [one for one in listed if self._is_in(one, DAILY, TRIGGERED)]
        others = [one for one in listed if not self._is_in(one, DAILY, TRIGGERED)]
        own = [one for one in others if self._is_in(one, "", SCHEDULED)]
        names = list(dict.fromkeys(one.path.name for one in own))[:count]  # a copy counts no more
        newest = {*others[:count], *(one for one in own if one.path.name in names)}
        # Automatic snapshots take no other's place, so that they shorten nobody's recovery range.
        regular = [one.path.name for one in listed if self._is_in(one, "", SCHEDULED, DAILY)]
        limit = regular[count - 1] if len(regular) >= count else ""
        newest.update(one for one in automatic if one.path.name >= limit)
        entries = [one for one in listed if one in newest or str(one.path) == snapshot_id]
        places = [(entry, self._read_place(entry, snapshot_id)) for entry in entries]
        folders = self._list_folders()
        bases = _place_renamed(base for one in places if (base := _read_base(*one, folders)))
        return bases, {base.history: {} for base in bases} | folders

    def _is_in(self, entry: SnapshotEntry, *folders: str) -> bool:
        paths = (Path(self._folder, folder) for folder in folders)
        return entry.path.parent in paths and is_dated(entry.path.name)

    def _read_place(self, entry: SnapshotEntry, snapshot_id: str) -> str:
        """Return what a snapshot says. Somebody else's file may be closed to this access key."""
        try:
            return self._objects.read_place(str(entry.path))
        except NeedsOperator:
            if (
                self._is_in(entry, "", SCHEDULED, DAILY, TRIGGERED)
                or str(entry.path) == snapshot_id
            ):
                raise
            return ""

    def list_continued(
        self, kept: int = 0, snapshot_id: str = "", present: Present = UNKNOWN
    ) -> list[Restorable]:
        """Return the snapshots, the newest first, each with every history that it is part of.

        Those come in the order in which the cluster had them. ``kept``: for how many snapshots
        changes are kept.
        """
        bases, folders = self._list_bases(max(kept, LOOKED_AT), snapshot_id)
        # Neither names nor revisions say for sure which cluster is the later one.
        bases.sort(key=lambda base: present.is_after(base.history))
        for base in bases:
            if present.branch and (own := parse_history(base.history)):
                folders.setdefault(name_history(int(own.cluster, 16), present.branch), {})
        ends = {history: find_end_s(history, folders) for history in folders}
        segments = {
            history: _gather_segments(history, folders)
            for history in sorted(folders, key=lambda history: ends[history] or math.inf)
        }
        known = {history: is_end_known(history, folders) for history in folders}
        return [
            Restorable(
                base,
                history,
                ends[history],
                known[history],
                tuple(find_chain(own, base.revision)),
                own,
                present.reuses_revisions and present.is_after(history),
            )
            for base in bases
            for history, own in segments.items()
            if base.is_part_of(history, folders)
        ]

    def has_other_changes(
        self, segments: Mapping[Span, str], folder: Path, spans: Sequence[Span]
    ) -> bool:
        """Whether segments in the bucket have other changes than some of a folder.

        The last two segments that overlap, and can be read, are compared.
        """
        there = sorted(segments.items(), reverse=True)
        pairs = (
            (own, span, name)
            for own in reversed(spans)
            for span, name in there
            if span.first <= own.last and own.first <= span.last
        )
        for own, span, name in pairs:
            both = Span(max(own.first, span.first), min(own.last, span.last))
            with suppress(SegmentError):
                if theirs := self._read_segment(name):
                    ours = decode_segment((folder / name_segment(*own)).read_bytes())
                    return _list_rows(ours, both) != _list_rows(theirs, both)
        return False

    def list_restorable(self, kept: int = 0, present: Present = UNKNOWN) -> list[Restorable]:
        """Return the snapshots that changes follow, as `list_distinct` leaves them."""
        return list_distinct(self.list_continued(kept, present=present))

    def choose(self, point: Point, kept: int = 0, present: Present = UNKNOWN) -> Restorable:
        """Return the newest snapshot before a point, or the one that it names, with its history.

        Raises:
            NeedsOperator: there is none.
        """
        continued = self.list_continued(kept, point.snapshot_id, present)
        if point.revision:
            return list_candidates(continued, point)[0]
        when = format_time(point.second)
        bases = (one.base for one in continued if point.snapshot_id in ("", one.base.snapshot_id))
        newest = next((base for base in bases if base.taken_by < when), None)
        for gap in self.list_gaps(continued, newest) if newest else ():
            if gap.after < when <= gap.until:
                raise NeedsOperator(gap.explain(point.second))
        for one in list_candidates(continued, point):
            if self.has_changes_of(one, point.second):
                continue
            # The bucket does not record when a restore ended a cluster, but a later snapshot tells.
            is_other = newest is not None and newest.cluster != one.base.cluster
            if newest and is_other and self.read_end(one).last_second < point.second:
                raise NeedsOperator(describe_unchanged(newest, point.second))
            return one
        raise NeedsOperator(NO_SNAPSHOT)

    def list_gaps(self, continued: Sequence[Restorable], base: Base) -> list[Gap]:
        """Return the times after a snapshot that cannot be restored because of a rebuild.

        Both `restorable` and `time=` go by this. A gap begins at the last archived change, because
        the rebuild may have lost later ones. It ends when the next history's archiver has caught up.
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
        with suppress(NeedsOperator):  # joined meanwhile
            if span and (segment := self._read_segment(found.segments[span])):
                return [moment for moment in segment.moments if moment.revision >= revision]
        return []

    def has_changes_of(self, found: Restorable, second: int) -> bool:
        """Whether the archive shows that a snapshot may have changes of a second, or later ones.

        The snapshot's own time does not tell: it is in whole seconds, and by the bucket's clock.
        """
        last = found.base.last_revision
        for span, name in found.segments.items():
            if not span.first <= last <= span.last:
                continue
            with suppress(NeedsOperator):  # joined meanwhile
                if segment := self._read_segment(name):
                    own = next(moment for moment in segment.moments if moment.revision >= last)
                    return own.second >= second and not own.is_late
        return False

    def has_key(self, found: Restorable) -> bool:
        """Whether the key opens a snapshot and all changes after it: it may have been another in between."""
        self._opened.intersection_update(found.segments.values())
        return not self._find_closed(found)

    def cut_to_key(self, found: Restorable) -> Restorable:
        """Return it up to the first changes with another key; without any if its snapshot has one."""
        closed = self._find_closed(found)
        if closed == found.base.snapshot_id:
            return replace(found, chain=())
        chain = takewhile(lambda span: found.segments[span] != closed, found.chain)
        return replace(found, chain=tuple(chain))

    def _find_closed(self, found: Restorable) -> str:
        """Return the first of a snapshot and its later changes that has another key; empty if none."""
        later = (found.segments[span] for span in found.chain if span.last > found.base.revision)
        snapshot_id = found.base.snapshot_id
        names = [name for name in (snapshot_id, *later) if name.endswith(ENCRYPTED)]
        if snapshot_id not in names and not is_dated(Path(snapshot_id).name):
            names.insert(0, snapshot_id)  # it may have lost its ending when it was renamed
        asked = [name for name in names if name not in self._opened]
        for name, start in self._objects.read_all(asked, encryption.HEADER_BYTES):
            if encryption.has_another_key(start, self._key):
                return name
            self._opened.add(name)
        return ""

    def read_end(self, found: Restorable) -> Header:
        """Return what the last segment that continues a snapshot says of itself.

        Raises:
            NeedsOperator: it is damaged, or there is another key.
        """
        name = found.segments[found.chain[-1]]
        ((_, data),) = self._objects.read_all((name,))
        return _cut(name, self._open(name, data), found.last_revision)[0].header

    def fetch_snapshot(self, found: Restorable, stream: IO[bytes]) -> None:
        """Write the snapshot that changes continue.

        Raises:
            NeedsOperator: it is damaged, or there is another key.
        """
        self._objects.get(found.base.snapshot_id, stream, self._key)

    def fetch_until(self, found: Restorable, point: Point, target: Path) -> int:
        """Write the segments up to a point; return its revision.

        No time is left to the engine: an attached one of an earlier release trusts a clock that was ahead.

        Raises:
            NeedsOperator: as `fetch`, or the archive does not know the revision of that time.
        """
        self.fetch(found, target, revision=point.revision, second=point.second)
        if point.revision:
            return point.revision
        before = max(found.base.revision, find_end(list_spans(target)[:-1]))
        with closing(self._read_moments(found.history, before)) as moments:
            demand_one_pass(moments, point.second, before)
        if _is_state_at(found.base, point.second, target):
            return found.base.revision
        try:
            return History(target, found.base.revision).find_revision(point.second)
        except ArchiveError as error:
            raise NeedsOperator(str(error)) from None

    def _read_moments(self, history: str, revision: int) -> Generator[Moment, None, None]:
        """Give the times of the segments after a revision, up to one that cannot be read."""
        segments = self.list_segments(history)
        names = (segments[span] for span in find_chain(segments, revision) if span.last > revision)
        # Later changes may be lost, or have another key.
        with suppress(NeedsOperator, SegmentError):
            for name, data in self._objects.read_all(names):
                yield from decode_segment(self._open(name, data)).moments

    def fetch(
        self, found: Restorable, target: Path, *, revision: int = 0, second: int = 0
    ) -> None:
        """Write segments to a folder, up to one that reaches a revision, or else a second, or all.

        With a second, what was seen after the end of the history is left out: an archiver that missed a
        rebuild has taken it from the next one.

        The archiver goes on meanwhile: a segment may be gone that was there, and a joined one has it.
        One that is damaged, or has another key, counts as missing: others may have its changes.
        So does one that was late at that second, if others have them: see `_demand_best_times`.

        Raises:
            NeedsOperator: changes are missing, or there is no room.
        """
        reached = 0
        unusable: dict[str, str] = {}
        while True:
            segments = self.list_segments(found.history)
            usable = {span: name for span, name in segments.items() if name not in unusable}
            chain = find_chain(usable, max(found.base.revision, reached))
            names = [segments[span] for span in chain if span.last > reached]
            lasts = {segments[span]: span.last for span in chain}
            try:
                for name, data in self._objects.read_all(names):
                    try:
                        segment, opened = _cut(name, self._open(name, data), lasts[name])
                        header = segment.header
                        if not revision and 0 < second <= header.last_second:
                            end = max(found.base.revision, reached)
                            _demand_best_times(name, segment, second, usable, end)
                    except NeedsOperator as need:
                        unusable[name] = str(need)
                        break
                    if second and 0 < found.ended_s < header.last_second:
                        if last := _find_last_seen(segment, found.ended_s):
                            _keep(target, *_cut(name, opened, last))
                        return
                    _keep(target, segment, opened)
                    has_second = not revision and 0 < second <= header.last_second
                    is_later = header.last > found.base.revision  # only such changes date it
                    if (has_second and is_later) or 0 < revision <= header.last:
                        return
                    reached = header.last
                else:
                    break
            except NeedsOperator:
                if lasts.keys() <= set(self.list_segments(found.history).values()):
                    raise
        end = max(found.base.revision, reached)
        if after := min((span for span in segments if span.last > end), default=None):
            lack = f"the bucket lacks revisions {end + 1} to {after.first - 1}"
            if revision or second or segments[after] in unusable:
                raise _end_at(found.base, reached, unusable.get(segments[after], lack))

    def _read_segment(self, name: str) -> Segment | None:
        """Return a segment of the bucket; nothing if it is damaged, or has another key.

        Raises:
            NeedsOperator: it is not there, or the bucket does not answer.
        """
        ((_, data),) = self._objects.read_all((name,))
        with suppress(NeedsOperator, SegmentError):
            return decode_segment(self._open(name, data))
        return None

    def _open(self, name: str, data: bytes) -> bytes:
        if not name.endswith(ENCRYPTED):
            return data
        if not self._key:
            raise NeedsOperator(f"{name} is encrypted: set the option snapshot-key to its secret")
        with _naming(name):
            return b"".join(encryption.decrypt((data,), self._key))

    def drop_outdated(self, present: str, kept: int) -> None:
        """Delete the changes that none of the newest so many snapshots needs.

        All changes of the present history stay as long as it has no snapshot.
        """
        bases, folders = self._list_bases(kept)
        outdated: list[str] = []
        for history, segments in folders.items():
            needed = (base.revision for base in bases if _may_need(base, history, folders))
            first = min(needed, default=0 if history == present else math.inf)
            outdated += (name for span, name in segments.items() if span.last < first)
        self._objects.remove(outdated)

    def read_newest(self, history: str, revision: int) -> list[Row]:
        """Return the rows of the last archived revision; none if no segment with it can be opened.

        Raises:
            NeedsOperator: the bucket does not answer.
        """
        for span, name in self.list_segments(history).items():
            with suppress(SegmentError):
                if span.last == revision and (segment := self._read_segment(name)):
                    return _list_rows(segment, Span(revision, revision))
        return []


@contextmanager
def _naming(name: str) -> Iterator[None]:
    """Tell the operator which segment is damaged, or has another key."""
    try:
        yield
    except (SegmentError, encryption.DecryptionError) as error:
        raise NeedsOperator(f"{name} {error}") from error


def _end_at(base: Base, revision: int, reason: str) -> NeedsOperator:
    """Say why the changes that follow a snapshot are of no use after a revision, and what is left."""
    if revision < base.last_revision:
        return NeedsOperator(f"{reason}; id={base.snapshot_id} alone restores that snapshot")
    return NeedsOperator(
        f"{reason}; the last that can be reached from {base.snapshot_id} is revision {revision}"
    )


def _cut(name: str, data: bytes, last: int) -> tuple[Segment, bytes]:
    """Verify a segment, and return it without the revisions after one: they are of another history."""
    with _naming(name):
        segment = decode_segment(data)
        if segment.header.last > last:
            data = cut_segment(segment, last)
            segment = decode_segment(data)
        return segment, data


def _demand_best_times(
    name: str, segment: Segment, second: int, usable: Mapping[Span, str], revision: int
) -> None:
    """Refuse a segment that was late at a second, if others have its changes after a revision.

    A former leader that was cut off archives at once all that the next one has archived in time.

    Raises:
        NeedsOperator: they have.
    """
    reaching = (one for one in segment.moments if one.second >= second and one.revision > revision)
    if (first := next(reaching, None)) and first.is_late:
        others = (span for span, other in usable.items() if other != name)
        if find_end(find_chain(others, revision)) >= first.revision:
            raise NeedsOperator(f"{name} was archived late")


def _keep(folder: Path, segment: Segment, data: bytes) -> None:
    with open_sparing(folder / name_segment(segment.header.first, segment.header.last)) as file:
        file.write(data)


def _find_last_seen(segment: Segment, second: int) -> int:
    """Return up to which revision all of a segment was seen by the end of a second; 0 if nothing was."""
    seen = takewhile(lambda moment: moment.second <= second, segment.moments)
    return max((moment.revision for moment in seen), default=0)


def _list_rows(segment: Segment, span: Span) -> list[Row]:
    return [row for row in segment.rows() if span.first <= revision_of(row) <= span.last]
