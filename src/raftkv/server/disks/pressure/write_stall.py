"""A write stall: too much waits in memory for a full store.

The member adds no values, but reads continue, even if all members stall. Reads need a leader that
has committed an entry of its term, and their clients have to log in.
"""

from __future__ import annotations

from typing import Final

from raftkv.raft.messages import Append
from raftkv.server.disks.pressure.held_writes import is_never_held

HAND_OVER_BYTES: Final = 1 << 20
HAND_OVER_EVERY_S: Final = 600.0
"""A leader tries again after so many bytes of entries, or so long: perhaps nobody has room."""


class WriteStall:
    """One stall, from its start to its end."""

    def __init__(self) -> None:
        self._refused_term = 0
        self._hand_over_at_bytes = 0
        self._hand_over_at_s = 0.0

    def takes(self, append: Append, last_index: int, last_term: int) -> bool:
        """Whether a follower whose log ends there takes these entries.

        A new leader commits its first entry behind those that it has not committed, which are bounded.
        It gets no help from who lacks committed ones: the others have gone on without that member.
        """
        if last_term < append.term and append.commit <= last_index:
            return True
        if append.term != self._refused_term and not all(map(is_never_held, append.entries)):
            self._refused_term = append.term  # nothing behind it would fit to the log
        return append.term != self._refused_term

    def begins_hand_over(self, entries_bytes: int, now_s: float) -> bool:
        """Whether a leader should try now to let another member lead."""
        if entries_bytes < self._hand_over_at_bytes and now_s < self._hand_over_at_s:
            return False
        self._hand_over_at_bytes = entries_bytes + HAND_OVER_BYTES
        self._hand_over_at_s = now_s + HAND_OVER_EVERY_S
        return True
