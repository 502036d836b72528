"""Checks of a batch before the leader appends it."""

from __future__ import annotations

import sys
import zlib
from collections.abc import Iterator
from typing import TypeGuard

from raftkv.raft.log_view import LogView
from raftkv.raft.quorum import has_quorum
from raftkv.raft.roles.leader import Leader
from raftkv.raft.settings import RaftSettings
from raftkv.replica.codecs.batch import decode_commands, decode_header
from raftkv.replica.effects import Rejection
from raftkv.replica.members.membership import (
    VOTER_CHANGES,
    ChangeRefusal,
    MembershipTable,
    decode_change,
)
from raftkv.replica.members.newcomers import keeps_up
from raftkv.values import NO_MEMBER, EntryKind, MemberId, MembershipChange, MembershipChangeKind

LEARNER_READY_PERCENT = 90
"""A learner may be promoted when it holds this share of the leader's log (etcd: 0.9), or keeps up
with it: in a short log a few entries on their way are more than a tenth."""

Refusal = tuple[Rejection, str]
_NOT_LEADING: Refusal = (Rejection.NO_LEADER, "")
_OVERLOADED: Refusal = (Rejection.OVERLOADED, "")


def takes_batches(role: object) -> TypeGuard[Leader]:
    """While leadership is being handed over nothing is appended: the new leader must catch up."""
    return type(role) is Leader and role.transferee == NO_MEMBER


def append_batch(
    role: object, membership: MembershipTable, kind: EntryKind, data: bytes, settings: RaftSettings
) -> Refusal | None:
    """Append entry data as leader; return the reason when it is refused."""
    if not takes_batches(role):
        return _NOT_LEADING
    if not role.may_append:
        return _OVERLOADED
    if kind is EntryKind.COMMANDS:
        role.append(kind, data, zlib.crc32(data))
        return None
    change = _decode_only_change(data)
    refusal = _find_change_refusal(role, membership, change)
    if refusal is None and settings.guards_quorum:
        refusal = _guard_quorum(role, membership, change)
    if refusal is not None:
        return Rejection.INVALID_CHANGE, refusal.value
    index = role.append(kind, data, zlib.crc32(data))
    if change.kind in VOTER_CHANGES:
        role.change_barrier = index
    elif change.kind is MembershipChangeKind.PUBLISH:
        role.fresh_index = index
    return None


def read_unapplied(log: LogView) -> Iterator[bytes]:
    """The commands that a new batch would be applied behind."""
    for entry in log.read(log.applied + 1, sys.maxsize):
        if entry.kind is EntryKind.COMMANDS and entry.data:
            yield from decode_commands(entry.data, decode_header(entry.data)[3])


def _decode_only_change(data: bytes) -> MembershipChange:
    _, _, _, count = decode_header(data)
    return decode_change(decode_commands(data, count)[0])


def _guard_quorum(
    role: Leader, membership: MembershipTable, change: MembershipChange
) -> ChangeRefusal | None:
    """Refuse a change after which the voters that answer and sync would be no quorum.

    The member that was asked may know less: the connection to a lost machine stands for a while.
    """
    silent = {
        other
        for other, one in role.progress.items()
        if not ((one.is_active or one.was_active) and (one.match or one.has_answered))
    }
    if _costs_quorum(membership, change, silent):
        is_promotion = change.kind is MembershipChangeKind.PROMOTE  # callers know to ask again
        return ChangeRefusal.LEARNER_NOT_READY if is_promotion else ChangeRefusal.COSTS_QUORUM
    if _costs_quorum(membership, change, silent | role.list_unsynced()):
        return ChangeRefusal.NOT_SYNCED
    return None


def _costs_quorum(
    membership: MembershipTable, change: MembershipChange, failing: set[MemberId]
) -> bool:
    voters, member_id = membership.view.voters, change.member.member_id
    if change.kind is MembershipChangeKind.REMOVE and member_id in voters:
        return not has_quorum(sorted(voters - {member_id}), voters - failing)
    if change.kind is MembershipChangeKind.ADD_VOTER and len(voters) > 1:
        return not has_quorum([*voters, member_id], voters - failing)
    if change.kind is MembershipChangeKind.PROMOTE:
        return not has_quorum([*voters, member_id], {*voters, member_id} - failing)
    return False


def _find_change_refusal(
    role: Leader, membership: MembershipTable, change: MembershipChange
) -> ChangeRefusal | None:
    if change.kind in VOTER_CHANGES and not role.may_change_voters():
        return ChangeRefusal.CHANGE_IN_FLIGHT
    refusal = membership.find_refusal(change)
    if refusal is None and change.kind is MembershipChangeKind.PROMOTE:
        progress = role.progress.get(change.member.member_id)
        is_ready = progress is not None and (
            progress.match >= role.last_index * LEARNER_READY_PERCENT // 100
            or keeps_up(progress, role.last_index)
        )
        if not is_ready:
            return ChangeRefusal.LEARNER_NOT_READY
    return refusal
