"""Updates this member's entry in the member list, if ``--peer-urls-file`` names the member.

The list outlives the file, so it gets only URLs that lead to this member's peer port. The member dials each
new one itself. Behind NAT that may fail, so it also believes a peer that has connected through the URL.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Sequence
from typing import Final
from urllib.parse import urlsplit

from raftkv.api.interfaces import Consensus
from raftkv.api.waiters import OwnWaiter
from raftkv.server.peers.introductions import read_json
from raftkv.server.peers.links import CONNECT_TIMEOUT_S, hello
from raftkv.server.peers.peers import Peers
from raftkv.server.peers.probes import open_peer_port
from raftkv.values import NO_MEMBER, Member, MembershipChange, MembershipChangeKind

RETRY_S: Final = 5.0
"""Whatever listens at a wrong URL may log each attempt."""
_LOG: Final = logging.getLogger("raftkv.peers")


def spell_apart(url: str, taken: Collection[str]) -> str:
    """Return the URL, with zeros before its port if another member is still listed with it.

    No two members may have the same URL, so two that swapped addresses would wait for each other.
    This spelling leads to the same address, frees the former URL, and works with every release.
    """
    while url in taken:
        url = ":0".join(url.rsplit(":", 1))
    return url


def _locate(url: str) -> tuple[str, str | None, int | None]:
    """Return what all spellings of a URL have in common."""
    parts = urlsplit(url)
    return parts.scheme, parts.hostname, parts.port


class OwnUrls:
    """Proposes the change until the list has it."""

    def __init__(self, consensus: Consensus, peers: Peers, name: str) -> None:
        self._consensus, self._peers, self._name = consensus, peers, name
        self._checks: dict[str, asyncio.Task[None]] = {}
        self._problems: dict[str, str] = {}
        """Why each URL that was dialled does not lead here; empty if it does."""
        self._said: list[str] = []

    def tick(self) -> None:
        consensus = self._consensus
        others = dict(consensus.membership.members)
        me = others.pop(consensus.member_id, None)
        if me is None:
            return
        wanted = self._peers.url_file.urls.get(self._name, ())
        listed = set(map(_locate, me.peer_urls))
        new = [url for url in wanted if _locate(url) not in listed]
        self._check_only(new)
        doubtful = [url for url in new if not self._peers.is_reached_at(url)]
        if not all(url in self._problems for url in doubtful):
            return
        wrong = [url for url in doubtful if self._problems[url]]
        lines = list(map(self._explain, wrong))
        taken = {url for other in others.values() for url in other.peer_urls}
        urls = tuple(spell_apart(url, taken) for url in wanted if url not in wrong)
        # A mistyped line must not cost the member a URL that still works.
        loses_only = bool(wrong) and set(urls) < set(me.peer_urls)
        is_change = urls and set(urls) != set(me.peer_urls) and not loses_only
        if is_change and consensus.leader_id != NO_MEMBER:
            lines.append(f"changing this member's peer URLs to {','.join(urls)}")
            moved = Member(me.member_id, peer_urls=urls)
            change = MembershipChange(MembershipChangeKind.UPDATE_PEER_URLS, moved)
            consensus.change_membership(change, OwnWaiter())
        self._say(lines)

    def _explain(self, url: str) -> str:
        return (
            f"the member list does not get {self._name}={url}: {self._problems[url]}; correct the "
            f"line of {self._name}. If it is right, and behind NAT, run raftkvctl member update"
        )

    def _check_only(self, urls: Sequence[str]) -> None:
        for url in self._checks.keys() - urls:
            self._checks.pop(url).cancel()
            self._problems.pop(url, None)
        for url in urls - self._checks.keys():
            self._checks[url] = asyncio.create_task(self._check_until_reached(url))

    async def _check_until_reached(self, url: str) -> None:
        while True:
            try:
                self._problems[url] = await asyncio.wait_for(self._call(url), CONNECT_TIMEOUT_S)
            except (OSError, ValueError, asyncio.TimeoutError) as error:
                self._problems[url] = f"no peer port answers there ({str(error) or 'timed out'})"
            if not self._problems[url]:
                return
            await asyncio.sleep(RETRY_S)

    async def _call(self, url: str) -> str:
        peers = self._peers
        reader, writer = await open_peer_port(url, peers.peer_context)
        try:
            writer.write(hello("check", peers, peers.member_id))
            answer = read_json(await reader.readline())
        finally:
            writer.close()
        if answer.get("ok"):
            return ""
        if "error" in answer:
            return f"the peer port there answers {answer['error']!r}"
        return "what answers there is no peer port"

    def _say(self, lines: list[str]) -> None:
        for line in lines:
            if line not in self._said:
                _LOG.warning("--peer-urls-file: %s", line)
        self._said = lines
