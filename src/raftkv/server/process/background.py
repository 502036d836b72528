"""Threads for slow work (password hashes, or files), of lower priority than everything else."""

from __future__ import annotations

import asyncio
import atexit
import logging
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import Final, TypeVar

from etcdwire.errors import TOO_MANY_REQUESTS

WAITING_MAX: Final = 16384
"""Beyond it logins are refused as too many: at 50 ms each the last would wait a quarter hour."""
NICE: Final = 5
_LOG: Final = logging.getLogger("raftkv.background")
T = TypeVar("T")


class BackgroundThread:
    """Runs one thing after another and brings results back to the loop."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        *,
        may_hang: bool = False,
        may_run: Callable[[], bool] = lambda: True,
    ) -> None:
        """``may_hang``: the process ends without waiting for the work under way.

        The thread asks ``may_run`` before each piece of work, and drops the piece if it may not.
        """
        self._may_run = may_run
        self._loop = loop
        self._may_hang = may_hang
        self._queue: SimpleQueue[Callable[[], object]] = SimpleQueue()
        self._thread: threading.Thread | None = None
        self._is_stopped = False
        self._waiting = 0

    def submit(self, work: Callable[[], T], done: Callable[[T], None]) -> None:
        """Run ``work`` there, then ``done`` with its result on the loop.

        Raises:
            UnavailableError: too much is waiting.
        """
        if self._waiting >= WAITING_MAX:
            raise TOO_MANY_REQUESTS.copy()
        self._thread = self._thread or self._start()
        self._waiting += 1

        def run() -> None:
            try:
                if not self._may_run():
                    return
                result = work()
            except Exception:  # noqa: BLE001 - the thread has to go on with the next
                _LOG.exception("work in the background failed")
                return
            finally:
                self._loop.call_soon_threadsafe(self._finished)
            self._loop.call_soon_threadsafe(done, result)

        self._queue.put(run)

    def _start(self) -> threading.Thread:
        thread = threading.Thread(target=self._run, name="raftkv-background", daemon=True)
        thread.start()
        if not self._may_hang:  # bcrypt must not return into an interpreter that ends
            atexit.register(thread.join)
            atexit.register(self.stop)  # the last is called first
        return thread

    def _run(self) -> None:
        with suppress(PermissionError):  # the whole process has an even lower priority
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), NICE)
        while not self._is_stopped:
            with suppress(RuntimeError):  # the loop was closed meanwhile
                self._queue.get()()

    def _finished(self) -> None:
        self._waiting -= 1

    def stop(self) -> None:
        """Forget what waits."""
        self._is_stopped = True
        self._queue.put(lambda: None)
