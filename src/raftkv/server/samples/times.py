"""Notes once a second which revision the cluster has reached.

A linearizable read tells, so a member that lags or is cut off notes nothing wrong: what it missed
it notes as late when it is back.
"""

from __future__ import annotations

import time
from bisect import bisect_left
from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from etcdwire.changes.segments import Moment
from etcdwire.changes.times import SLOT_BYTES, find_newer_end, pack_moment, unpack_moments
from raftkv.api.interfaces import Consensus
from raftkv.api.scheduler import Scheduler
from raftkv.replica.effects import Rejected
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.replica.state.standby import Phase
from raftkv.server.samples.ring import Ring
from raftkv.values import NO_MEMBER

SLOTS: Final = 1 << 17
"""2 MiB: a day and a half of a cluster that changes every second."""
MARGIN: Final = 60
"""The oldest slots are not read: they are the next to be written, perhaps while they are read."""
OFF_S: Final = 0.5
"""A time may be off by so much. What may have been made earlier is late."""
SLACK_S: Final = 2
"""A clock that is corrected by less goes on as if nothing had happened."""


def _boot_s() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class RevisionTimes:
    """The times of one member's revisions (``api.waiters.ReadyWaiter``)."""

    def __init__(
        self,
        consensus: Consensus,
        state: ReplicatedState,
        scheduler: Scheduler,
        file: Path,
        submit: Callable[[Callable[[], None]], None],
        wall_s: Callable[[], float] = time.time,
        steady_s: Callable[[], float] = _boot_s,
    ) -> None:
        """Continue the file, or create it. Raises ``OSError`` if it cannot be opened.

        ``submit`` runs a write on another thread. ``steady_s`` is a clock that is never set, and that runs
        while the machine sleeps.
        """
        self._consensus, self._state, self._scheduler = consensus, state, scheduler
        self._submit = submit
        self._wall_s, self._steady_s = wall_s, steady_s
        self._ring = Ring(file, SLOT_BYTES, SLOTS)
        self._next = self._find_end()
        """The number of the next slot."""
        self._written = self._next
        """The number behind the last one that the disk took."""
        self._waiting: deque[tuple[int, Moment]] = deque(maxlen=SLOTS)
        """Numbered moments that the disk has not taken yet. Beyond a whole round the oldest go."""
        self._last = self._read_one(self._next - 1)
        self._is_asking = False
        self._asked_s = self._sure_s = float("-inf")
        self._compared_s = steady_s()
        self._offset_s = wall_s() - self._compared_s
        """Between the two clocks, when they were last compared."""
        self._part = self._state.standby.number, self._state.standby.promoted_at
        """Of the cluster, at the last look."""

    def _find_end(self) -> int:
        """The slot after the newest. Up to there revisions grow; behind it is what came before."""
        first = self._read_one(0).revision
        end = bisect_left(range(SLOTS), True, key=lambda n: self._read_one(n).revision < first)
        # That may be a gap, as a power cut leaves.
        return find_newer_end(self._ring.read(0, SLOTS), self._read_one(end - 1).revision) or end

    def _read_one(self, number: int) -> Moment:
        """A noted moment; revision 0 where there is none."""
        return next(iter(unpack_moments(self._ring.read(number, number + 1))), Moment(0, 0))

    def look(self) -> None:
        """Ask now, and again whenever a second ends."""
        self._scheduler.call_later(1.5 - (self._wall_s() + 0.5) % 1, self.look)
        if self._waiting:  # the disk may have room again
            self._submit(partial(self._write, self._waiting))
        if self._has_followed():
            self._forget()
        elif not self._is_asking and self._consensus.leader_id != NO_MEMBER:
            self._is_asking = True
            self._asked_s = self._steady_s()
            self._consensus.read(self)

    def _has_followed(self) -> bool:
        """Whether the cluster was a standby since the last look.

        A member that was away may have missed all of that, from the copy to the promotion.
        """
        state = self._state.standby
        (number, promoted_at), self._part = self._part, (state.number, state.promoted_at)
        has_missed = state.number != number and state.promoted_at != promoted_at
        return has_missed or state.phase in (Phase.COPYING, Phase.FOLLOWING)

    def rejected(self, rejection: Rejected) -> None:  # noqa: ARG002 - see ``waiters``
        """The leader was lost: ask again."""
        self._is_asking = False

    def ready(self) -> None:
        """This member has all that was there when it asked."""
        self._is_asking = False
        if self._state.kv.revision < self._last.revision:
            self._forget()  # the data went back, as from a copy of its files: revisions come again
        now_s, wall_s = self._steady_s(), self._wall_s()
        revision, second = self._state.kv.revision, self._go_on(round(wall_s) - 1)
        is_late = wall_s - (now_s - self._sure_s) < second - OFF_S
        if abs(wall_s - now_s - self._offset_s) > SLACK_S:  # the clock was set
            self._note(Moment(round(now_s + self._offset_s) - 1, revision, is_late))
            earliest = round(wall_s - (now_s - self._compared_s))
            if earliest < second:  # at any time while there was no leader
                self._note(Moment(earliest - 1, revision, is_late=True))
            self._note(Moment(second, revision, is_late=True))
        elif second < self._last.second:  # it was set back while this member was stopped
            self._note(Moment(second, revision, is_late=True))
        elif revision > self._last.revision:
            self._note(Moment(second, revision, is_late))
        self._sure_s, self._compared_s, self._offset_s = self._asked_s, now_s, wall_s - now_s

    def _go_on(self, second: int) -> int:
        """A second that is not before the last one, unless the clock was set."""
        last = self._last.second
        return last if 0 < last - second <= SLACK_S else second

    def _note(self, moment: Moment) -> None:
        self._last = moment
        self._waiting.append((self._next, moment))
        self._submit(partial(self._write, self._waiting))
        self._next += 1

    def _write(self, waiting: deque[tuple[int, Moment]]) -> None:
        """Write in order, and skip no slot that is refused: it may tell that the clock was set."""
        while waiting:
            number, moment = waiting[0]
            is_late = moment.is_late or number != self._written
            self._ring.write(number, pack_moment(moment._replace(is_late=is_late)))
            self._written = number + 1
            waiting.popleft()

    def _forget(self) -> None:
        """A standby has the revisions of its primary, and does not know when they were made."""
        self._sure_s, self._compared_s = float("-inf"), self._steady_s()
        self._offset_s = self._wall_s() - self._compared_s
        if self._last.revision:
            self._last = Moment(0, 0)
            self._waiting = deque(maxlen=SLOTS)
            self._next = 0
            self._submit(self._ring.clear)

    def read_later(self) -> Callable[[], bytes]:
        """What reads all slots, on any thread."""
        present = self._list_present()
        waiting = self._waiting.copy()
        first, end = self._next - SLOTS + MARGIN, self._next - len(waiting)

        def read() -> bytes:
            written = self._ring.read(first, end) if first < end else b""
            moments = (*(moment for _, moment in waiting), *present)
            return written + b"".join(map(pack_moment, moments))

        return read

    def _list_present(self) -> list[Moment]:
        """This second, and the one before if its end is not noted yet."""
        wall_s, unsure_s = self._wall_s(), self._steady_s() - self._sure_s
        second, revision = int(wall_s), self._state.kv.revision
        is_late = unsure_s > 1 + OFF_S
        is_due = not is_late and wall_s - unsure_s < second - OFF_S
        seconds = (second - 1, second) if is_due else (second,)
        return [Moment(self._go_on(one), revision, is_late) for one in seconds]
