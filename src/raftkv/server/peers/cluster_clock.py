"""Sharing the leader's time with all members; ``process.steady_clock`` has the rules."""

from __future__ import annotations

from collections.abc import Callable

from raftkv.api.interfaces import Consensus
from raftkv.server.disks.directory.clock_note import ClockNote
from raftkv.server.disks.directory.data_dir import Opened
from raftkv.server.process.steady_clock import ToldTime


class ClusterClock:
    """The time by which v2 TTLs start and end on every member."""

    def __init__(self, consensus: Consensus, note: ClockNote, opened: Opened) -> None:
        self._consensus, self._note = consensus, note
        self.time = ToldTime(note.resume(opened), consensus.read)

    def now_ms(self) -> int:
        return self.time.clock.now_ms()

    def share(self, send: Callable[[int], bool]) -> None:
        """As leader, send the time. ``send`` returns whether all members follow it."""
        self.time.clock.approach_time_of_day()
        if self._consensus.leader_id == self._consensus.member_id:
            self.time.tell(self._consensus.term, send)
        if self.time.is_shared:  # a wrong time that only this member has must not outlive it
            self._note.keep(self.time.clock.find_lag())
