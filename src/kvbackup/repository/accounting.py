"""Accounts for the changes that a cluster has in other histories than that of a state.

A writer may begin a history although the cluster has not forked, and an archiver may go on in the former
one. So the name of a history does not say whether its changes belong to a state.

| changes with higher revisions | result |
|---|---|
| beyond a recorded branch point | abandoned, and ignored |
| shown to continue the state | borrowed: a restore applies them |
| any others | unaccounted, so the state is not the latest for certain |

A segment continues a state if it repeats the state's last revision, or has its hash: see
``Segment.follows``. If that revision is only in the snapshot, the replay compares them.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from etcdwire.changes.segments import SegmentError, Span
from kvbackup.errors import UnreadableError
from kvbackup.repository.branch_points import Start
from kvbackup.repository.catalogue import Restorable
from kvbackup.repository.histories import has_branch_point, parse_history, read_cluster
from kvbackup.repository.layout import read_second
from kvbackup.repository.reading import Reader, shorten
from kvclient.archive.chain import find_chain, find_end


class Account:
    """One look at all histories of a state's cluster."""

    def __init__(self, reader: Reader, found: Restorable) -> None:
        self._reader = reader
        self._found = found
        own = (one for one in found.order.ends if read_cluster(one) == found.base.cluster)
        self._histories = found.order.sort_histories({found.history, *own})[::-1]
        """The earliest first."""
        self._at = self._histories.index(found.history)
        self._folders = reader.list_folders() if len(self._histories) > 1 else {}
        self._points = reader.branch_points

    def extend(self) -> Restorable:
        """Return the state with all changes that are shown to continue it.

        The latest history lends first, because an earlier one may hold changes that were lost.
        """
        found = self._found
        lenders = [one for one in reversed(self._histories) if self._may_lend(one)]
        while longer := next(filter(None, (self._borrow(found, one) for one in lenders)), None):
            found = longer
        guessed = (one for one in lenders if self._is_guess(one))
        forked = (one for one in self._histories[self._at + 1 :] if self._contradicts(found, one))
        return replace(found, merged=found.merged.union(guessed).difference(forked))

    def list_unaccounted(
        self, found: Restorable, continued: Sequence[Restorable]
    ) -> dict[str, int]:
        """Return the earlier histories that go beyond a state and are not abandoned, with their ends."""
        after, ends = max(found.archived_revision, found.base.last_revision), {}
        for history in self._histories[: self._at]:
            segments = self._folders.get(history, {})
            saved = (one.base.revision for one in continued if one.base.history == history)
            end = max([find_end(segments), *saved])
            if (
                end > after
                and not has_branch_point(history, self._histories)
                and not self._points.is_abandoned(history, segments, after, end)
            ):
                ends[history] = end
        return ends

    def _list_between(self, history: str) -> list[str]:
        """Return the histories from the earlier of this one and the state's to the later."""
        first, last = sorted((self._at, self._histories.index(history)))
        return self._histories[first : last + 1]

    def _may_lend(self, history: str) -> bool:
        """Whether no recorded branch point lies between a history and the state's."""
        ended = self._list_between(history)[:-1]
        return bool(ended) and not any(
            one in self._points.losses or has_branch_point(one, self._histories) for one in ended
        )

    def _is_guess(self, history: str) -> bool:
        """Whether nothing but guesses separate a history from the state's."""
        begun = self._list_between(history)[1:]
        return all(self._points.starts.get(one, Start(0)).is_guess for one in begun)

    def _contradicts(self, found: Restorable, history: str) -> bool:
        """Whether a history ends with a revision that the state's changes have with other rows."""
        segments = self._folders.get(history, {})
        end = find_end(segments)
        own = next(
            (found.segments[one] for one in found.chain if one.first <= end <= one.last), ""
        )
        if not own or own in segments.values():
            return False
        other = next(name for span, name in segments.items() if span.last == end)
        first, second = self._reader.read_segment(own), self._reader.read_segment(other)
        with suppress(SegmentError):
            return not (first and second and first.follows(second))
        return True

    def _borrow(self, found: Restorable, history: str) -> Restorable | None:
        segments = self._folders.get(history, {})
        chain = [
            one
            for one in find_chain(segments, found.last_revision)
            if one.last > found.last_revision
        ]
        if not chain or not self._continues(found, history, segments[chain[0]]):
            return None
        borrowed: Mapping[Span, str] = {one: segments[one] for one in chain} | dict(found.borrowed)
        joined = {**borrowed, **found.segments}
        return replace(
            found,
            chain=tuple(find_chain(joined, found.base.revision)),
            segments=joined,
            borrowed=borrowed,
            merged=found.merged.union(self._list_between(history)),
        )

    def _continues(self, found: Restorable, history: str, name: str) -> bool:
        """Whether a segment continues a state.

        After a real fork, lost changes may follow the same revision as the cluster's own. But they were
        seen before the later history began. An archiver's first segment has nothing to compare, and it
        counts only if no writer saw a fork.
        """
        end, segment = found.last_revision, self._reader.read_segment(name)
        if segment is None:
            return False
        is_linked = segment.header.first <= end or bool(segment.link) or end == 1
        seen_s = next(one.second for one in segment.moments if one.revision > end)
        is_in_time = self._histories.index(history) > self._at or seen_s >= self._find_begin_s()
        if not (is_linked or is_in_time if self._is_guess(history) else is_linked and is_in_time):
            return False
        if not found.chain:
            return True
        with suppress(UnreadableError, SegmentError):
            (last,) = self._reader.read_segments([found.segments[found.chain[-1]]])
            return segment.follows(shorten(*last, end)[0])
        return False

    def _find_begin_s(self) -> int:
        """Return when the state's history began. Its first snapshot was begun before it was named."""
        own = parse_history(self._found.history)
        begun_s = own.begun_s if own else 0
        return min(begun_s, read_second(self._found.base.snapshot_id) or begun_s)
