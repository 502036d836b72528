"""Tells a process that was stopped from a disk that was slow.

Either makes a sync take long, and the event loop late if it does that sync itself. Only the first also
stops a thread that waits for nothing.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final

BEAT_S: Final = 0.25
SILENCE_S: Final = 2 * BEAT_S
"""Between two beats of a process that stood still."""


class Standstills(threading.Thread):
    """A thread that only looks at the clock."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        super().__init__(name="raftkv-standstills", daemon=True)
        self._clock = clock
        self._is_over = threading.Event()
        self._lock = threading.Lock()
        self._beat_s = clock()
        self._longest_s = self._former_s = 0.0

    def run(self) -> None:
        """Beat until ``stop``."""
        with self._lock:
            self._beat_s = self._clock()  # the member's start was no standstill
        while not self._is_over.wait(BEAT_S):
            self.beat()

    def stop(self) -> None:
        """End soon."""
        self._is_over.set()

    def beat(self) -> None:
        """The process runs."""
        with self._lock:
            now_s = self._clock()
            if now_s - self._beat_s >= SILENCE_S:
                self._longest_s = max(self._longest_s, now_s - self._beat_s + BEAT_S)
            self._beat_s = now_s

    def take_longest_s(self) -> float:
        """How long the longest standstill may have made a sync; 0 without any.

        Each counts for two calls: threads wake in any order, so the sync may end after the first.
        """
        self.beat()
        with self._lock:
            longest_s = max(self._longest_s, self._former_s)
            self._former_s, self._longest_s = self._longest_s, 0.0
        return longest_s
