"""Which voters of a standby have a full disk. No alarm says that, so each is asked at its peer port."""

from __future__ import annotations

import http.client
import queue
import ssl
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from etcdwire.data_classes import frozen
from raftkv.server.following.proposals import LoopHost, ask_loop
from raftkv.server.join import fetch_members
from raftkv.values import Member

ANSWER_S: Final = 1.0


@frozen
class Room:
    """What the voters have said. One of a former version counts as having room."""

    full: tuple[str, ...] = ()
    """The names of those whose disk is full."""
    has_quorum: bool = True
    """Whether a majority has answered, and has room."""


def ask_room(
    host: LoopHost, get_context: Callable[[], ssl.SSLContext | None], *, is_brief: bool = False
) -> Room:
    """Ask all at once, from a thread. ``get_context`` gives the present one for dialling peers.

    ``is_brief``: wait for no more answers once a majority has room.
    """
    answers: queue.SimpleQueue[tuple[str, bool | None]] = queue.SimpleQueue()

    def ask_peer(member: Member) -> None:
        is_full = None
        try:
            is_full = _ask_disk(member, host.cluster_id, get_context)
        finally:
            answers.put((member.name, is_full))

    members, lacks_room = ask_loop(
        host, lambda: (list(host.membership.members.values()), host.lacks_room())
    )
    voters = [member for member in members if not member.is_learner]
    for voter in voters:
        if voter.member_id == host.member_id:
            answers.put((voter.name, lacks_room))
        else:  # no pool: a process that ends waits for the threads of one
            threading.Thread(
                target=ask_peer, args=(voter,), name="raftkv-room", daemon=True
            ).start()
    full, needed = [], len(voters) // 2 + 1
    for _ in voters:
        name, is_full = answers.get()
        if is_full:
            full.append(name)
        elif is_full is not None:
            needed -= 1
        if is_brief and not needed:
            break
    return Room(tuple(sorted(full)), needed <= 0)


def _ask_disk(
    member: Member, cluster_id: int, get_context: Callable[[], ssl.SSLContext | None]
) -> bool | None:
    """Whether it is full; None without an answer."""
    for url in member.peer_urls:
        with suppress(OSError, ValueError, KeyError, TypeError, http.client.HTTPException):
            answer = fetch_members(url, get_context(), ANSWER_S)
            if answer.cluster_id == cluster_id:
                return answer.is_disk_full
    return None
