"""Readiness: announced once, when a member can serve clients."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from raftkv.api.host import Host
from raftkv.replica.effects import Rejected
from raftkv.values import NO_MEMBER

_LOG: Final = logging.getLogger("raftkv")


def say_ready() -> None:
    """Log what scripts wait for."""
    _LOG.info("ready to serve client requests")


class Readiness:
    """Looks for the moment at which a member may say that it is ready.

    The cluster must know where it serves, and a member that was added as a voter must vote. A
    linearizable read shows that it has caught up.
    """

    __slots__ = ("_host", "_is_asking", "announce", "is_over")

    def __init__(self, host: Host) -> None:
        self._host = host
        self.announce: Callable[[], None] = say_ready
        self._is_asking = False
        self.is_over = False
        """Whether it was announced."""

    def look(self) -> None:
        """Call once per tick until it is over."""
        host = self._host
        me = host.membership.members.get(host.member_id)
        if self._is_asking or host.leader_id == NO_MEMBER or me is None or me.wants_vote:
            return
        if (me.name, me.client_urls) == (host.name, host.advertised_urls):
            self._is_asking = True
            host.read(self)

    def ready(self) -> None:
        """This member has applied all that was committed when it asked."""
        self.is_over = True
        self.announce()

    def rejected(self, rejection: Rejected) -> None:  # noqa: ARG002 - see ``waiters``
        """The leader was lost meanwhile: look again."""
        self._is_asking = False
