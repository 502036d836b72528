"""The token of a user, which a blocking client and its clones share."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

from kvclient.connections.login import Doubt
from kvclient.coordination.forks import ProcessLock
from kvclient.errors import Unavailable
from kvclient.methods.answers import Metadata


class SharedLogin:
    """One thread at a time logs in; the others wait for the token that it gets.

    A login costs a member more than thousands of other calls: passwords are hashed slowly on purpose.
    Renewals of leases take turns among themselves: another call may wait at a silent endpoint for longer
    than a lease lasts.
    """

    def __init__(self, metadata: Metadata | None) -> None:
        self._metadata = metadata
        """The token as a header; None before the login."""
        self._turn = ProcessLock()
        self._renewals_turn = ProcessLock()
        self.doubt = Doubt()

    def get(
        self, log_in: Callable[[], Metadata], deadline_s: float, *, is_renewal: bool = False
    ) -> Metadata:
        """The token, after a login if there is none.

        Raises:
            Unavailable: another thread did not get one in time.
        """
        metadata = self._metadata
        if metadata is not None:
            return metadata
        turn = (self._renewals_turn if is_renewal else self._turn).own
        limit_s = min(max(deadline_s - time.monotonic(), 0), threading.TIMEOUT_MAX)
        taken: list[bool] = []
        try:
            taken.extend(map(turn.acquire, (True,), (limit_s,)))  # see ``ThreadTurn.take``
            if not taken[0]:
                raise Unavailable("no answer: another thread is still logging in")
            metadata = self._metadata
            if metadata is None:
                metadata = self._metadata = log_in()
            return metadata
        finally:
            if taken and taken[0]:
                turn.release()

    def replace(self, metadata: Metadata) -> Metadata:
        """Go on with a new token in the place of one that was doubted; returns it."""
        self._metadata = metadata
        self.doubt.end(time.monotonic())
        return metadata

    def forget(self, metadata: Metadata) -> None:
        """This token has ended; another thread may have a new one already."""
        if self._metadata is metadata:
            self._metadata = None
