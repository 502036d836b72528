"""Where the times of archived changes come to a second: more than once if a clock was set back."""

from __future__ import annotations

from typing import NamedTuple

from etcdwire.changes.segments import Moment
from kvclient.archive.collector import SILENT_S
from kvclient.archive.errors import ArchiveError
from kvclient.archive.times import format_time


class Pass(NamedTuple):
    """The last revision before a time, and the changes that came next; none at the archive's end."""

    revision: int
    after: Moment | None


class Passes:
    """The passes of one second, found in moments that come in their order."""

    def __init__(self, second: int, revision: int = 0) -> None:
        """``revision``: one from before that second, after which moments count; 0 if none is known."""
        self.before = revision
        """The last revision while the calendar is before that second; otherwise 0."""
        self.completed: list[Pass] = []
        self.peak_second = 0
        self._second = second
        self._end = revision

    def take(self, moment: Moment) -> None:
        """Go on by one moment; one that overlaps with the former ones does not count."""
        if moment.revision <= self._end:
            return
        # Archivers that take turns may differ a little.
        is_set_back = moment.second < self.peak_second - SILENT_S
        if moment.second < self._second and (self.before or not self._end or is_set_back):
            self.before = moment.revision
        elif self.before:
            self.completed.append(Pass(self.before, moment))
            self.before = 0
        self._end, self.peak_second = moment.revision, max(self.peak_second, moment.second)

    @property
    def found(self) -> list[Pass]:
        """All so far, with one that the next moment may complete."""
        return [*self.completed, Pass(self.before, None)] if self.before else self.completed

    def demand_one(self) -> None:
        """Refuse a second that came twice.

        Raises:
            ArchiveError: names the revisions of each pass.
        """
        found = self.found
        # A calendar that was set back had most likely jumped ahead before: that pass says nothing.
        if any(one.after and not one.after.is_late for one in found[:-1]):
            revisions = " and at ".join(f"revision {one.revision}" for one in found)
            raise ArchiveError(
                f"{format_time(self._second)}: the archiver's clock was set back, so that it came "
                f"to this time at {revisions}: name a revision"
            )
