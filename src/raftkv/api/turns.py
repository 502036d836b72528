"""Fair scheduling of long answers, about a millisecond at a time."""

from __future__ import annotations

import logging
import time
from collections import deque
from collections.abc import Callable
from typing import Final, Generic, TypeVar

TURN_S: Final = 0.001
"""A piece that has begun ends later: most take less than a millisecond, none more than some."""
Work = Callable[[], None]
T = TypeVar("T")
_LOG: Final = logging.getLogger("raftkv.turns")


def choose_pause_s(waited_s: float) -> float:
    """Return when to look again at a client that has taken nothing for so long.

    A fast client drains its buffer within a millisecond. A longer pause would limit its throughput.
    """
    return min(max(waited_s, 0.001), 0.02)


class TurnQueue(Generic[T]):
    """What clients wait for: each one's in order, and one client after another."""

    __slots__ = ("_waiting",)

    def __init__(self) -> None:
        self._waiting: dict[int, deque[T]] = {}
        """By client; who comes next is first."""

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def add(self, client: int, item: T) -> None:
        """Behind what this client has waiting already."""
        self._waiting.setdefault(client, deque()).append(item)

    def take(self) -> tuple[int, T]:
        """The next client, and the first of its items."""
        client = next(iter(self._waiting))
        items = self._waiting.pop(client)
        item = items.popleft()
        if items:
            self._waiting[client] = items
        return client, item

    def forget(self, client: int) -> None:
        """A client is gone."""
        self._waiting.pop(client, None)


class Turns:
    """One client after another does a piece of its work."""

    def __init__(
        self, call_soon: Callable[[Work], object], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._call_soon = call_soon
        self._clock = clock
        self._waiting: TurnQueue[Work] = TurnQueue()
        self._is_scheduled = self._is_stopped = False
        self.client = 0
        """Whose request is being handled: a number that each connection has for itself."""

    def add(self, client: int, work: Work) -> None:
        """Do this when it is the client's turn, behind what it asked before."""
        self._waiting.add(client, work)
        if not self._is_scheduled:
            self._is_scheduled = True
            self._call_soon(self._run)

    def stop(self) -> None:
        """Do no more work: the store that it reads is closed."""
        self._is_stopped = True

    def _run(self) -> None:
        if self._is_stopped:
            return
        until_s = self._clock() + TURN_S
        while self._waiting:
            self.client, work = self._waiting.take()
            try:
                work()
            except Exception:  # noqa: BLE001 - our bug: one client has no answer, the rest goes on
                _LOG.exception("a long answer failed")
            if self._clock() >= until_s:
                break
        self._is_scheduled = bool(self._waiting)
        if self._waiting:
            self._call_soon(self._run)
