"""Times of revisions, as members noted them."""

from __future__ import annotations

import contextlib
import time
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter
from typing import Final

from etcdwire.changes.segments import Moment
from etcdwire.changes.times import TIMES_PATH, TimesRequest, TimesResponse, unpack_moments
from etcdwire.data_classes import frozen
from etcdwire.errors import Code
from kvclient import Client, KvClientError, Member, RequestError
from kvclient.archive import ArchiveError
from kvclient.archive.folder import History
from kvclient.archive.times import format_time

TIMEOUT_S: Final = 1.0
"""For the other members: what one of them does not tell, another one may."""
SKEW_S: Final = 5
"""Clocks of members that differ by more leave open which one is right."""


class RepeatedTimeError(ArchiveError):
    """A member's clock came to a time, and was then set back to before it."""


@frozen
class MemberTimes:
    """What one member noted, in the order of revisions."""

    name: str
    member_id: int
    moments: Sequence[Moment]
    ahead_s: int = 0
    """Of this machine's clock, at present."""

    def find_moment(self, revision: int) -> Moment | None:
        """When a revision was made; nothing if it is newer than all that was noted."""
        at = bisect_left(self.moments, revision, key=attrgetter("revision"))
        return self.moments[at] if at < len(self.moments) else None

    def find_revision(self, second: int) -> int:
        """The last revision that was made before a second began.

        Raises:
            ArchiveError: this member does not know.
        """
        asked, moments = format_time(second), self.moments
        at = next((i for i, one in enumerate(moments) if one.second >= second), len(moments))
        if any(one.second < second for one in moments[at:]):
            # One that had jumped ahead, over this time, may have come to it only once.
            kind = ArchiveError if moments[at].is_late else RepeatedTimeError
            raise kind(
                f"{asked}: the clock of {self.name} was set back, so that it was this time twice: "
                "name a revision"
            )
        if at == len(moments):
            raise ArchiveError(f"{asked} is in the future by the clock of {self.name}")
        if not at:
            raise ArchiveError(
                f"{asked} is before {format_time(moments[0].second)}, since when {self.name} notes "
                "times: name a revision, or with --changes the folder that `archive` writes"
            )
        if moments[at].is_late:
            first, last = moments[at - 1], moments[at]
            raise ArchiveError(
                f"{asked}: {self.name} was away, or its clock was set, between "
                f"{format_time(first.second)} (revision {first.revision}) and "
                f"{format_time(last.second)} (revision {last.revision}): name a revision"
            )
        return moments[at - 1].revision

    def contradicts(self, revision: int, second: int) -> bool:
        """Whether by its clock this was clearly not the last revision before a second."""
        before, after = self.find_moment(revision), self.find_moment(revision + 1)
        return bool(
            (before and not before.is_late and before.second >= second + SKEW_S)
            or (after and not after.is_late and after.second < second - SKEW_S)
            # It may have been away for those two, and know that time all the same.
            or self.guess_revision(second - SKEW_S) > revision
            or 0 < self.guess_revision(second + SKEW_S) < revision
        )

    def has_repeated(self, second: int) -> bool:
        """Whether it saw its clock come to a second, and go back to before it."""
        try:
            self.find_revision(second)
        except ArchiveError as error:
            return isinstance(error, RepeatedTimeError)
        return False

    def guess_revision(self, second: int) -> int:
        """As ``find_revision``; 0 if this member does not know."""
        try:
            return self.find_revision(second)
        except ArchiveError:
            return 0


def find_agreed(members: Sequence[MemberTimes], second: int) -> int:
    """The last revision that was made before a second began, by the first member that knows.

    Raises:
        ArchiveError: none does, or clocks differ.
    """
    # It says best why none knows.
    witness = min(members, key=lambda one: (not one.has_repeated(second), one.moments[0].revision))
    member = next((one for one in members if one.guess_revision(second)), witness)
    revision = member.find_revision(second)
    disputing = set(_list_disputing(members, revision, second))
    for other in members:
        differs = abs(other.ahead_s - member.ahead_s) > SKEW_S
        if (
            other.member_id in disputing
            or other.contradicts(revision, second)
            or (differs and other.guess_revision(second) != revision)
        ):
            raise ArchiveError(
                f"the clocks of {member.name} and {other.name} differ: name a revision"
            )
    return revision


def _list_disputing(members: Sequence[MemberTimes], revision: int, second: int) -> Iterator[int]:
    """Who gives ``history`` a time by which this was not the last revision before a second.

    Around a member's absence the times of two clocks meet, and may overlap.
    """
    moments = [moment for member in members for moment in member.moments]
    near = {one.revision for one in moments if abs(one.second - second) <= 2 * SKEW_S}
    # An absence may end within another member's second.
    for end in {one.revision for one in moments if one.is_late}:
        found = (member.find_moment(end) for member in members)
        if any(one and abs(one.second - second) <= 2 * SKEW_S for one in found):
            near.add(end)
    for one in (*near, revision, revision + 1):
        for member in members:
            if (shown := member.find_moment(one)) and not shown.is_late:
                if (shown.second < second) != (one <= revision):
                    yield member.member_id
                break


class NotedTimes:
    """What the members of a cluster know together.

    The first one that knows counts, both ways: a time that was shown leads back to its revision or
    is refused, also where clocks differ a little.
    """

    def __init__(self, client: Client, connect: Callable[[Member], Client]) -> None:
        """Ask the member that answers. ``connect`` reaches the others, when that one does not know."""
        self._connect = connect
        self._client = client
        first = _ask(client)
        self._members = [first] if first else []
        self._is_complete = not first

    def _ask_others(self) -> None:
        self._is_complete = True
        asked = self._members[0].member_id
        for member in self._client.member_list(linearizable=False):
            if member.member_id == asked or not member.client_urls:
                continue
            with (
                contextlib.suppress(KvClientError),
                self._connect(member) as other,
            ):
                found = _ask(other)
                self._members += [found] if found else []

    def find_moment(self, revision: int) -> Moment | None:
        """When a revision was made: from who knows it, or else the earliest that it was there."""
        found = self._find_moments(revision)
        if not self._is_complete and any(one.is_late for one in found):
            self._ask_others()
            found = self._find_moments(revision)
        return next((one for one in found if not one.is_late), min(found, default=None))

    def _find_moments(self, revision: int) -> list[Moment]:
        found = (member.find_moment(revision) for member in self._members)
        return [moment for moment in found if moment is not None]

    def find_revision(self, second: int) -> int:
        """The last revision that was made before a second began.

        Raises:
            ArchiveError: nobody knows, or clocks differ.
        """
        if not self._is_complete:
            self._ask_others()
        if self._members:
            return find_agreed(self._members, second)
        raise ArchiveError(
            "this server does not note when revisions were made: name a revision, or with "
            "--changes the folder that `archive` writes"
        )


def find_archived(history: History, members: NotedTimes | MemberTimes, second: int) -> int:
    """The last revision before a second, by the archiver's clock and by that of the members.

    ``history`` may have shown either: that of the members without the archive, or before it had a
    change. Even with one clock, the two may put a change into neighbouring seconds. It then counts for
    the later one, so that no change stays that was shown with this time.

    Raises:
        ArchiveError: the archive does not know, the clocks differ, or it was that time twice.
    """
    asked = format_time(second)
    try:
        noted = members.find_revision(second)
    except RepeatedTimeError:  # the archiver may share that clock, and notes it only with a change
        raise
    except ArchiveError:
        noted = 0
    try:
        archived = history.find_revision(second, remedy="name a revision")
    except ArchiveError:
        if not noted:
            raise
        raise ArchiveError(
            f"{asked}: the archive does not tell which revision that was. By the clock of the "
            f"members it was {noted}: name that revision to go there"
        ) from None

    def list_shown(revision: int) -> set[int]:
        moments = history.find_moment(revision), members.find_moment(revision)
        return {one.second for one in moments if one and not one.is_late}

    revision = min(archived, noted or archived)
    undone = list_shown(revision + 1) | list_shown(max(revision + 1, archived, noted))
    is_early = any(one < second for one in undone) and undone != {second - 1, second}
    if is_early or any(one >= second for one in list_shown(revision)):
        raise ArchiveError(
            f"{asked} was revision {archived} by the archiver's clock, and {noted or 'another one'} "
            "by that of the members: name a revision"
        )
    return revision


def _ask(client: Client) -> MemberTimes | None:
    """What the member notes that answers; nothing from a server that notes no times."""
    try:
        answer = client.call(TIMES_PATH, TimesRequest(), TimesResponse)
    except RequestError as error:
        if error.code != Code.UNIMPLEMENTED:
            raise
        return None
    member_id = answer.header.member_id if answer.header else 0
    moments = unpack_moments(answer.slots)
    if not moments:
        return None
    ahead_s = moments[-1].second - int(time.time())  # the last one is the present
    return MemberTimes(answer.name or f"{member_id:x}", member_id, moments, ahead_s)
