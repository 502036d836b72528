"""``--initial-cluster`` of offline commands, with ids computed as the daemon computes them."""

from __future__ import annotations

from raftkv.member_ids import cluster_id_of, founding_member_id, parse_peer_urls
from raftkv.values import ClusterId, Member
from raftkvctl.options import UsageError


def parse_static_cluster(text: str, token: str) -> tuple[ClusterId, list[Member]]:
    """(cluster id, founding members) of ``NAME=URL,...``.

    Raises:
        UsageError: malformed.
    """
    urls: dict[str, list[str]] = {}
    for item in text.split(","):
        name, equals, url = item.strip().partition("=")
        if not equals or not name or "://" not in url:
            raise UsageError(f"--initial-cluster: {item!r} is not NAME=URL")
        if any(url in others for others in urls.values()):  # two members would have one id
            raise UsageError(f"--initial-cluster has duplicate URL {url}")
        urls.setdefault(name, []).append(url)
    members = []
    for name, texts in sorted(urls.items()):
        try:
            found = parse_peer_urls(texts)
        except ValueError as error:
            raise UsageError(f"--initial-cluster: {error}") from None
        members.append(Member(founding_member_id(found, token), name, found))
    return cluster_id_of(members), members
