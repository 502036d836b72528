"""Runs the table of periodic tasks, which is in ``server.member``."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from etcdwire.data_classes import changeable
from raftkv.api.interfaces import Consensus
from raftkv.api.scheduler import CallLater
from raftkv.api.waiters import OwnWaiter

_LOG: Final = logging.getLogger("raftkv.periodic")


@changeable
class PeriodicTasks:
    """Tasks with the same interval share a timer and run in order. One that fails stops no other."""

    call_later: CallLater
    table: Sequence[tuple[int, Callable[[], None]]]
    """Each task with its interval in milliseconds."""
    is_stopped: bool = False

    def start(self) -> None:
        """Run each task now, and then at its interval."""
        for interval_ms in dict(self.table):
            self._run(interval_ms)

    def stop(self) -> None:
        self.is_stopped = True

    def keep_only(self, *tasks: Callable[[], None]) -> None:
        self.table = [row for row in self.table if row[1] in tasks]

    def _run(self, interval_ms: int) -> None:
        if self.is_stopped:
            return
        self.call_later(interval_ms / 1000, partial(self._run, interval_ms))
        for every_ms, task in self.table:
            if every_ms == interval_ms:
                try:
                    task()
                except Exception:  # noqa: BLE001 - the other tasks must still run
                    _LOG.exception("periodic task failed")


@changeable
class SingleProposal:
    """Lets a task keep at most one proposal in flight."""

    is_pending: bool = False

    def propose(
        self,
        consensus: Consensus,
        command: bytes,
        applied: Callable[[object], None] = lambda _: None,
    ) -> None:
        self.is_pending = True
        consensus.propose(command, OwnWaiter(self.finish, applied))

    def finish(self) -> None:
        self.is_pending = False
