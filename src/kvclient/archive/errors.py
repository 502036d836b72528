"""Errors of archives."""

from __future__ import annotations

from typing import Final

from etcdwire.errors import AUTH_OLD_REVISION, TOO_MANY_REQUESTS
from kvclient.errors import KvClientError

DROPPED: Final = "context canceled"
"""So etcd's gRPC proxy ends a watch whose reader is slow."""
_PASSING: Final = (AUTH_OLD_REVISION.message, TOO_MANY_REQUESTS.message, DROPPED)


def is_passing(error: KvClientError) -> bool:
    """Whether a refusal says nothing of the request: users changed at that moment, or somebody is busy."""
    return error.message in _PASSING


class ArchiveError(Exception):
    """The archive cannot go on, or does not have what is asked for."""


class DivergedError(ArchiveError):
    """The cluster has another history than the archive: it lost changes that were archived."""
