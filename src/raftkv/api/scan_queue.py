"""Admission of large ranges. If all shared the time equally, all would miss their deadlines together.

A few run at once, and the others wait. The oldest and the newest start in turn: the oldest so that none
starves, and the newest because under overload only it has enough time left.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

RUNNING_MAX: Final = 4
RUNNING_PER_CLIENT_MAX: Final = 2
"""One connection's long ranges leave room for another's."""


class Ticket(NamedTuple):
    """A range that wants to run."""

    scan: object
    client: int
    is_wanted: Callable[[], bool]
    start: Callable[[], None]
    """Schedules its first step. That step also ends a range that is no longer wanted."""


class ScanQueue:
    """The limits on connections and streams bound it."""

    def __init__(self) -> None:
        self._running: dict[object, int] = {}
        self._waiting: list[Ticket] = []
        self._takes_newest = False

    def enter(self, ticket: Ticket) -> bool:
        """Return whether the range may run now. Otherwise it is started later."""
        if not self._has_room(ticket.client):
            self._waiting.append(ticket)
            return False
        self._running[ticket.scan] = ticket.client
        return True

    def leave(self, scan: object) -> None:
        """Give a range's place, if it has one, to the next."""
        if self._running.pop(scan, None) is None:
            return
        tickets, self._waiting = self._waiting, []
        for ticket in tickets:
            if ticket.is_wanted():
                self._waiting.append(ticket)
            else:
                ticket.start()
        for ticket in self._waiting[:: -1 if self._takes_newest else 1]:
            if self._has_room(ticket.client):
                self._takes_newest = not self._takes_newest
                self._waiting.remove(ticket)
                self._running[ticket.scan] = ticket.client
                ticket.start()
                return

    def _has_room(self, client: int) -> bool:
        clients = list(self._running.values())
        return len(clients) < RUNNING_MAX and clients.count(client) < RUNNING_PER_CLIENT_MAX
