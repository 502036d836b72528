"""How long to wait before the next attempt. Pure."""

from __future__ import annotations

import math
from typing import Final

COST_FACTOR: Final = 10
"""An attempt that loads the primary is followed by a pause of ten times its duration."""
PAUSE_MAX_S: Final = 600.0


class Backoff:
    """A pause that doubles with each failure."""

    def __init__(self, first_s: float, max_s: float = 0) -> None:
        """Without ``max_s`` the pause does not grow."""
        self._first_s, self._max_s = first_s, max_s or first_s
        self.reset()

    def reset(self) -> None:
        """Forget all failures."""
        self._next_s, self._until_s, self.reason = self._first_s, -math.inf, ""

    def fail(self, now_s: float, reason: str = "", took_s: float = 0) -> float:
        """Record a failure, and return the pause."""
        pause_s = max(self._next_s, min(COST_FACTOR * took_s, PAUSE_MAX_S))
        self._next_s = min(2 * self._next_s, self._max_s)
        self._until_s, self.reason = now_s + pause_s, reason
        return pause_s

    def is_waiting(self, now_s: float) -> bool:
        """Whether it is too early for another attempt."""
        return now_s < self._until_s
