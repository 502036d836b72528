"""Recognising a gRPC proxy in front of a cluster, and what it does to a watch.

One with ``--namespace`` takes a prefix off the keys of ranges and watches, but passes snapshots on as
they are. etcd's does not tell its clients when a member ends its watch, as for a token that has expired.
It also merges watches of one range: one that is behind then skips changes, and all share their end.
"""

from __future__ import annotations

import os
from typing import Final

from etcdwire import messages as m
from etcdwire.errors import EMPTY_KEY, NO_SPACE, Code
from etcdwire.own_services.usage import USAGE_PATH, UsageRequest, UsageResponse
from kvclient.client import Client
from kvclient.errors import RequestError
from kvclient.watches import Cursor, Watch

STALL_S: Final = 10.0
"""So long a watch through a proxy may bring none of the changes that the cluster has."""
_FULL: Final = (
    "an etcd beyond its quota does not tell whether this proxy has a namespace: name the members"
)
_BEYOND_KEYS: Final = b"\xff" * 1024
_MEMBERS: Final = b"/etcdserverpb.Cluster/MemberList"
_TXN: Final = b"/etcdserverpb.KV/Txn"


class BeyondQuotaError(RequestError):
    """An old etcd, such as 3.4.16, refuses the transaction that would show a namespace."""


class Stall:
    """Times a reader that is behind and stands still."""

    def __init__(self) -> None:
        self._revision = 0
        self._since_s = 0.0
        self._patience_s = STALL_S

    def note(self, now_s: float, revision: int, due_revision: int) -> bool:
        """Whether to watch anew. Each attempt has twice the time: one answer may be of any size."""
        if revision != self._revision or revision >= due_revision:
            self._revision, self._since_s, self._patience_s = revision, now_s, STALL_S
        if now_s - self._since_s < self._patience_s:
            return False
        self._since_s, self._patience_s = now_s, 2 * self._patience_s
        return True


def draw_range_end(prefix: bytes = b"") -> bytes:
    """For a watch of all keys with a prefix, which no proxy merges with another.

    It may lack keys that go on with 1,024 bytes 0xff, so it is not for members.
    """
    return prefix + _BEYOND_KEYS + os.urandom(8)


class _UnmergedCursor(Cursor):
    """Looks for a proxy with each stream: a watch that began at a member may go on at one."""

    def __init__(self, client: Client, key: bytes, end: bytes, start_revision: int) -> None:
        super().__init__(key, end, start_revision)
        self._client, self._end = client, end
        self._prefix = b"" if end == b"\0" else key

    def move_to(self, endpoint: str) -> None:
        super().move_to(endpoint)
        is_proxied = is_proxy(self._client, endpoint, self._client.share_s)
        self._wanted.range_end = draw_range_end(self._prefix) if is_proxied else self._end


def watch_unmerged(client: Client, key: bytes, end: bytes, start_revision: int) -> Watch:
    """Watch the range of a prefix, or one key. Through a proxy that key counts as a prefix."""
    watch = Watch(client, key, end, start_revision)
    watch.cursor = _UnmergedCursor(client, key, end, start_revision)
    return watch


def is_proxy(client: Client, endpoint: str | None = None, timeout_s: float | None = None) -> bool:
    """A proxy lists itself as a member, without an ID. Without ``endpoint`` any may answer."""
    answer = client.call(
        _MEMBERS,
        m.MemberListRequest(),
        m.MemberListResponse,
        endpoint=endpoint,
        timeout_s=timeout_s,
    )
    return not all(member.ID for member in answer.members)


def has_namespace(client: Client, endpoint: str | None = None) -> bool:
    """Whether an endpoint, or else the client's, is a proxy with a namespace, of raftkvd or of etcd.

    Raises:
        KvClientError: it is a proxy, and its answers do not tell.
    """
    # Members get no transaction: any one raises the alarm of an etcd 3.4 that is beyond its quota.
    return is_proxy(client, endpoint) and (
        _refuses_usage(client, endpoint) or _takes_empty_key(client, endpoint)
    )


def _refuses_usage(client: Client, endpoint: str | None) -> bool:
    """Our proxy names its namespace as the reason."""
    try:
        client.call(USAGE_PATH, UsageRequest(prefix=b"\0"), UsageResponse, endpoint=endpoint)
    except RequestError as error:
        return error.code == Code.FAILED_PRECONDITION and "namespace" in error.message
    return False


def _takes_empty_key(client: Client, endpoint: str | None) -> bool:
    """No member does. Within a transaction etcd's proxy adds its prefix without a check."""
    read = m.RequestOp(request_range=m.RangeRequest(count_only=True))
    try:
        client.call(_TXN, m.TxnRequest(success=[read]), m.TxnResponse, endpoint=endpoint)
    except RequestError as error:
        if error.message == NO_SPACE.message:
            raise BeyondQuotaError(error.code, _FULL, error.endpoint) from None
        if error.message != EMPTY_KEY.message:
            raise
        return False
    return True
