"""The Cluster service: members and their changes."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Collection

from etcdwire import errors
from etcdwire import messages as m
from etcdwire.protobuf import Message, decode_request, encode
from raftkv.api.calls import Call, confirm_rights, make_header, read
from raftkv.api.host import Host, list_reached
from raftkv.api.waiters import OnReady, as_error
from raftkv.member_ids import make_member_id, parse_peer_urls
from raftkv.replica.members.levels import WAITING_VOTERS
from raftkv.values import Member, MemberId, MembershipChange, MembershipChangeKind


def wire_members(host: Host) -> list[m.Member]:
    """All members as v3 clients see them."""
    return [_wire_member(host, member) for member in known_members(host)]


def known_members(host: Host) -> list[Member]:
    """All members by id; this one as it is, though the cluster may not know its URLs yet.

    It serves as soon as it can, and a client that asks it then must not read that no member does.
    """
    members = [member for _, member in sorted(host.membership.members.items())]
    for number, member in enumerate(members):
        if member.member_id == host.member_id and not member.client_urls:
            members[number] = dataclasses.replace(
                member, name=host.name, client_urls=host.advertised_urls
            )
    return members


def _wire_member(host: Host, member: Member) -> m.Member:
    return m.Member(
        member.member_id,
        member.name,
        list(member.peer_urls),
        list(member.client_urls),
        member.is_learner,
        host.peer_trouble(member.member_id) if member.wants_vote else "",
    )


def header(host: Host) -> m.ResponseHeader:
    """Etcd gives no revision with membership answers."""
    return make_header(host, revision=0)


def member_list(host: Host, call: Call, data: bytes) -> None:
    """MemberList; behind a read round when the caller asks for it."""
    request = decode_request(m.MemberListRequest, data)

    def answer(call: Call) -> None:
        call.ok(encode(m.MemberListResponse(header(host), wire_members(host))))

    if request.linearizable:
        read(host, call, answer)
    else:
        answer(call)


def member_add(
    host: Host,
    call: Call,
    data: bytes,
) -> None:
    """MemberAdd, as voter or learner."""
    request = decode_request(m.MemberAddRequest, data)
    urls = check_urls(request.peerURLs)

    def add() -> None:
        change = addition(host, urls, is_learner=request.isLearner)

        def response() -> Message:
            member = change.member
            added = m.Member(
                member.member_id, "", list(member.peer_urls), [], isLearner=member.is_learner
            )
            return m.MemberAddResponse(header(host), added, wire_members(host))

        host.change_membership(change, _respond_when_done(call, response))

    confirm_rights(host, call, add)


def member_promote(host: Host, call: Call, data: bytes) -> None:
    """MemberPromote."""
    member = Member(MemberId(decode_request(m.MemberPromoteRequest, data).ID))
    _change(host, call, MembershipChangeKind.PROMOTE, member, m.MemberPromoteResponse)


def member_remove(host: Host, call: Call, data: bytes) -> None:
    """MemberRemove."""
    member = Member(MemberId(decode_request(m.MemberRemoveRequest, data).ID))
    _change(host, call, MembershipChangeKind.REMOVE, member, m.MemberRemoveResponse)


def member_update(host: Host, call: Call, data: bytes) -> None:
    """MemberUpdate: new peer URLs."""
    request = decode_request(m.MemberUpdateRequest, data)
    member = Member(MemberId(request.ID), peer_urls=check_urls(request.peerURLs))
    _change(host, call, MembershipChangeKind.UPDATE_PEER_URLS, member, m.MemberUpdateResponse)


def _change(
    host: Host,
    call: Call,
    kind: MembershipChangeKind,
    member: Member,
    response: Callable[[m.ResponseHeader, list[m.Member]], Message],
) -> None:
    def change() -> None:
        if kind is MembershipChangeKind.REMOVE:
            check_quorum_after_remove(host, member.member_id)
        waiter = _respond_when_done(call, lambda: response(header(host), wire_members(host)))
        host.change_membership(MembershipChange(kind, member), waiter)

    confirm_rights(host, call, change)


def _respond_when_done(call: Call, response: Callable[[], Message]) -> OnReady:
    return OnReady(lambda: call.ok(encode(response())), as_error(call.fail))


def check_urls(urls: Collection[str]) -> tuple[str, ...]:
    """Refuse peer URLs that no member could dial.

    Raises:
        RequestError: as etcd words it.
    """
    try:
        return parse_peer_urls(urls)
    except ValueError:
        raise errors.BAD_MEMBER_URLS.copy() from None


def addition(host: Host, urls: tuple[str, ...], *, is_learner: bool) -> MembershipChange:
    """The change that adds a member, with an id made as etcd makes it; never a removed one's.

    A new voter waits as a learner (``replica.members.newcomers``), if the cluster's members all know that.

    Raises:
        RequestError: a vote that counts at once could cost the quorum (strict check).
    """
    member_id = make_member_id(urls, host.cluster_id, host.now_ms)
    waits = not is_learner and host.new_voters_wait and host.membership.level >= WAITING_VOTERS
    if is_learner or waits:
        member = Member(member_id, "", urls, (), is_learner=True, wants_vote=waits)
        return MembershipChange(MembershipChangeKind.ADD_LEARNER, member)
    if host.strict_reconfig:
        check_quorum_after_add(host)
    return MembershipChange(MembershipChangeKind.ADD_VOTER, Member(member_id, "", urls))


def check_quorum_after_add(host: Host) -> None:
    """Refuse a vote that counts at once unless all members are there (strict check).

    Raises:
        ApiError: not enough started members, or the cluster is unhealthy.
    """
    members = host.membership.members
    voters = host.membership.voters
    started = sum(1 for i in voters if members[i].name)
    if len(voters) == 1 and started == 1:
        return  # growing from one member is always allowed, as in etcd
    if started < (len(voters) + 1) // 2 + 1:
        raise errors.MEMBER_NOT_ENOUGH_STARTED.copy()
    if not voters <= list_reached(host) | {host.member_id}:
        raise errors.UNHEALTHY_CLUSTER.copy()


def check_quorum_after_remove(host: Host, member_id: MemberId) -> None:
    """Refuse a removal after which the members that are alive would be no quorum.

    Raises:
        ApiError: not enough started members, or the cluster is unhealthy.
    """
    voters = host.membership.voters
    if not host.strict_reconfig or member_id not in voters:
        return
    rest = voters - {member_id}
    started = sum(1 for i in rest if host.membership.members[i].name)
    if rest and started < len(rest) // 2 + 1:
        raise errors.MEMBER_NOT_ENOUGH_STARTED.copy()
    active = len(rest & (list_reached(host) | {host.member_id}))
    if rest and active < len(rest) // 2 + 1:
        raise errors.UNHEALTHY_CLUSTER.copy()
