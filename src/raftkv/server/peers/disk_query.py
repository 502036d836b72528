"""Asks another member whether its disk is full, for a standby's leader."""

from __future__ import annotations

import http.client
from contextlib import suppress

from raftkv.server.peers.peers import Peers
from raftkv.server.peers.url_file import add_urls
from raftkv.server.startup.join import fetch_members
from raftkv.values import Member

ANSWER_S = 1.0


def is_disk_full(peers: Peers, member: Member) -> bool | None:
    """Ask a member at its peer port; None without a response. Blocks."""
    for url in add_urls(member, peers.url_file.urls).peer_urls:
        with suppress(OSError, ValueError, KeyError, TypeError, http.client.HTTPException):
            answer = fetch_members(url, peers.peer_context, ANSWER_S)
            if answer.cluster_id == peers.cluster_id:
                return answer.is_disk_full
    return None
