"""The queue of changes to users and roles: while auth is on, a member proposes one at a time.

Each change voids all later commands that name the previous auth revision (``api.access``). If many
were proposed together, only one would succeed in each attempt.
"""

from __future__ import annotations

from collections import deque
from dataclasses import field
from typing import Final

from etcdwire.data_classes import changeable
from etcdwire.errors import AUTH_OLD_REVISION, TIMEOUT, TOO_MANY_REQUESTS, ApiError
from raftkv.api.access import GuardedCall
from raftkv.api.admission import Write
from raftkv.api.calls import Call, LongCall
from raftkv.api.proposer import Proposer, WriteWaiter
from raftkv.api.scheduler import Scheduler
from raftkv.api.waiters import error_of
from raftkv.replica.effects import Rejected

WAITING_MAX: Final = 5000
"""A further change is refused with ``too many requests``."""


@changeable
class AuthChanges:
    """Also the ``ResultWaiter`` of the first change, which is in flight."""

    proposer: Proposer
    scheduler: Scheduler
    queue: deque[tuple[GuardedCall, LongCall, bytes]] = field(default_factory=deque)

    def propose(self, call: Call, command: bytes) -> None:
        """Replicate a change after the queued ones, and respond with its result."""
        try:
            self.proposer.check_write(Write.OTHER)
        except ApiError as error:  # not raised: a password's hash arrives outside the handler
            call.fail(error)
            return
        if not isinstance(call, GuardedCall) or call.identity is None:
            self.proposer.propose(call, command)
        elif len(self.queue) >= WAITING_MAX:
            call.fail(TOO_MANY_REQUESTS)
        else:
            self.queue.append((call, LongCall(call), command))
            if len(self.queue) == 1:
                self._propose_first()

    def _propose_first(self) -> None:
        call, waiting, command = self.queue[0]
        try:
            if not waiting.is_open:
                raise TIMEOUT.copy()
            call.check_caller()
        except ApiError as error:
            self._finish_first(error)
        else:
            self.proposer.propose_as(call.identity, [command], [self])

    def applied(self, result: object) -> None:
        if result == AUTH_OLD_REVISION:  # a change from another member came first
            self.scheduler.call_later(0, self._propose_first)
        else:
            self._finish_first(result)

    def rejected(self, rejection: Rejected) -> None:
        """Fail the whole queue, because each change would wait as long in its turn.

        A JSON client's departure goes unnoticed, so its change could be applied minutes later.
        """
        while len(self.queue) > 1:
            self.queue.pop()[1].fail(error_of(rejection))
        self._finish_first(error_of(rejection))

    def _finish_first(self, result: object) -> None:
        _, waiting, _ = self.queue.popleft()
        if self.queue:  # later, so that the writes that this change has voided are retried first
            self.scheduler.call_later(0, self._propose_first)
        WriteWaiter(self.proposer.headers, waiting.end()).applied(result)
