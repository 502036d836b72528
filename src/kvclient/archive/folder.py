"""Segments in a folder: written whole or not at all, and read as one history."""

from __future__ import annotations

import contextlib
import errno
import os
import tempfile
from collections.abc import Iterable, Iterator
from itertools import pairwise
from pathlib import Path
from typing import Final

from etcdwire.changes.rows import Row, change_of, revision_of
from etcdwire.changes.segments import (
    HEADER_BYTES,
    SUFFIX,
    Header,
    LinkCheck,
    Moment,
    Segment,
    SegmentError,
    Span,
    add_leases,
    decode_header,
    decode_segment,
    make_link,
    name_segment,
    parse_name,
)
from kvclient.archive.chain import find_chain, find_end
from kvclient.archive.errors import ArchiveError
from kvclient.archive.file_locks import take_lock
from kvclient.archive.passes import Pass, Passes
from kvclient.archive.times import format_time

_PARTIAL: Final = ".part"
_LOST: Final = (errno.EIO, errno.EBADMSG, errno.ENOENT, errno.ELOOP, errno.EISDIR)
"""Errors of one file, unlike missing rights or too many open files."""
_REMEDY: Final = "name that one to go there, or begin with a snapshot from behind the gap"
_TOO_EARLY: Final = "take an older snapshot, or name a revision"
_FOREIGN: Final = (
    "has another revision {} than what comes before it: a cluster was restored or rebuilt, and one "
    "archive has its history from before and after"
)


def write_segment(folder: Path, name: str, data: bytes) -> None:
    """Write a file that only its owner can read: it has all values.

    Raises:
        OSError: the disk is full, or the folder is gone.
    """
    descriptor, path = tempfile.mkstemp(_PARTIAL, f".{name}.", folder)
    partial = Path(path)
    try:
        with os.fdopen(descriptor, "wb") as file:
            take_lock(descriptor)
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
            partial.replace(folder / name)  # while it is locked: see ``drop_partial``
    except BaseException:
        partial.unlink(missing_ok=True)  # a full disk has other users
        raise
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def drop_partial(folder: Path) -> None:
    """Delete what archivers left behind that were killed while they wrote a segment.

    Another one may be writing now. It locks its file before it writes the first byte.
    """
    for partial in folder.glob(f".*{SUFFIX}*{_PARTIAL}"):
        with contextlib.suppress(FileNotFoundError, BlockingIOError), partial.open("r+b") as file:
            if os.fstat(file.fileno()).st_size:
                take_lock(file.fileno())
                partial.unlink()


def list_spans(folder: Path) -> list[Span]:
    """The segments of a folder, by name only.

    Raises:
        OSError: there is no such folder.
    """
    return sorted(span for entry in os.scandir(folder) if (span := parse_name(entry.name)))


def read_file(path: Path, size_bytes: int = -1) -> bytes:
    """The bytes of a segment, or its first ones.

    Raises:
        SegmentError: this file is lost; the others are still of use.
        OSError: something else keeps it from being read.
    """
    try:
        with path.open("rb") as file:
            return file.read(size_bytes)
    except OSError as error:
        if error.errno not in _LOST:
            raise
        raise SegmentError(f"cannot be read ({error.strerror})") from None


def read_end(folder: Path) -> tuple[Header, list[Row]] | None:
    """The newest segment, after which archiving goes on, and the rows of its last revision; nothing
    if there is none.

    Raises:
        ArchiveError: it is damaged.
    """
    spans = list_spans(folder)
    if not spans:
        return None
    path = folder / name_segment(*max(spans, key=lambda span: span.last))
    try:
        segment = decode_segment(read_file(path))
        return segment.header, segment.read_last()
    except SegmentError as error:
        raise ArchiveError(f"{path} {error}: move it away, and run the command again") from None


class History:
    """What a folder holds after a revision: one chain of segments without a gap."""

    def __init__(
        self, folder: Path, revision: int, damaged: Iterable[tuple[str, str]] = ()
    ) -> None:
        """Look at names and headers.

        Args:
            folder: the segments.
            revision: where the history begins: that of a snapshot.
            damaged: names of files that are known not to count, and what is wrong with each.

        Raises:
            ArchiveError: segments of two clusters are there.
            OSError: the folder cannot be read.
        """
        self.revision = revision
        self.leases: dict[int, int] = {}
        """Seconds that leases were granted for, of the segments that were read."""
        self.is_unchecked = False
        """Whether rows were given although nothing shows that they are of the snapshot's history."""
        self._folder = folder
        self._problems: dict[Span, str] = {}
        self._headers: dict[Span, Header] = {}
        self._scan(dict(damaged))
        self._chain = find_chain(self._headers, revision)

    def _scan(self, damaged: dict[str, str]) -> None:
        for span in list_spans(self._folder):
            self._look(span, damaged.get(name_segment(*span), ""))
        if not self._headers and not self._problems:
            raise ArchiveError(f"{self._folder} has no segments of changes")
        self._demand_one_cluster()

    def _path(self, span: Span) -> Path:
        return self._folder / name_segment(*span)

    def _look(self, span: Span, problem: str) -> None:
        try:
            if problem:
                raise SegmentError(problem)  # noqa: TRY301 - one place takes note of it
            header = decode_header(read_file(self._path(span), HEADER_BYTES))
            if Span(header.first, header.last) != span:
                text = f"has the revisions {header.first} to {header.last}: it was renamed"
                raise SegmentError(text)  # noqa: TRY301 - one place says what is wrong
        except SegmentError as error:
            self._problems[span] = str(error)
        else:
            self._headers[span] = header

    def _demand_one_cluster(self) -> None:
        clusters = {header.cluster_id: span for span, header in sorted(self._headers.items())}
        if len(clusters) > 1:
            (one, first), (other, second), *_ = clusters.items()
            raise ArchiveError(
                f"{self._path(first)} is of cluster {one:x}, and {self._path(second)} of cluster "
                f"{other:x}: give each cluster a folder of its own"
            )

    @property
    def cluster_id(self) -> int:
        """Whose history it is; 0 where no file says so."""
        return next((header.cluster_id for header in self._headers.values()), 0)

    @property
    def last_revision(self) -> int:
        """The last that can be reached."""
        return max(self._chain[-1].last, self.revision) if self._chain else self.revision

    @property
    def last_second(self) -> int:
        """When the last one was made; 0 where nothing follows the beginning."""
        return self._headers[self._chain[-1]].last_second if self._chain else 0

    def describe_end(self, revision: int = 0, known_reason: str = "") -> str:
        """Why the history ends where it does, or at an earlier revision."""
        end = revision or self.last_revision
        second = next((self._headers[s].last_second for s in self._chain if s.last == end), 0)
        shown = f"revision {end}{f' of {format_time(second)}' if second else ''}"
        reason = f"{self._folder} ends there"
        damaged = next((s for s in sorted(self._problems) if s.first <= end + 1 <= s.last), None)
        after = next((span for span in sorted(self._headers) if span.first > end + 1), None)
        if known_reason:
            reason = known_reason
        elif damaged:
            reason = f"{self._path(damaged)} {self._problems[damaged]}"
        elif after:
            reason = f"{self._folder} lacks revisions {end + 1} to {after.first - 1}"
        return f"{reason}; the last that can be reached from revision {self.revision} is {shown}"

    @property
    def archived_revision(self) -> int:
        """The last one in the folder, whether it can be reached or not."""
        return find_end([*self._headers, *self._problems])

    @property
    def _has_gap(self) -> bool:
        """Whether there are changes behind the last one that can be reached."""
        return self.last_revision < self.archived_revision

    def demand_end(self) -> None:
        """Refuse a history that a missing or damaged segment cuts short.

        Raises:
            ArchiveError: names the gap, and the last revision before it.
        """
        if self._has_gap:
            raise ArchiveError(f"{self.describe_end()}: {_REMEDY}")

    def demand(self, revision: int) -> None:
        """Refuse a revision that cannot be reached.

        Raises:
            ArchiveError: says why, and which is the last.
        """
        if revision < self.revision:
            raise ArchiveError(
                f"revision {revision} is older than the snapshot, which is at {self.revision}: "
                "take an older snapshot"
            )
        if revision > self.last_revision:
            raise ArchiveError(f"revision {revision}: {self.describe_end()}")

    def find_moment(self, revision: int) -> Moment | None:
        """When a revision was seen; nothing if it is not in the chain."""
        span = next((one for one in self._chain if one.first <= revision <= one.last), None)
        segment = self._read(span) if span else None
        moments = segment.moments if segment else ()
        return next((one for one in moments if one.revision >= revision), None)

    def find_revision(self, second: int, remedy: str = _TOO_EARLY) -> int:
        """The last revision that was made before a second began; ``remedy`` is for one too early.

        Raises:
            ArchiveError: the archive does not know, or does not reach that far.
        """
        asked = format_time(second)
        passes = self._find_passes(second)
        while self._avoid_late(second, passes.found):
            passes = self._find_passes(second)
        passes.demand_one()
        revision, after = passes.found[-1] if passes.found else (0, None)
        # Others may have been made within the second of the last one.
        if not self._chain or (revision and after is None):
            if self._chain and not self._has_gap:
                raise ArchiveError(
                    f"{asked} is after the last archived change, revision {self.last_revision} of "
                    f"{format_time(self.last_second)}: a running archiver may still hold later changes, "
                    "so wait for it and try again. If there are none, name that revision to go there"
                )
            raise ArchiveError(f"{asked}: {self.describe_end()}")
        if after is None or revision < self.revision:
            raise ArchiveError(
                f"{asked} is before revision {self.revision}, where this history begins, or the "
                f"archive does not know: {remedy}"
            )
        if after.is_late:
            raise ArchiveError(
                f"{asked}: revisions {revision + 1} to {after.revision} were archived late, "
                f"at {format_time(after.second)}, and may have been made before or after: name the "
                "revision instead"
            )
        for one, two in pairwise(self._chain):
            if one.last == revision:  # only the next one says that it was still the last by then
                earlier, later = self._read(one), self._read(two)
                if earlier is None or later is None:
                    return self.find_revision(second, remedy)
                self._demand_continued(earlier, later)
        return revision

    def _avoid_late(self, second: int, passes: list[Pass]) -> bool:
        """Go on without the segment that was late at a second, if the others reach as far.

        An archiver that was held up writes at once all that another one has archived in time.
        """
        span = next((s for s in self._chain if self._headers[s].last_second >= second), None)
        if span is None or any(not one.after or not one.after.is_late for one in passes):
            return False
        chain = find_chain(self._headers.keys() - {span}, self.revision)
        if find_end(chain) < self.last_revision:
            return False
        del self._headers[span]
        self._chain = chain
        return True

    def _demand_continued(self, earlier: Segment, later: Segment) -> None:
        """Refuse neighbours in the chain that are of two histories.

        Raises:
            ArchiveError: they are.
        """
        with contextlib.suppress(ValueError):  # who reads their rows hears of that
            if not later.follows(earlier):
                raise self._refuse_foreign(later, earlier.header.last)

    def _refuse_foreign(self, segment: Segment, end: int) -> ArchiveError:
        path = self._path(Span(segment.header.first, segment.header.last))
        return ArchiveError(self.describe_end(end, f"{path} {_FOREIGN.format(end)}"))

    def _find_passes(self, second: int) -> Passes:
        """Only segments in which the calendar may come to a second are read."""
        passes = Passes(second)
        for span in self._chain:
            header = self._headers[span]
            moments: Iterable[Moment] = (Moment(header.last_second, span.last),)
            if header.last_second >= second and (passes.before or header.first_second < second):
                segment = self._read(span)
                if segment is None:
                    return self._find_passes(second)
                moments = segment.moments
            for moment in moments:
                passes.take(moment)
        return passes

    def _read(self, span: Span) -> Segment | None:
        """A segment of the chain; nothing if it is damaged: then the chain goes on without it."""
        try:
            return decode_segment(read_file(self._path(span)))
        except SegmentError as error:
            self._problems[span] = str(error)
            del self._headers[span]
            self._chain = find_chain(self._headers, self.revision)
            return None

    def segments(self, last: int, remedy: str = _REMEDY) -> Iterator[Segment]:
        """The segments up to one that has a revision; ``remedy`` is for who needs one that is damaged.

        Raises:
            ArchiveError: a file is damaged, and no other one has its changes; or it is of another
                history than the one before it.
        """
        count, earlier = 0, None
        while count < len(self._chain):
            segment = self._read(self._chain[count])
            if segment is not None:
                if earlier is not None:
                    self._demand_continued(earlier, segment)
                yield segment
                if segment.header.last >= last:
                    return
                count, earlier = count + 1, segment
            elif self.last_revision < last:
                raise ArchiveError(f"{self.describe_end()}: {remedy}")

    def rows(
        self, last: int, newest: Row = (0, b""), has_link: LinkCheck = lambda _: None
    ) -> Iterator[Row]:
        """All changes after the beginning, up to a revision.

        ``leases`` and ``is_unchecked`` are set meanwhile.

        Args:
            last: the revision.
            newest: the last row of the snapshot, to see that both are of one history.
            has_link: compares its whole last revision, where that row is not enough.

        Raises:
            ArchiveError: a file is damaged, or of another history than what comes before it.
        """
        end = self.revision
        is_checked = end == 1  # every history begins with that
        for segment in self.segments(last):
            add_leases(self.leases, segment.leases)
            span = Span(segment.header.first, segment.header.last)
            known = revision_of(newest)
            is_same = not span.first <= known <= span.last  # then there is nothing to compare
            try:
                if not is_checked and span.first <= min(self.revision + 1, last):
                    is_checked = self._demand_snapshot(segment, newest, has_link)
                self.is_unchecked = not is_checked and last > self.revision
                for row in segment.rows():
                    revision = revision_of(row)
                    if revision <= end:
                        is_same = is_same or (revision == known and _is_same(row, newest))
                        continue
                    if not is_same:
                        break
                    if revision > last:
                        return
                    yield row
                    newest = row
                if not is_same:
                    raise SegmentError(_FOREIGN.format(known))
            except ValueError as error:
                self._problems[span] = str(error)
                reason = f"{self._path(span)} {error}"
                raise ArchiveError(self.describe_end(end, reason)) from None
            end = span.last

    def _demand_snapshot(self, segment: Segment, newest: Row, has_link: LinkCheck) -> bool:
        """Compare the snapshot's last revision with a segment that has it, or begins behind it;
        whether that was possible.

        Raises:
            ArchiveError: they are of two histories.
        """
        link = segment.link
        if segment.header.first <= self.revision:
            rows = [row for row in segment.rows() if revision_of(row) == self.revision]
            if rows == [newest]:  # a row has its place, so the snapshot has no other one either
                return True
            link = make_link(rows, self.revision)
        is_same = has_link(link) if link else None
        if is_same is False:
            raise self._refuse_foreign(segment, self.revision)
        return bool(is_same)


def _is_same(one: Row, other: Row) -> bool:
    """Whether two rows of a revision tell of the same change."""
    return change_of(one) == change_of(other)
