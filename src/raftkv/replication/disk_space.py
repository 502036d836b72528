"""Which voters of a standby have a full disk. No alarm says that, so each is asked at its peer port."""

from __future__ import annotations

import queue
from collections.abc import Callable
from functools import partial

from etcdwire.data_classes import frozen
from raftkv.replication.proposals import Target, ask_loop
from raftkv.replication.tasks import spawn
from raftkv.values import Member


@frozen
class DiskSpace:
    """What the voters have said. One of a former version counts as having room."""

    full: tuple[str, ...] = ()
    """The names of those whose disk is full."""
    has_quorum: bool = True
    """Whether a majority has answered, and has room."""


def ask_disks(
    target: Target, is_disk_full: Callable[[Member], bool | None], *, is_brief: bool = False
) -> DiskSpace:
    """Ask all at once, from a thread. ``is_disk_full`` asks one peer; None means no response.

    ``is_brief``: wait for no more answers once a majority has room.
    """
    answers: queue.SimpleQueue[tuple[str, bool | None]] = queue.SimpleQueue()

    def ask_peer(member: Member) -> None:
        is_full = None
        try:
            is_full = is_disk_full(member)
        finally:
            answers.put((member.name, is_full))

    members, is_own_full = ask_loop(
        target,
        lambda: (
            list(target.consensus.membership.members.values()),
            target.backend.probe_full_disk(),
        ),
    )
    voters = [member for member in members if not member.is_learner]
    for voter in voters:
        if voter.member_id == target.consensus.member_id:
            answers.put((voter.name, is_own_full))
        else:  # no pool: a process that ends waits for the threads of one
            spawn("disk", partial(ask_peer, voter))
    full, needed = [], len(voters) // 2 + 1
    for _ in voters:
        name, is_full = answers.get()
        if is_full:
            full.append(name)
        elif is_full is not None:
            needed -= 1
        if is_brief and not needed:
            break
    return DiskSpace(tuple(sorted(full)), needed <= 0)
