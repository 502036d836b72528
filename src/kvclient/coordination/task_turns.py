"""Exclusive use of an object among asyncio tasks."""

from __future__ import annotations

import asyncio
from typing import Any
from weakref import ReferenceType, ref


class TaskTurn:
    """A lock that its task may take again, and that any task may end."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._holder: ReferenceType[asyncio.Task[Any]] | None = None

    async def take(self, asker: asyncio.Task[Any] | None = None) -> None:
        """Wait for it, in order, unless this task has it, or ``asker``, for whom this one waits."""
        loop = asyncio.get_running_loop()
        if self._loop is not loop:  # who holds it in another one cannot go on
            self._loop, self._lock, self._holder = loop, asyncio.Lock(), None
        if self.is_own or (asker is not None and self.is_held_by(asker)):
            return
        await self._lock.acquire()
        self.hand_to(asyncio.current_task())

    def hand_to(self, task: asyncio.Task[Any] | None) -> None:
        """Who takes it has it for this task."""
        self._holder = None if task is None else ref(task)

    def is_held_by(self, task: asyncio.Task[Any] | None) -> bool:
        return self._holder is not None and self._holder() is task

    @property
    def is_own(self) -> bool:
        """Whether this task has it."""
        return self.is_held_by(asyncio.current_task())

    def end(self) -> None:
        """Let the next one take it."""
        self._holder = None
        if self._lock.locked():
            self._lock.release()

    def end_own(self) -> None:
        """End it, unless another task has it."""
        if self.is_own:
            self.end()
