"""Errors of archives."""

from __future__ import annotations

from typing import Final

from etcdwire.errors import (
    AUTH_OLD_REVISION,
    LEADER_CHANGED,
    NO_LEADER,
    STOPPED,
    TIMEOUT,
    TOO_MANY_REQUESTS,
)
from kvclient.errors import KvClientError, Unavailable

DROPPED: Final = "context canceled"
"""So etcd's gRPC proxy ends a watch whose reader is slow."""
_PASSING: Final = (AUTH_OLD_REVISION.message, TOO_MANY_REQUESTS.message, DROPPED)
_AWAY: Final = (NO_LEADER.message, LEADER_CHANGED.message, STOPPED.message, TIMEOUT.message)


def is_outage(error: KvClientError) -> bool:
    """Whether the cluster cannot serve at present. etcd's gRPC proxy passes on texts without their codes."""
    return isinstance(error, Unavailable) or error.message.startswith(_AWAY)


def is_passing(error: KvClientError) -> bool:
    """Whether a refusal says nothing of the request: users changed at that moment, or somebody is busy."""
    return error.message in _PASSING


class ArchiveError(Exception):
    """The archive cannot go on, or does not have what is asked for."""


class DivergedError(ArchiveError):
    """The cluster has another history than the archive: it lost changes that were archived."""
