"""``--force-new-cluster``: recovery when a quorum is lost for good."""

from __future__ import annotations

import http.client
import logging
import ssl
from contextlib import suppress
from typing import Final

from raftkv.replica.members.forcing import NotForceableError, force_alone, read_membership
from raftkv.server.disks.directory.data_dir import Opened
from raftkv.server.peers.url_file import UrlsByName, add_urls
from raftkv.server.settings.config import Config
from raftkv.server.settings.flags import ConfigError
from raftkv.server.startup.join import fetch_members
from raftkv.values import ClusterId, Member

_LOG: Final = logging.getLogger("raftkv")


def check_forced_first_start(config: Config) -> None:
    """Before any file is made: a mistyped or unmounted directory must not pass for the survivor's.

    It would get the lost cluster's ID, remove the members that have the data, and serve an empty store.
    A sole founder begins as it would without the flag, as in etcd.

    Raises:
        ConfigError: the flags tell of other members.
    """
    problem = f"--force-new-cluster: --data-dir {config.data_dir} holds no member"
    if not config.is_new_cluster or len(config.initial_cluster) > 1:
        raise ConfigError(
            f"{problem}: give the survivor's --data-dir and --wal-dir, or mount its disk; nothing "
            "was changed"
        )
    _LOG.warning("%s, so an empty cluster begins", problem)


def force(opened: Opened, context: ssl.SSLContext | None, moved: UrlsByName) -> None:
    """Make the opened member the only one of its cluster.

    Asked of a member whose cluster lives, it would split the cluster in two: so it is refused
    while a majority of the voters answers. Who is merely stopped cannot be seen: that the others
    are gone for good is the operator's word.

    Raises:
        ConfigError: a majority answers, or this member was removed.
    """
    boot = opened.boot
    membership = read_membership(boot)
    others = [m for m in membership.members.values() if m.member_id != opened.member_id]
    voters = [m for m in others if not m.is_learner]
    # One member's former URL may be another's present one: each URL counts once.
    by_url = {_find_url(add_urls(m, moved), opened.cluster_id, context): m for m in voters}
    answering = [m for url, m in by_url.items() if url]
    living = [f"{m.member_id:x} {m.name}" for m in answering]
    if opened.member_id in membership.voters:  # a learner makes no majority
        living.append("this member")
    if answering and 2 * len(living) > len(membership.voters):
        raise ConfigError(
            f"--force-new-cluster: {' and '.join(living)}: a majority of "
            f"{len(membership.voters)} answers, so the cluster is not lost, start it without this flag",
        )
    try:
        forced = force_alone(boot)
    except NotForceableError as error:
        raise ConfigError(f"--force-new-cluster: {error}: start another member with it") from None
    opened.wal.write([forced])
    opened.wal.sync()
    opened.boot = forced.boot
    names = ", ".join(f"{member.member_id:x} {member.name}" for member in forced.removed)
    done = f"removed {names}" if names else "this member is alone already"
    _LOG.warning("--force-new-cluster: %s; take the flag away now", done)


def _find_url(member: Member, cluster_id: ClusterId, context: ssl.SSLContext | None) -> str:
    """Return where it answers, if at all. A lost member's address may be that of another cluster's by now."""
    for url in member.peer_urls:
        with suppress(OSError, ValueError, KeyError, http.client.HTTPException):
            if fetch_members(url, context).cluster_id == cluster_id:
                return url
    return ""
