"""Which voters of a standby have a full disk. No alarm says that, so each is asked at its peer port."""

from __future__ import annotations

import http.client
import ssl
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, as_completed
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

    def is_full(member: Member) -> bool | None:
        if member.member_id == host.member_id:
            return ask_loop(host, host.lacks_room)
        for url in member.peer_urls:
            with suppress(OSError, ValueError, KeyError, TypeError, http.client.HTTPException):
                answer = fetch_members(url, get_context(), ANSWER_S)
                if answer.cluster_id == host.cluster_id:
                    return answer.is_disk_full
        return None

    members = ask_loop(host, lambda: list(host.membership.members.values()))
    voters = [member for member in members if not member.is_learner]
    pool = ThreadPoolExecutor(len(voters))
    names = {pool.submit(is_full, voter): voter.name for voter in voters}
    pool.shutdown(wait=False)
    full, needed = [], len(voters) // 2 + 1
    for asked in as_completed(names):
        if asked.result():
            full.append(names[asked])
        elif asked.result() is not None:
            needed -= 1
        if is_brief and not needed:
            break
    return Room(tuple(sorted(full)), needed <= 0)
