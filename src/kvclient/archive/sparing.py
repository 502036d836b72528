"""Choosing the member that all changes are read from."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from kvclient.errors import KvClientError

if TYPE_CHECKING:
    from kvclient.client import Client

LAG_S: Final = 3.0
"""A member that lacks what its cluster had so long ago is left: no quorum waits for it."""


class Due:
    """The revision that each member should have by now."""

    def __init__(self) -> None:
        self.revision = 0
        self._next = 0
        self._noted_s = -math.inf

    def note(self, now_s: float, revision: int) -> bool:
        """Take the cluster's revision; whether it is time to look at the member again."""
        if now_s - self._noted_s < LAG_S:
            return False
        self.revision = min(self._next, revision)  # it may have been restored
        self._next, self._noted_s = revision, now_s
        return True


def is_lagging(client: Client, endpoint: str, due_revision: int) -> bool:
    """Whether a member says that it lacks a revision, and there are others to ask."""
    try:
        return len(client.endpoints) > 1 and client.status(endpoint).revision < due_revision
    except KvClientError:
        return False  # who reads from it hears of that


def spare_leader(client: Client, due_revision: int = 0) -> None:
    """Go on with a voter that has a revision, and if possible does not lead: the leader has the most to do.

    A learner of etcd refuses watches.
    """
    for may_lead in (False, True):
        for _ in client.endpoints:
            status = client.status()
            leads = status.leader_id in (0, status.member_id)
            is_fit = not status.is_learner and status.revision >= due_revision
            if is_fit and (may_lead or not leads):
                return
            client.next_endpoint()
