"""The Cluster service."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Collection

from etcdwire import errors
from etcdwire import messages as m
from etcdwire.data_classes import changeable
from etcdwire.protobuf import Message, decode_request, encode
from raftkv.api.barrier import ReadBarrier
from raftkv.api.calls import Call
from raftkv.api.headers import ResponseHeaders
from raftkv.api.interfaces import Consensus, PeerHealth, list_reachable
from raftkv.api.settings import ApiSettings
from raftkv.api.waiters import OnReady, as_error
from raftkv.member_ids import make_member_id, parse_peer_urls
from raftkv.replica.members.levels import WAITING_VOTERS
from raftkv.values import Member, MemberId, MembershipChange, MembershipChangeKind


@changeable
class ClusterService:
    """Lists and changes the members. The v2 API uses the same checks."""

    consensus: Consensus
    barrier: ReadBarrier
    headers: ResponseHeaders
    peers: PeerHealth
    settings: ApiSettings
    now_ms: Callable[[], int]

    def describe_members(self) -> list[m.Member]:
        return [self._describe_member(member) for member in self.list_members()]

    def list_members(self) -> list[Member]:
        """Return the members by ID. This member's URLs are included even before it has published them."""
        members = [member for _, member in sorted(self.consensus.membership.members.items())]
        for number, member in enumerate(members):
            if member.member_id == self.consensus.member_id and not member.client_urls:
                members[number] = dataclasses.replace(
                    member, name=self.settings.name, client_urls=self.settings.advertised_urls
                )
        return members

    def _describe_member(self, member: Member) -> m.Member:
        return m.Member(
            member.member_id,
            member.name,
            list(member.peer_urls),
            list(member.client_urls),
            member.is_learner,
            self.peers.trouble(member.member_id) if member.wants_vote else "",
        )

    def _header(self) -> m.ResponseHeader:
        """As in etcd, these responses have no revision."""
        return self.headers.make(revision=0)

    def member_list(self, call: Call, data: bytes) -> None:
        request = decode_request(m.MemberListRequest, data)

        def answer(call: Call) -> None:
            call.ok(encode(m.MemberListResponse(self._header(), self.describe_members())))

        if request.linearizable:
            self.barrier.read(call, answer)
        else:
            answer(call)

    def member_add(self, call: Call, data: bytes) -> None:
        request = decode_request(m.MemberAddRequest, data)
        urls = _check_urls(request.peerURLs)

        def add() -> None:
            change = self.plan_addition(urls, is_learner=request.isLearner)

            def response() -> Message:
                member = change.member
                added = m.Member(
                    member.member_id, "", list(member.peer_urls), [], isLearner=member.is_learner
                )
                return m.MemberAddResponse(self._header(), added, self.describe_members())

            self.consensus.change_membership(change, _respond_when_done(call, response))

        self.barrier.confirm_rights(call, add)

    def member_promote(self, call: Call, data: bytes) -> None:
        member = Member(MemberId(decode_request(m.MemberPromoteRequest, data).ID))
        self._change(call, MembershipChangeKind.PROMOTE, member, m.MemberPromoteResponse)

    def member_remove(self, call: Call, data: bytes) -> None:
        member = Member(MemberId(decode_request(m.MemberRemoveRequest, data).ID))
        self._change(call, MembershipChangeKind.REMOVE, member, m.MemberRemoveResponse)

    def member_update(self, call: Call, data: bytes) -> None:
        request = decode_request(m.MemberUpdateRequest, data)
        member = Member(MemberId(request.ID), peer_urls=_check_urls(request.peerURLs))
        self._change(call, MembershipChangeKind.UPDATE_PEER_URLS, member, m.MemberUpdateResponse)

    def _change(
        self,
        call: Call,
        kind: MembershipChangeKind,
        member: Member,
        response: Callable[[m.ResponseHeader, list[m.Member]], Message],
    ) -> None:
        def change() -> None:
            if kind is MembershipChangeKind.REMOVE:
                self.check_quorum_after_remove(member.member_id)
            waiter = _respond_when_done(
                call, lambda: response(self._header(), self.describe_members())
            )
            self.consensus.change_membership(MembershipChange(kind, member), waiter)

        self.barrier.confirm_rights(call, change)

    def plan_addition(self, urls: tuple[str, ...], *, is_learner: bool) -> MembershipChange:
        """Return the change that adds a member. Raises ``ApiError`` if it could cost the quorum.

        A new voter first catches up as a learner (``replica.members.newcomers``), if all members support that.
        """
        member_id = make_member_id(urls, self.consensus.cluster_id, self.now_ms())
        waits = (
            not is_learner
            and self.settings.new_voters_wait
            and self.consensus.membership.level >= WAITING_VOTERS
        )
        if is_learner or waits:
            member = Member(member_id, "", urls, (), is_learner=True, wants_vote=waits)
            return MembershipChange(MembershipChangeKind.ADD_LEARNER, member)
        if self.settings.strict_reconfig:
            self.check_quorum_after_add()
        return MembershipChange(MembershipChangeKind.ADD_VOTER, Member(member_id, "", urls))

    def check_quorum_after_add(self) -> None:
        """Raise ``ApiError`` unless a majority has started and all voters are reachable."""
        members = self.consensus.membership.members
        voters = self.consensus.membership.voters
        started = sum(1 for i in voters if members[i].name)
        if len(voters) == 1 and started == 1:
            return  # growing from one member is always allowed, as in etcd
        if started < (len(voters) + 1) // 2 + 1:
            raise errors.MEMBER_NOT_ENOUGH_STARTED.copy()
        if not voters <= list_reachable(self.consensus, self.peers) | {self.consensus.member_id}:
            raise errors.UNHEALTHY_CLUSTER.copy()

    def check_quorum_after_remove(self, member_id: MemberId) -> None:
        """Raise ``ApiError`` if the remaining reachable voters would be no quorum."""
        voters = self.consensus.membership.voters
        if not self.settings.strict_reconfig or member_id not in voters:
            return
        rest = voters - {member_id}
        started = sum(1 for i in rest if self.consensus.membership.members[i].name)
        if rest and started < len(rest) // 2 + 1:
            raise errors.MEMBER_NOT_ENOUGH_STARTED.copy()
        active = len(
            rest & (list_reachable(self.consensus, self.peers) | {self.consensus.member_id})
        )
        if rest and active < len(rest) // 2 + 1:
            raise errors.UNHEALTHY_CLUSTER.copy()


def _respond_when_done(call: Call, response: Callable[[], Message]) -> OnReady:
    return OnReady(lambda: call.ok(encode(response())), as_error(call.fail))


def _check_urls(urls: Collection[str]) -> tuple[str, ...]:
    """Raise ``ApiError`` for peer URLs that no member could dial."""
    try:
        return parse_peer_urls(urls)
    except ValueError:
        raise errors.BAD_MEMBER_URLS.copy() from None
