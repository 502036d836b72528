"""Updates this member's entry in the member list, if ``--peer-urls-file`` names the member."""

from __future__ import annotations

import logging
from collections.abc import Collection
from typing import Final

from raftkv.api.interfaces import Consensus
from raftkv.api.waiters import OwnWaiter
from raftkv.server.peers.peers import Peers
from raftkv.values import NO_MEMBER, Member, MembershipChange, MembershipChangeKind

_LOG: Final = logging.getLogger("raftkv.peers")


def spell_apart(url: str, taken: Collection[str]) -> str:
    """Return the URL, with zeros before its port if another member is still listed with it.

    No two members may have the same URL, so two that swapped addresses would wait for each other.
    This spelling leads to the same address, frees the former URL, and works with every release.
    """
    while url in taken:
        url = ":0".join(url.rsplit(":", 1))
    return url


class OwnUrls:
    """Proposes the change until the list has it."""

    def __init__(self, consensus: Consensus, peers: Peers, name: str) -> None:
        self._consensus, self._peers, self._name = consensus, peers, name
        self._said = ""

    def tick(self) -> None:
        consensus, peers = self._consensus, self._peers
        wanted = peers.url_file.urls.get(self._name)
        others = dict(consensus.membership.members)
        me = others.pop(consensus.member_id, None)
        if not wanted or me is None or consensus.leader_id == NO_MEMBER:
            return
        taken = {url for other in others.values() for url in other.peer_urls}
        urls = tuple(spell_apart(url, taken) for url in wanted)
        if set(urls) == set(me.peer_urls):
            return
        for other_id in others:
            if (url := peers.peer_url(other_id)) in wanted and not peers.trouble(other_id):
                self._say(
                    f"member {other_id:x} answers at {url}: correct the line of {self._name}"
                )
                return
        self._say(f"changing this member's peer URLs to {','.join(urls)}")
        moved = Member(me.member_id, peer_urls=urls)
        change = MembershipChange(MembershipChangeKind.UPDATE_PEER_URLS, moved)
        consensus.change_membership(change, OwnWaiter())

    def _say(self, text: str) -> None:
        if text != self._said:
            self._said = text
            _LOG.warning("--peer-urls-file: %s", text)
