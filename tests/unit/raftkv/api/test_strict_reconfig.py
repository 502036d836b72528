"""Which membership changes are refused because they could cost the quorum."""

from __future__ import annotations

from dataclasses import replace

import pytest

from etcdwire.errors import ApiError
from raftkv.replica.views import FollowerProgress
from raftkv.values import Index, Member, MemberId, Membership
from tests.kit.one_member import OneMember

ALIVE = FollowerProgress(Index(9), Index(10), "replicate", is_active=True, was_active=True)
SILENT = replace(ALIVE, is_active=False, was_active=False)


class OneOfFive(OneMember):
    """A voter that sees some others leave."""

    def __init__(self, gone: set[int], *, leads: bool) -> None:
        super().__init__()
        self.gone, self.leads = gone, leads
        self.is_disconnected = True

    @property
    def membership(self) -> Membership:
        return Membership({i: Member(i, f"m{i}") for i in map(MemberId, range(1, 6))})

    def trouble(self, member_id: MemberId) -> str:
        return "connection refused" if self.is_disconnected and member_id in self.gone else ""

    def progress(self) -> dict[MemberId, FollowerProgress]:
        others = self.membership.members.keys() - {self.member_id}
        return {i: SILENT if i in self.gone else ALIVE for i in others} if self.leads else {}


@pytest.mark.parametrize("leads", [True, False])
def test_any_member_refuses_a_change_that_loses_the_quorum(leads: bool) -> None:
    host = OneOfFive({4, 5}, leads=leads)
    with pytest.raises(ApiError, match="unhealthy cluster"):
        host.service("Cluster").check_quorum_after_remove(MemberId(3))
    host.service("Cluster").check_quorum_after_remove(MemberId(4))
    with pytest.raises(ApiError, match="unhealthy cluster"):
        host.service("Cluster").check_quorum_after_add()
    host.gone.clear()
    host.service("Cluster").check_quorum_after_add()
    host.service("Cluster").check_quorum_after_remove(MemberId(3))


def test_leader_notices_a_dead_peer_with_an_open_connection() -> None:
    host = OneOfFive({4, 5}, leads=True)
    host.is_disconnected = False
    with pytest.raises(ApiError, match="unhealthy cluster"):
        host.service("Cluster").check_quorum_after_remove(MemberId(3))
