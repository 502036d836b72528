"""Check before a start: whether the cluster knows more of this member than its own disk does.

A vote and an acknowledgement are promises that outlive the process. A disk that forgot them (an
emptied one, an old copy) must not speak for this member again: with its help an entry that was
committed could be lost. The members that answer now are asked; who is silent is not waited for,
so after a power cut of the whole cluster no member can tell (docs/explanation: what is not covered).
"""

from __future__ import annotations

import http.client
import logging
import select
import socket
import ssl
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

from etcdwire.data_classes import frozen
from raftkv.host_names import drop_slow_names, is_listed
from raftkv.member_ids import cluster_id_of
from raftkv.replica.members.forcing import read_membership
from raftkv.server.disks.directory.data_dir import Opened
from raftkv.server.disks.directory.needs_repair import NeedsRepairError, Reason
from raftkv.server.peers.introductions import read_hello
from raftkv.server.peers.links import RECONNECT_MAX_S
from raftkv.server.peers.url_file import UrlsByName, add_urls
from raftkv.server.settings.config import Config
from raftkv.server.settings.flags import ConfigError
from raftkv.server.sockets.listeners import BACKLOG, Bound
from raftkv.server.startup.join import REMEDY, Answer, fetch_members, refuse_if_seen
from raftkv.values import Member, Membership

TIMEOUT_S: Final = 1.0
"""A start waits this long at most for members that do not answer."""
CALLED_WITHIN_S: Final = RECONNECT_MAX_S + 0.5
"""A member that runs calls each one that it misses so often."""
CALLER_TIMEOUT_S: Final = 0.5
CALLED_WITHIN_MAX_S: Final = 30.0
"""The time that silent callers take is added to the wait, up to this."""
_THIS_MACHINE: Final = frozenset({"localhost", "127.0.0.1", "::1"})
_LOG: Final = logging.getLogger("raftkv")


@frozen
class _Asked:
    url: str
    answer: Answer


def check_not_seen(config: Config, context: ssl.SSLContext | None, moved: UrlsByName) -> None:
    """Before founding on an empty disk: no listed peer may know that this member ran before.

    Raises:
        ConfigError: it ran before, or a peer belongs to another cluster.
    """
    founders = config.founding_members()
    mine = next(m for m in founders if m.name == config.name)
    for asked in _ask((add_urls(m, moved) for m in founders if m != mine), context):
        if asked.answer.cluster_id != cluster_id_of(founders):
            raise ConfigError(
                f"{asked.url} is a member of cluster {asked.answer.cluster_id:x} already, not of "
                f"the one that --initial-cluster describes ({cluster_id_of(founders):x})",
            )
        known = asked.answer.find(mine)
        if known is None:
            raise ConfigError(
                f"member {mine.member_id:x} was removed from its cluster, says {asked.url}: "
                "add it again and start it with --initial-cluster-state existing",
            )
        refuse_if_seen(known, asked.url, asked.answer)


def check_not_called(config: Config, bound: Sequence[Bound], tls: ssl.SSLContext | None) -> None:
    """Before founding alone: the cluster may have grown since the flags were written.

    They name nobody to ask, and this member would be a majority. So it waits to be called, unless no
    other machine could.

    Raises:
        ConfigError: a member of that cluster calls it.
    """
    founders = config.founding_members()
    if (
        len(founders) > 1
        or {urlsplit(url).hostname for url in config.advertise_peer} <= _THIS_MACHINE
    ):
        return
    own = f"{founders[0].member_id:x}"  # a restore keeps it, though not the cluster's ID
    listeners = {one.socket: one.url for one in bound if one.plane == "peer"}
    for listener in listeners:
        listener.listen(BACKLOG)
    began_s = time.monotonic()
    until_s = began_s + CALLED_WITHIN_S
    while (left_s := until_s - time.monotonic()) > 0:
        for listener in select.select(listeners, (), (), left_s)[0]:
            called_s = time.monotonic()
            said = _hear(listener, tls if listeners[listener].is_tls else None)
            until_s = min(until_s + time.monotonic() - called_s, began_s + CALLED_WITHIN_MAX_S)
            if said.get("to") == own:
                raise NeedsRepairError(
                    Reason.EMPTY,
                    f"member {own} has already been bootstrapped: member {said.get('from')} of "
                    f"its cluster calls it, but its disk is empty here. Mount its disk, or {REMEDY}. "
                    "To begin anew, stop the other members or give another --initial-cluster-token",
                )


def _hear(listener: socket.socket, tls: ssl.SSLContext | None) -> dict[str, object]:
    """The introduction of the next caller; empty if it is no member. Either has to call again."""
    with suppress(OSError), listener.accept()[0] as raw:
        raw.settimeout(CALLER_TIMEOUT_S)
        with tls.wrap_socket(raw, server_side=True) if tls else raw as caller:
            return read_hello(caller)
    return {}


def check_restart(
    config: Config, opened: Opened, context: ssl.SSLContext | None, moved: UrlsByName
) -> bool:
    """Before a member goes on from its directory: it must be its own, and not an old copy.

    Returns whether a leader has gone on without this member.

    Raises:
        ConfigError: it is another member's, or the leader remembers more.
    """
    membership = read_membership(opened.boot)
    _check_own(config, opened, membership)
    others = [m for m in membership.members.values() if m.member_id != opened.member_id]
    answers = _ask((add_urls(m, moved) for m in others), context)
    answers = [one for one in answers if one.answer.cluster_id == opened.cluster_id]
    last = max(opened.boot.log_start + len(opened.boot.entries), opened.boot.applied)
    _check_not_older(opened, last, answers)
    return any(match > last for one in answers for match in one.answer.match_indexes.values())


def _check_own(config: Config, opened: Opened, membership: Membership) -> None:
    """Who a member is stands on its disk: once there is data, ``--initial-*`` decides nothing.

    But whoever has both the name and the address of another member was given that one's flags, or
    the wrong disk. Two processes would then speak for one member. Unless this one is still joining:
    its log may end where the member that it replaces was not removed yet.
    """
    if opened.member_id not in {*membership.members, *membership.removed}:
        return
    for member in membership.members.values():
        is_namesake = member.name == config.name and member.member_id != opened.member_id
        if is_namesake and any(is_listed(url, member.peer_urls) for url in config.advertise_peer):
            raise ConfigError(
                f"--data-dir {config.data_dir} holds member {opened.member_id:x}, but --name "
                f"{config.name} and {','.join(config.advertise_peer)} are those of member "
                f"{member.member_id:x}: give that one's directory; nothing was changed",
            )
    known = {url for member in membership.members.values() for url in member.peer_urls}
    strange = config.named_peers() - known if known else ()
    if strange:
        _LOG.warning(
            "--initial-cluster names %s, which is no peer URL of cluster %x: it is ignored, as "
            "%s holds member %x of that cluster",
            ",".join(sorted(strange)), opened.cluster_id, config.data_dir, opened.member_id,
        )  # fmt: skip


def _check_not_older(opened: Opened, last: int, answers: Iterable[_Asked]) -> None:
    """The log must hold everything that this member acknowledged."""
    for asked in answers:
        match = asked.answer.match_indexes.get(opened.member_id, 0)
        if match > last:
            raise NeedsRepairError(
                Reason.OUTDATED,
                f"this disk ends at index {last}, but member {opened.member_id:x} acknowledged "
                f"{match}, says {asked.url}: it is an older copy. Mount the right one, or {REMEDY}",
            )


def _ask(members: Iterable[Member], context: ssl.SSLContext | None) -> list[_Asked]:
    """What those say who answer, all asked at once."""
    urls = drop_slow_names(url for member in members for url in member.peer_urls)
    if not urls:
        return []

    def ask(url: str) -> _Asked | None:
        try:
            return _Asked(url, fetch_members(url, context, TIMEOUT_S))
        except (OSError, ValueError, KeyError, TypeError, http.client.HTTPException):
            return None

    with ThreadPoolExecutor(len(urls)) as pool:
        return [asked for asked in pool.map(ask, urls) if asked is not None]
