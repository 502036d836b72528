"""Versions of an etcd's members. They differ during an upgrade, so no member speaks for the others."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from etcdwire import messages as m
from etcdwire.errors import Code
from kvclient.client import Client
from kvclient.errors import KvClientError, RequestError
from kvclient.releases import is_before, keeps_deletions, parse_version

ANSWER_S: Final = 2.0
"""A member that is down keeps nobody waiting for longer."""
_STATUS: Final = b"/etcdserverpb.Maintenance/Status"
_DOWNGRADE: Final = b"/etcdserverpb.Maintenance/Downgrade"
_NOT_ALL_UPGRADED: Final = (Code.UNIMPLEMENTED, Code.INVALID_ARGUMENT, Code.FAILED_PRECONDITION)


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
    if storage_version and not is_before(storage_version, 3, 6):
        return
    for endpoint in [one for one in client.endpoints if one != client.preferred_endpoint]:
        try:
            yield read_version(client, endpoint, ANSWER_S)
        except KvClientError:
            yield "", ""


def may_withhold_deletions(client: Client) -> bool:
    """Whether any endpoint may serve a watch without the deletions of a compacted revision."""
    return not all(version and keeps_deletions(version) for version, _ in read_versions(client))


def may_have_members_of_3_4(client: Client) -> bool:
    """Whether any member may run etcd 3.4, even one that is down or no endpoint.

    A member of 3.5 tells the version of its cluster only by validating a downgrade, which changes
    nothing. The target 3.4 is valid once all members have run 3.5.
    """
    version, _ = read_version(client)
    if parse_version(version)[:2] != (3, 5):
        return is_before(version, 3, 5)
    request = m.DowngradeRequest(m.DowngradeAction.VALIDATE, "3.4")
    try:
        client.call(_DOWNGRADE, request, m.DowngradeResponse)
    except RequestError as error:
        if error.code not in _NOT_ALL_UPGRADED:
            raise
        return True
    return False
