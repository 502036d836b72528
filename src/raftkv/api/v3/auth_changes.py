"""Changes of users and roles while auth is on: a member proposes one at a time.

Each change voids all commands behind it that name the former auth revision (``api.access``). Of
many that were proposed together only one would count, again and again.
"""

from __future__ import annotations

from typing import Final

from etcdwire.errors import AUTH_OLD_REVISION, TIMEOUT, TOO_MANY_REQUESTS, ApiError
from raftkv.api.access import GuardedCall
from raftkv.api.admission import Write
from raftkv.api.calls import Call, LongCall, WriteWaiter, check_write, propose, propose_as
from raftkv.api.host import Host
from raftkv.api.waiters import error_of
from raftkv.replica.effects import Rejected

WAITING_MAX: Final = 5000
"""A further change is refused with ``too many requests``."""


def propose_change(host: Host, call: Call, command: bytes) -> None:
    """Replicate a change behind those that wait at this member, and answer with the result."""
    try:
        check_write(host, Write.OTHER)
    except ApiError as error:  # not raised: a password's hash arrives outside the handler
        call.fail(error)
        return
    waiting = host.auth_changes
    if not isinstance(call, GuardedCall) or call.identity is None:
        propose(host, call, command)
    elif len(waiting) >= WAITING_MAX:
        call.fail(TOO_MANY_REQUESTS)
    else:
        waiting.append(_Change(host, call, command))
        if len(waiting) == 1:
            waiting[0].begin()


class _Change:
    """One that waits or is under way (``host.AuthChange``, ``waiters``)."""

    __slots__ = ("_call", "_command", "_host", "_waiting")

    def __init__(self, host: Host, call: GuardedCall, command: bytes) -> None:
        self._host = host
        self._call = call
        self._command = command
        self._waiting = LongCall(call)

    def begin(self) -> None:
        """Propose it if its caller still waits, and still has the right."""
        try:
            if not self._waiting.is_open:
                raise TIMEOUT.copy()
            self._call.check_caller()
        except ApiError as error:
            self._end(error)
        else:
            propose_as(self._host, self._call.identity, self._command, self)

    def applied(self, result: object) -> None:
        """Answer, unless a change from another member came first."""
        if result == AUTH_OLD_REVISION:
            self._host.call_later(0, self.begin)
        else:
            self._end(result)

    def rejected(self, rejection: Rejected) -> None:
        """There is no result. Those that wait end too, as if they had been proposed with this one.

        Each would wait as long in its turn. A caller over JSON is not known to have gone, so its
        change could be carried out minutes after it has given up.
        """
        waiting = self._host.auth_changes
        while len(waiting) > 1:
            waiting.pop().fail(error_of(rejection))
        self._end(error_of(rejection))

    def fail(self, error: ApiError) -> None:
        """Answer before its turn has come."""
        self._waiting.fail(error)

    def _end(self, result: object) -> None:
        host = self._host
        host.auth_changes.popleft()
        if host.auth_changes:  # later: the writes that this change has voided are repeated first
            host.call_later(0, host.auth_changes[0].begin)
        WriteWaiter(host, self._waiting.end()).applied(result)
