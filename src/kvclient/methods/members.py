"""Members of the cluster: who there are, how one is, and changes."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from etcdwire import messages as m
from etcdwire.data_classes import immutable
from kvclient.methods.calls import AsyncCalls, Calls, Question, awaited, blocking

_CLUSTER: Final = "/etcdserverpb.Cluster/"
_Changed = m.MemberPromoteResponse | m.MemberRemoveResponse | m.MemberUpdateResponse


@immutable
class Member:
    """One member of the cluster."""

    member_id: int
    name: str
    """Empty until the member has started."""
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    is_learner: bool
    unreachable: str = ""
    """Why a new voter cannot be reached; empty when it can, and with etcd."""


@immutable
class MemberStatus:
    """How one member is."""

    member_id: int
    cluster_id: int
    leader_id: int
    """0 when it knows no leader."""
    raft_index: int
    raft_applied_index: int
    raft_term: int
    version: str
    db_size_bytes: int
    db_size_in_use_bytes: int
    is_learner: bool
    errors: tuple[str, ...]
    revision: int = 0
    """Of its key space."""


def _member(row: m.Member) -> Member:
    return Member(
        row.ID,
        row.name,
        tuple(row.peerURLs),
        tuple(row.clientURLs),
        is_learner=row.isLearner,
        unreachable=row.unreachable,
    )


def _read_members(answer: m.MemberListResponse | _Changed) -> tuple[Member, ...]:
    return tuple(_member(row) for row in answer.members)


def _listed(urls: str | Iterable[str]) -> list[str]:
    return [urls] if isinstance(urls, str) else list(urls)


def _status(endpoint: str | None = None) -> Question[MemberStatus]:
    """How an endpoint is: the first that answers, or the one that is named.

    Example: ``client.status("http://10.0.0.1:2379")``
    """

    def read(answer: m.StatusResponse) -> MemberStatus:
        header = answer.header or m.ResponseHeader()
        return MemberStatus(
            header.member_id,
            header.cluster_id,
            answer.leader,
            answer.raftIndex,
            answer.raftAppliedIndex or answer.raftIndex,
            answer.raftTerm,
            answer.version,
            answer.dbSize,
            answer.dbSizeInUse,
            answer.isLearner,
            tuple(answer.errors),
            header.revision,
        )

    path = b"/etcdserverpb.Maintenance/Status"
    return Question(path, m.StatusRequest(), m.StatusResponse, read, endpoint=endpoint)


def _member_list(*, linearizable: bool = True) -> Question[tuple[Member, ...]]:
    """All members; linearizable answers need a quorum.

    Example: ``client.member_list()``
    """
    path = (_CLUSTER + "MemberList").encode()
    return Question(path, m.MemberListRequest(linearizable), m.MemberListResponse, _read_members)


def _member_add(peer_urls: str | Iterable[str], *, is_learner: bool = True) -> Question[Member]:
    """Add a member; start it afterwards.

    Example: ``client.member_add(["http://10.0.0.4:2380"])``
    """

    def read(answer: m.MemberAddResponse) -> Member:
        return _member(answer.member or m.Member())

    path = (_CLUSTER + "MemberAdd").encode()
    request = m.MemberAddRequest(_listed(peer_urls), is_learner)
    return Question(path, request, m.MemberAddResponse, read, is_write=True)


def _member_promote(member_id: int) -> Question[tuple[Member, ...]]:
    """Make a learner a voter; refused until it has caught up.

    Example: ``client.member_promote(member.member_id)``
    """
    path = (_CLUSTER + "MemberPromote").encode()
    request = m.MemberPromoteRequest(member_id)
    return Question(path, request, m.MemberPromoteResponse, _read_members, is_write=True)


def _member_remove(member_id: int) -> Question[tuple[Member, ...]]:
    """Remove a member; its data folder is of no use afterwards.

    Example: ``client.member_remove(member.member_id)``
    """
    path = (_CLUSTER + "MemberRemove").encode()
    request = m.MemberRemoveRequest(member_id)
    return Question(path, request, m.MemberRemoveResponse, _read_members, is_write=True)


def _member_update(member_id: int, peer_urls: str | Iterable[str]) -> Question[tuple[Member, ...]]:
    """Replace a member's peer URLs.

    Example: ``client.member_update(member.member_id, ["http://10.0.0.5:2380"])``
    """
    path = (_CLUSTER + "MemberUpdate").encode()
    request = m.MemberUpdateRequest(member_id, _listed(peer_urls))
    return Question(path, request, m.MemberUpdateResponse, _read_members, is_write=True)


class MemberCalls(Calls):
    """The Cluster service, and how a member is."""

    status = blocking(_status)
    member_list = blocking(_member_list)
    member_add = blocking(_member_add)
    member_promote = blocking(_member_promote)
    member_remove = blocking(_member_remove)
    member_update = blocking(_member_update)


class AsyncMemberCalls(AsyncCalls):
    """The same for asyncio."""

    status = awaited(_status)
    member_list = awaited(_member_list)
    member_add = awaited(_member_add)
    member_promote = awaited(_member_promote)
    member_remove = awaited(_member_remove)
    member_update = awaited(_member_update)
