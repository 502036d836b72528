"""Exclusive use of an object among threads and tasks."""

from __future__ import annotations

import os
import threading
from contextvars import ContextVar
from weakref import WeakKeyDictionary

from kvclient.coordination.forks import ProcessLock

_Mark = tuple[int, int, object]
"""Process, thread, and which time."""
_held: ContextVar[WeakKeyDictionary[ThreadTurn, _Mark]] = ContextVar("kvclient_turns_held")
"""What the present context has taken, and when. A copy of the context has it, too; see ``take``."""
_failed: ContextVar[WeakKeyDictionary[FailedAttempts, int]] = ContextVar("kvclient_failed")
"""The thread that made the attempt, because a copy of the context may run in another one."""


class ThreadTurn:
    """A lock that its holder may take again, that any thread may end, and that a fork frees.

    ``threading.RLock`` differs in the last two: only its owner can release it, as often as it took
    it. The holder is a thread within one context: a thread of a pool works for one task after the
    other (``asyncio.to_thread``), each in a copy of its task's context.
    """

    def __init__(self) -> None:
        self._lock = ProcessLock()
        self._holder: _Mark | None = None
        self.taken: object = None
        """Another object each time that it is taken; None while it is free."""

    def reset(self) -> None:
        """Make it free, whoever holds it."""
        self._lock, self._holder, self.taken = ProcessLock(), None, None

    def take(self, timeout_s: float | None) -> bool:
        """Wait for it; False when the time is over."""
        if self.is_own:
            return True
        limit_s = -1 if timeout_s is None else min(max(timeout_s, 0), threading.TIMEOUT_MAX)
        mark = os.getpid(), threading.get_ident(), object()
        held = WeakKeyDictionary(_held.get(None) or {})
        held[self] = mark
        _held.set(held)
        taken: list[bool] = []
        try:
            # Taken and noted without a step of Python's between them: there an interrupt would leave it
            # taken for ever.
            taken.extend(map(self._lock.own.acquire, (True,), (limit_s,)))
            if taken[0]:
                self._holder = self.taken = mark
        except BaseException:
            if any(taken):
                self.end()
            raise
        return taken[0]

    @property
    def is_own(self) -> bool:
        """Whether this thread, in this context, has it."""
        held = _held.get(None)
        mark = None if held is None else held.get(self)
        here = os.getpid(), threading.get_ident()
        return mark is not None and mark is self._holder and mark[:2] == here

    def withdraw(self) -> None:
        """Let its holder wait for it like the others; ``end`` has to follow."""
        self._holder = None

    def end(self) -> None:
        """Let the next one take it."""
        lock = self._lock.own
        try:  # ``suppress`` would let an interrupt come between the two
            self._holder = self.taken = None
            lock.release()
        except RuntimeError:
            return  # it is free

    def end_own(self) -> None:
        """End it, unless somebody else has it."""
        if self.is_own:
            self.end()


class FailedAttempts:
    """Remembers, for each caller, whether its last attempt to take a lock failed."""

    def add(self) -> None:
        failed = WeakKeyDictionary(_failed.get(None) or {})
        failed[self] = threading.get_ident()
        _failed.set(failed)

    def pop(self) -> bool:
        """Forget this caller's failed attempt; return whether it had one."""
        failed = _failed.get(None)
        if failed is None or failed.get(self) != threading.get_ident():
            return False
        failed = WeakKeyDictionary(failed)
        del failed[self]
        _failed.set(failed)
        return True
