"""Which voters of a standby have a full disk. No alarm says that, so each is asked at its peer port."""

from __future__ import annotations

import http.client
import ssl
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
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


def ask_room(host: LoopHost, get_context: Callable[[], ssl.SSLContext | None]) -> Room:
    """Ask all at once, from a thread. ``get_context`` gives the present one for dialling peers."""

    def is_full(member: Member) -> bool | None:
        if member.member_id == host.member_id:
            return host.is_disk_full
        for url in member.peer_urls:
            with suppress(OSError, ValueError, KeyError, TypeError, http.client.HTTPException):
                answer = fetch_members(url, get_context(), ANSWER_S)
                if answer.cluster_id == host.cluster_id:
                    return answer.is_disk_full
        return None

    members = ask_loop(host, lambda: list(host.membership.members.values()))
    voters = [member for member in members if not member.is_learner]
    with ThreadPoolExecutor(len(voters)) as pool:
        answers = list(pool.map(is_full, voters))
    full = sorted(one.name for one, answer in zip(voters, answers, strict=True) if answer)
    return Room(tuple(full), 2 * answers.count(False) > len(voters))
