"""Connects ``raftkv.replication`` to a member's settings, directory and peers."""

from __future__ import annotations

import http.client
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Protocol

from raftkv.replica.members.levels import MARKED_STOPS
from raftkv.replication.proposals import LoopHost
from raftkv.replication.standby import Standby
from raftkv.server.disks import data_dir
from raftkv.server.disks.snapshots.leftovers import SPOOL_PREFIX
from raftkv.server.peers.peers import Peers
from raftkv.server.settings.config import Config
from raftkv.server.startup.join import fetch_members
from raftkv.values import Member

ANSWER_S = 1.0


class StandbyHost(LoopHost, Protocol):
    """A member that may belong to a standby."""

    config: Config
    peers: Peers


def make_standby(host: StandbyHost, clock: Callable[[], float] = time.monotonic) -> Standby:
    """Return this member's part in replication."""
    return Standby(
        host,
        host.config.follow,
        data_dir.paths(host.config)[0] / SPOOL_PREFIX,
        partial(is_disk_full, host),
        lambda: host.peers.list_below(MARKED_STOPS),
        clock,
    )


def is_disk_full(host: StandbyHost, member: Member) -> bool | None:
    """Ask a member at its peer port; None without a response. Blocks."""
    for url in member.peer_urls:
        with suppress(OSError, ValueError, KeyError, TypeError, http.client.HTTPException):
            answer = fetch_members(url, host.peers.peer_context, ANSWER_S)
            if answer.cluster_id == host.cluster_id:
                return answer.is_disk_full
    return None
