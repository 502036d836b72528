"""Ids of members and clusters: the first eight bytes of a SHA-1, computed as etcd does.

They are made of peer URLs, so how those may be written belongs here too.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from urllib.parse import urlsplit

from raftkv.values import ClusterId, Member, MemberId


def parse_peer_urls(texts: Iterable[str]) -> tuple[str, ...]:
    """Return a member's peer URLs, sorted.

    Raises:
        ValueError: there is none, or one that etcd refuses too; the text is etcd's.
    """
    urls = [text.strip() for text in texts]
    if not urls:
        raise ValueError("no valid URLs given")
    for url in urls:
        if not url.isprintable():
            raise ValueError(f"invalid character in URL: {url!r}")
        try:
            parts = urlsplit(url)
            has_port = bool(parts.port)
        except ValueError as error:
            raise ValueError(f"parse {url}: {error}") from None
        if parts.scheme not in ("http", "https"):
            raise ValueError(f"URL scheme must be http or https: {url}")
        if not parts.hostname or not has_port:
            raise ValueError(f'URL address does not have the form "host:port": {url}')
        if parts.path:
            raise ValueError(f"URL must not contain a path: {url}")
    return tuple(sorted(urls))


def founding_member_id(peer_urls: Iterable[str], token: str) -> MemberId:
    """The id of a founding member: equal on all members that are given the same cluster."""
    return _hash("".join(sorted(peer_urls)) + token)


def make_member_id(peer_urls: Iterable[str], cluster_id: ClusterId, now_ms: int) -> MemberId:
    """The id of a member added later; the time makes it differ from any removed one."""
    return _hash("".join(sorted(peer_urls)) + f"{cluster_id:x}{now_ms}")


def cluster_id_of(members: Iterable[Member]) -> ClusterId:
    """The cluster's id, from the ids of its founding members."""
    joined = b"".join(i.to_bytes(8, "big") for i in sorted(m.member_id for m in members))
    digest = hashlib.sha1(joined, usedforsecurity=False).digest()
    return ClusterId(int.from_bytes(digest[:8], "big"))


def restored_cluster_id(founded: ClusterId, checksum: int) -> ClusterId:
    """The id of a cluster that begins with rows; not as in etcd, where the flags alone decide.

    Raft takes members at the same index and term to have the same state. Those that begin with
    other rows, or with none, must belong to another cluster.
    """
    return ClusterId(_hash(f"{founded:x} {checksum:x}"))


def _hash(text: str) -> MemberId:
    digest = hashlib.sha1(text.encode(), usedforsecurity=False).digest()
    return MemberId(int.from_bytes(digest[:8], "big"))
