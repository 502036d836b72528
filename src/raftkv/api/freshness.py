"""Age of a member's state, for reads that may be a stated time old.

A linearizable read brings everything that was acknowledged when it began. So a member that notes this time
knows how old its state is at most, by its own clock alone.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from functools import partial
from typing import Final

from raftkv.api.waiters import OnReady

RENEWED_AT: Final = 0.5
"""Part of the allowed age after which the next round begins, while the member still answers itself."""


def read_clock() -> float:
    """Seconds of a clock that goes on while the machine sleeps."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def parse_age(text: bytes) -> float:
    """Return the seconds that a caller allows.

    Raises:
        ValueError: not a number from 0 on.
    """
    try:
        age_s = float(text)
    except ValueError:
        age_s = -1.0
    if math.isfinite(age_s) and age_s >= 0:
        return age_s
    raise ValueError(f"max-age is a number of seconds, not {text.decode('latin-1')!r}")


class Freshness:
    """Since when this member has had all that was acknowledged before."""

    def __init__(
        self, read: Callable[[OnReady], None], clock: Callable[[], float] = read_clock
    ) -> None:
        """``read`` begins a linearizable read."""
        self._read = read
        self._clock = clock
        self._whole_at_s = -math.inf
        self._is_asking = False

    def is_within(self, age_s: float) -> bool:
        """Whether the state is at most so old; begins a round when it soon will not be."""
        now_s = self._clock()
        if now_s - self._whole_at_s > age_s * RENEWED_AT and not self._is_asking:
            self._is_asking = True
            caught_up = partial(self.end_round, now_s)
            self._read(OnReady(caught_up, lambda _: self.end_round(-math.inf)))
        return now_s - self._whole_at_s <= age_s

    def end_round(self, whole_at_s: float) -> None:
        """All is here that was acknowledged at this time; minus infinity if that is not known."""
        self._is_asking = False
        self._whole_at_s = max(self._whole_at_s, whole_at_s)
