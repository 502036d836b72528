"""Whether messages queue up in a connection that still works. Pure: times are arguments."""

from __future__ import annotations

from collections import deque
from typing import Final

CLOGGED_S: Final = 0.5
"""No round trip on Earth takes so long, unless it waits in a queue."""
LASTS_S: Final = 2.0
"""A thin link acknowledges in lumps. One that is silent for longer may be dead."""
MARKS_MAX: Final = 1000


class Clogging:
    """Of one connection."""

    def __init__(self) -> None:
        self.written_bytes = 0
        self._delivered_bytes = 0
        self._marks: deque[tuple[float, int]] = deque()
        """When so many bytes had been written, of which some are not delivered yet."""
        self._until_s = 0.0

    def note(self, now_s: float, undelivered_bytes: int) -> float:
        """Return how long the bytes that were just delivered have waited, if that is a clog; or 0."""
        marks, delivered = self._marks, self.written_bytes - undelivered_bytes
        has_moved = bool(marks) and delivered > self._delivered_bytes
        waited_s = now_s - marks[0][0] if has_moved else 0.0
        self._delivered_bytes = delivered
        while marks and marks[0][1] <= delivered:
            marks.popleft()
        if undelivered_bytes and len(marks) < MARKS_MAX:
            marks.append((now_s, self.written_bytes))
        if waited_s < CLOGGED_S or not undelivered_bytes:
            return 0.0
        self._until_s = now_s + LASTS_S
        return waited_s

    def is_clogged(self, now_s: float) -> bool:
        return now_s < self._until_s
