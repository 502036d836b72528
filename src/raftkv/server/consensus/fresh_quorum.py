"""A change of voters, once the voters that remain have synced a fresh entry (ADR 10).

In a quiet cluster, a hung disk looks like any other. So this member first publishes its own row again,
which changes nothing, and which every release understands. The leader refuses the change until a quorum
of the new voters has synced that entry (``replica.appending``).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Final

from etcdwire.data_classes import changeable
from raftkv.api.waiters import OnReady, ReadyWaiter
from raftkv.replica.effects import Rejected
from raftkv.replica.inputs import Input, ProposeMembership
from raftkv.replica.members.membership import ChangeRefusal
from raftkv.values import Member, Membership, MembershipChange, MembershipChangeKind

PATIENCE_S: Final = 2.5
"""Between the first quorum's sync and the next one's. It is half of etcdctl's time limit."""
FIRST_PAUSE_S: Final = 0.005
PAUSE_MAX_S: Final = 0.1


def changes_quorum(change: MembershipChange, membership: Membership) -> bool:
    """Whether commits may depend on other disks afterwards."""
    member_id, voters = change.member.member_id, membership.voters
    if change.kind is MembershipChangeKind.PROMOTE:
        return member_id in membership.learners
    is_removal = change.kind is MembershipChangeKind.REMOVE and member_id in voters
    return len(voters) > 1 and (is_removal or change.kind is MembershipChangeKind.ADD_VOTER)


@changeable
class GuardedChange:
    """One change, from the fresh entry to the leader's last word."""

    change: MembershipChange
    waiter: ReadyWaiter
    feed: Callable[[Input], None]
    call_later: Callable[[float, Callable[[], None]], object]
    _waited_s: float = 0.0

    def start(self, own: Member) -> None:
        unchanged = MembershipChange(MembershipChangeKind.PUBLISH, own)
        self.feed(ProposeMembership(unchanged, OnReady(self._propose, self.waiter.rejected)))

    def _propose(self) -> None:
        self.feed(ProposeMembership(self.change, OnReady(self.waiter.ready, self._retry)))

    def _retry(self, rejection: Rejected) -> None:
        if rejection.detail != ChangeRefusal.NOT_SYNCED.value:
            self.waiter.rejected(rejection)
        elif self._waited_s < PATIENCE_S:
            pause_s = min(max(self._waited_s, FIRST_PAUSE_S), PAUSE_MAX_S)
            self._waited_s += pause_s
            self.call_later(pause_s, self._propose)
        elif self.change.kind is MembershipChangeKind.PROMOTE:  # callers know to ask again
            self.waiter.rejected(replace(rejection, detail=ChangeRefusal.LEARNER_NOT_READY.value))
        else:
            self.waiter.rejected(rejection)
