"""Forcing a new cluster from one survivor.

Unlike etcd's ``--force-new-cluster`` nothing is cut off the log: an entry that this member holds
may have been committed by a majority that is gone, and clients that got an acknowledgement must find it. What was
never acknowledged may appear too, as after any crash.

Removals of the others are appended and declared committed. From then on it is the only voter, and the
removed ids can never come back. But the cluster may have had later terms and members than this one knows.
So the term is raised far above all of them, and what such a member sends is ignored (``raft.core``).
"""

from __future__ import annotations

import sys
from dataclasses import replace

from etcdwire.data_classes import frozen
from raftkv.raft.core import FORCED_TERMS
from raftkv.raft.log_view import LogView
from raftkv.replica.booting import view_log
from raftkv.replica.codecs.batch import decode_commands, decode_header, encode_batch
from raftkv.replica.codecs.replica_state import decode_state
from raftkv.replica.inputs import Boot
from raftkv.replica.members.membership import MembershipTable, decode_change, encode_change
from raftkv.replica.state.sessions import Sessions
from raftkv.values import (
    Entry,
    EntryKind,
    HardState,
    Index,
    Member,
    MemberId,
    Membership,
    MembershipChange,
    MembershipChangeKind,
    Term,
)


@frozen
class Forced:
    """What the log must hold before the member starts (``log.wal.LogWrite``)."""

    hard_state: HardState
    entries: tuple[Entry, ...]
    reset_to: tuple[Index, Term] | None
    boot: Boot
    """What the replica then starts from."""
    removed: tuple[Member, ...]


class NotForceableError(Exception):
    """This member cannot become a cluster of its own; says why."""


def read_membership(boot: Boot) -> Membership:
    """The membership at the end of the log, as if all of it were committed."""
    log, _ = view_log(boot)
    return _read_membership(boot, log, log.last)


def _read_all(log: LogView) -> tuple[Entry, ...]:
    return log.read(log.start + 1, sys.maxsize)


def _read_membership(boot: Boot, log: LogView, until: int) -> Membership:
    """Skip what applying will skip: batches that were overtaken, repeated, or of no member."""
    table, sessions = MembershipTable(), Sessions()
    if boot.state:
        decode_state(boot.state, table, sessions)
    for entry in _read_all(log):
        if not entry.data or not boot.applied < entry.index <= until:
            continue
        origin, incarnation, sequence, count = decode_header(entry.data)
        is_skipped = origin and (
            origin not in table.view.members or not sessions.accept(origin, incarnation, sequence)
        )
        if entry.kind is EntryKind.MEMBERSHIP and not is_skipped:
            change = decode_change(decode_commands(entry.data, count)[0])
            if table.find_refusal(change) is None:
                table.apply(change)
    return table.view


def _list_others(boot: Boot, membership: Membership) -> tuple[Member, ...]:
    return tuple(m for i, m in sorted(membership.members.items()) if i != boot.member_id)


def force_alone(boot: Boot) -> Forced:
    """Return what makes this member the only one. If it is alone, that may be a backup's word.

    Raises:
        NotForceableError: the member itself does not belong to its cluster yet, or any more.
    """
    log, is_behind = view_log(boot)
    membership = _read_membership(boot, log, log.last)
    me = membership.members.get(boot.member_id)
    if me is None:
        why = "was removed from" if boot.member_id in membership.removed else "has not joined"
        raise NotForceableError(f"member {boot.member_id:x} {why} the cluster")
    others = _list_others(boot, membership)
    # The last removal may be in the log already, and lack only its commit.
    removed = others or _list_others(boot, _read_membership(boot, log, boot.hard_state[2]))
    changes = [MembershipChange(MembershipChangeKind.REMOVE, member) for member in others]
    if me.is_learner:
        changes.insert(0, MembershipChange(MembershipChangeKind.PROMOTE, me))
    term = Term(max(boot.hard_state[0], log.last_term) + FORCED_TERMS)
    entries = tuple(
        Entry(
            term,
            Index(log.last + number),
            EntryKind.MEMBERSHIP,
            encode_batch(0, 0, 0, [encode_change(change)]),
        )
        for number, change in enumerate(changes, 1)
    )
    hard_state = HardState(term, MemberId(boot.member_id), Index(log.last + len(entries)))
    reset_to = (Index(log.start), Term(log.start_term)) if is_behind else None
    started = replace(
        boot,
        hard_state=(hard_state.term, hard_state.vote, hard_state.commit),
        log_start=Index(log.start),
        log_start_term=Term(log.start_term),
        entries=[*_read_all(log), *entries],
    )
    return Forced(hard_state, entries, reset_to, started, removed)
