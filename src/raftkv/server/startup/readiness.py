"""Publishing a member's name and client URLs, and announcing once that it is ready."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from typing import Final

from etcdwire.data_classes import changeable
from raftkv.api.interfaces import Consensus
from raftkv.api.waiters import OwnWaiter
from raftkv.replica.effects import Rejected
from raftkv.values import NO_MEMBER, Member, MembershipChange, MembershipChangeKind

PUBLISH_RETRY_S: Final = 1.0
CATCH_UP_WAIT_MAX_S: Final = 30.0
"""After this, operators need the status of a member more than its clients need to avoid it."""
CATCH_UP_POLL_S: Final = 0.02
_LOG: Final = logging.getLogger("raftkv")


def log_ready() -> None:
    """Log the line that scripts wait for."""
    _LOG.info("ready to serve client requests")


@changeable
class Readiness:
    """A member is ready once it is published, has any vote that it is due, and has caught up."""

    consensus: Consensus
    name: str
    client_urls: tuple[str, ...]
    announce: Callable[[], None] = log_ready
    is_ready: bool = False
    _is_reading: bool = False
    _publish_at_s: float = 0.0

    def poll(self) -> None:
        me = self.consensus.membership.members.get(self.consensus.member_id)
        if me is None or self.consensus.leader_id == NO_MEMBER:
            return
        if (me.name, me.client_urls) != (self.name, self.client_urls):
            self._publish(Member(me.member_id, self.name, me.peer_urls, self.client_urls))
        elif not (self.is_ready or self._is_reading or me.wants_vote):
            self._is_reading = True
            self.consensus.read(self)

    async def wait_for_catch_up(self, election_s: float, is_disk_full: Callable[[], bool]) -> None:
        """Return when the member is ready, or when it is unlikely to be ready soon."""
        began_s = time.monotonic()
        while not (self.is_ready or is_disk_full()):
            has_leader = self.consensus.leader_id != NO_MEMBER
            if time.monotonic() - began_s > (CATCH_UP_WAIT_MAX_S if has_leader else election_s):
                return
            await asyncio.sleep(CATCH_UP_POLL_S)

    def describe_wait(self) -> str:
        """Say what the member waits for; empty once it is ready."""
        if self.is_ready:
            return ""
        has_leader = self.consensus.leader_id != NO_MEMBER
        return "catching up with the leader" if has_leader else "waiting for a leader"

    def _publish(self, member: Member) -> None:
        if time.monotonic() >= self._publish_at_s:
            self._publish_at_s = time.monotonic() + PUBLISH_RETRY_S
            change = MembershipChange(MembershipChangeKind.PUBLISH, member)
            self.consensus.change_membership(change, OwnWaiter())

    def ready(self) -> None:
        self.is_ready = True
        self.announce()

    def rejected(self, _: Rejected) -> None:
        self._is_reading = False
