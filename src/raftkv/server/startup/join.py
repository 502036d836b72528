"""Joining a running cluster: ask its members who this member is."""

from __future__ import annotations

import http.client
import json
import logging
import ssl
import time
from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import urlsplit

from etcdwire.data_classes import frozen
from raftkv.host_names import drop_slow_names, is_listed
from raftkv.server.disks.directory.needs_repair import NeedsRepairError, Reason
from raftkv.server.peers.url_file import UrlsByName
from raftkv.server.settings.config import Config
from raftkv.server.settings.flags import ConfigError
from raftkv.values import ClusterId, Member, MemberId

ATTEMPTS: Final = 30
RETRY_S: Final = 1.0
TIMEOUT_S: Final = 2.0
REMEDY: Final = "remove it (raftkvctl member remove) and add it again, with an empty directory"
_LOG: Final = logging.getLogger("raftkv.join")


def ask_members(
    config: Config, context: ssl.SSLContext | None, moved: UrlsByName
) -> tuple[ClusterId, MemberId, list[Member]]:
    """(cluster id, this member's id, all members) as the running cluster knows them.

    The leader's word counts, if it answers: a member that lags may know a former one at this address.

    Raises:
        ConfigError: no member answers, or none knows this member.
    """
    others = [
        url
        for name, urls in config.initial_cluster.items()
        for url in (*moved.get(name, ()), *urls)
        if name != config.name
    ]
    if not others:
        raise ConfigError(
            "--initial-cluster-state is existing, but --initial-cluster names only this member: "
            "name the running members too",
        )
    problem = ""
    for attempt in range(ATTEMPTS):
        found: list[tuple[str, Answer, Member]] = []
        for url in drop_slow_names(others):
            try:
                answer = fetch_members(url, context)
            except (OSError, ValueError, KeyError, http.client.HTTPException) as error:
                problem = f"{url}: {error}"
                continue
            mine = _find_own(answer.members, config.advertise_peer)
            if mine is None:
                problem = (
                    f"{url} knows no member with peer URL {','.join(config.advertise_peer)}: add "
                    "it first (raftkvctl member add)"
                )
            elif any(answer.match_indexes.values()):  # only a leader has them
                found = [(url, answer, mine)]
                break
            else:
                found.append((url, answer, mine))
        if found:
            url, answer, me = found[0]
            refuse_if_seen(me, url, answer)
            return answer.cluster_id, me.member_id, answer.members
        if attempt == 0:
            _LOG.info("cannot join yet: %s", problem)
        time.sleep(RETRY_S)
    raise ConfigError(f"cannot join the cluster: {problem}")


def _find_own(members: Sequence[Member], advertised: Sequence[str]) -> Member | None:
    """Return the member with an advertised URL, or else the only one at such an address."""
    for member in members:
        if set(member.peer_urls) & set(advertised):
            return member
    urls = drop_slow_names(url for member in members for url in member.peer_urls)
    aliases = {url for url in urls if is_listed(url, advertised)}
    found = [member for member in members if aliases & set(member.peer_urls)]
    return found[0] if len(found) == 1 else None


def refuse_if_seen(known: Member, url: str, answer: Answer) -> None:
    """Refuse an empty disk for a member that has published its client URLs, or acknowledged as a voter.

    Raises:
        ConfigError: it did.
    """
    if known.client_urls or (answer.match_indexes.get(known.member_id) and not known.is_learner):
        raise NeedsRepairError(
            Reason.EMPTY,
            f"member {known.member_id:x} has already been bootstrapped, says {url}, but its disk "
            f"is empty here: what it promised is lost. Mount its disk, or {REMEDY}",
        )


@frozen
class Answer:
    """What one member says of its cluster."""

    cluster_id: ClusterId
    members: list[Member]
    match_indexes: dict[MemberId, int]
    """Up to where each follower's log is known to agree; only a leader knows."""
    is_disk_full: bool = False
    """Its own."""

    def find(self, wanted: Member) -> Member | None:
        """The member of this id."""
        return next((m for m in self.members if m.member_id == wanted.member_id), None)


def fetch_members(
    url: str, context: ssl.SSLContext | None, timeout_s: float = TIMEOUT_S
) -> Answer:
    """Ask the member at this peer URL. Blocks.

    Raises:
        OSError, HTTPException, ValueError, KeyError: no answer, or none with a member list.
    """
    parts = urlsplit(url)
    host = parts.hostname or ""
    connection: http.client.HTTPConnection
    if parts.scheme == "https":
        connection = http.client.HTTPSConnection(
            host, parts.port, timeout=timeout_s, context=context
        )
    else:
        connection = http.client.HTTPConnection(host, parts.port, timeout=timeout_s)
    try:
        connection.request("GET", "/members")
        response = connection.getresponse()
        body = response.read(1 << 20)
        if response.status != 200:
            raise ValueError(f"answered {response.status}")
        cluster_id = ClusterId(int(response.headers["X-Etcd-Cluster-Id"], 16))
        rows = json.loads(body)
        matches = {MemberId(int(row["id"])): int(row.get("matchIndex", 0)) for row in rows}
        is_disk_full = any(row.get("isDiskFull") for row in rows)
        return Answer(cluster_id, _parse(rows), matches, is_disk_full)
    finally:
        connection.close()


def _parse(rows: Sequence[dict[str, Any]]) -> list[Member]:
    return [
        Member(
            MemberId(int(row["id"])),
            str(row.get("name", "")),
            tuple(row["peerURLs"]),
            tuple(row.get("clientURLs", ())),
            bool(row.get("isLearner")),
        )
        for row in rows
    ]
