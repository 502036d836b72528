"""Scheduling of watch streams and hashes that read history: thousands do when a member is lost.

Each takes one step in a turn of the event loop while the time suffices. Beyond that, half of the time
goes to those that came first. Equal shares could be less than what is written meanwhile, and then none
would ever end. The other half goes round, so that a short job does not wait for all long ones.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from itertools import count
from typing import Final

TURN_S: Final = 0.05
"""Half of the usual time between two heartbeats."""
Step = Callable[[], bool]
"""Does a piece of work; returns whether another one can follow at once."""
_LOG: Final = logging.getLogger("raftkv.turns")


class CatchUps:
    """The streams of one member that are behind, and its hashes under way."""

    def __init__(
        self,
        call_soon: Callable[[Callable[[], None]], object],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._call_soon = call_soon
        self._clock = clock
        self._steps: dict[Step, int] = {}
        """In the order in which they came, with the last turn that each had; 0 for none."""
        self._turns = count(1)
        self._is_scheduled = self._is_stopped = False

    def add(self, step: Step) -> None:
        """Call this in coming turns, until it returns False."""
        self._steps[step] = 0
        self._schedule()

    def _schedule(self) -> None:
        if self._steps and not self._is_scheduled:
            self._is_scheduled = True
            self._call_soon(self._run)

    def stop(self) -> None:
        """Do no more work: the store that it reads is closed."""
        self._is_stopped = True

    def _run(self) -> None:
        if self._is_stopped:
            return
        steps, turn = self._steps, next(self._turns)
        self._serve(list(steps), turn)
        self._serve(
            sorted((one for one in steps if steps[one] < turn), key=steps.__getitem__), turn
        )
        self._is_scheduled = False
        self._schedule()

    def _serve(self, steps: list[Step], turn: int) -> None:
        until_s = self._clock() + TURN_S / 2
        for step in steps:
            self._steps[step] = turn
            try:
                goes_on = step()
            except Exception:  # noqa: BLE001 - our bug: one stream ends, the rest goes on
                _LOG.exception("reading history failed")
                goes_on = False
            if not goes_on:
                del self._steps[step]
            if self._clock() >= until_s:
                return
