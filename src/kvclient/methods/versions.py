"""Versions of an etcd's members. They differ during an upgrade, so no member speaks for the others."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from etcdwire import messages as m
from kvclient.client import Client
from kvclient.errors import KvClientError
from kvclient.watches import keeps_deletions

ANSWER_S: Final = 2.0
"""A member that is down keeps nobody waiting for longer."""
_STATUS: Final = b"/etcdserverpb.Maintenance/Status"


def read_version(
    client: Client, endpoint: str | None = None, timeout_s: float | None = None
) -> tuple[str, str]:
    """A member's version, and from 3.6 on that of its storage, which follows the oldest member."""
    status = client.call(
        _STATUS, m.StatusRequest(), m.StatusResponse, endpoint=endpoint, timeout_s=timeout_s
    )
    return status.version, status.storageVersion


def read_versions(client: Client) -> Iterator[tuple[str, str]]:
    """The same for each endpoint; both are empty for one that does not answer.

    If the first one's storage shows that no member is older than 3.6, the others are not asked.
    """
    version, storage_version = read_version(client)
    yield version, storage_version
    if storage_version and not storage_version.startswith("3.5."):
        return
    for endpoint in [one for one in client.endpoints if one != client.preferred_endpoint]:
        try:
            yield read_version(client, endpoint, ANSWER_S)
        except KvClientError:
            yield "", ""


def may_withhold_deletions(client: Client) -> bool:
    """Whether any endpoint may serve a watch without the deletions of a compacted revision."""
    return not all(version and keeps_deletions(version) for version, _ in read_versions(client))
