"""Leases: keys that are deleted when their owner stops renewing them."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from etcdwire import messages as m
from etcdwire.data_classes import immutable
from etcdwire.errors import LEASE_EXISTS, Code
from kvclient.errors import RequestError
from kvclient.methods.calls import AsyncCalls, Calls, Question, Steps, awaited, blocking

_LEASE: Final = "/etcdserverpb.Lease/"
_SAME_EVERYWHERE: Final = (Code.INVALID_ARGUMENT, Code.PERMISSION_DENIED)
"""Refusals of a wrong password, and for a missing right."""


def is_repeated(error: RequestError) -> bool:
    """Whether a retried grant was refused because the first attempt had succeeded."""
    return error.message == LEASE_EXISTS.message


def choose_lease_id() -> int:
    """A random lease ID chosen by the client, so that a grant can be retried safely."""
    return int.from_bytes(os.urandom(8), "big") >> 2 | 1 << 62


@immutable
class Lease:
    """A lease as it was granted."""

    lease_id: int
    ttl_s: int
    """May be longer than asked for: there is a shortest time."""


@immutable
class LeaseTime:
    """The remaining time of a lease, and the keys attached to it."""

    left_s: int
    granted_s: int
    keys: tuple[bytes, ...] = ()


def _lease_grant(ttl_s: int, lease_id: int = 0) -> Steps[Lease]:
    """Grant a lease. With ID 0 the client chooses one, which makes the call idempotent.

    Example: ``client.lease_grant(60)``

    Raises:
        RequestError: the given id is taken, or the time too long.
    """
    if not lease_id:
        return (yield from _grant_own(ttl_s, choose_lease_id()))
    lease: Lease = yield _grant(m.LeaseGrantRequest(ttl_s, lease_id), is_write=True)
    return lease


def _grant_own(ttl_s: int, lease_id: int) -> Steps[Lease]:
    """With an ID that nobody else can have."""
    try:
        lease: Lease = yield _grant(m.LeaseGrantRequest(ttl_s, lease_id), is_write=False)
    except RequestError as error:
        if not is_repeated(error):
            raise
        return Lease(lease_id, ttl_s)  # ours: an endpoint did it and could not say so
    return lease


def begin_kept(
    ttl_s: int, lease_id: int, clock: Callable[[], float]
) -> Steps[tuple[Lease, float]]:
    """Grant a lease that will be kept alive; return it with the time from which its own counts.

    ``lease_id`` comes from ``choose_lease_id``. If a silent endpoint was asked first, little may be
    left of a short lease, so it is renewed at once.
    """
    sent_s = clock()
    lease = yield from _grant_own(ttl_s, lease_id)
    if clock() - sent_s > lease.ttl_s / 3:
        again_s = clock()
        try:
            yield _lease_keep_alive(lease_id)
        except RequestError as error:
            if error.code != Code.NOT_FOUND:
                raise
        else:
            sent_s = again_s
    return lease, sent_s


def renew_kept(
    lease_id: int, endpoint_count: int, leave: Callable[[str], None]
) -> Steps[m.LeaseKeepAliveResponse | None]:
    """Renew a lease; None when it is gone.

    A call ends at an endpoint that refuses it, say for "too many requests". ``leave`` gets that one, and
    makes the next call begin with another.

    Raises:
        RequestError: all refused, or the caller has no right to it.
    """
    question = replace(_lease_keep_alive(lease_id), read=lambda answer: answer)
    refusal_count = 0
    while True:
        try:
            answer: m.LeaseKeepAliveResponse = yield question
        except RequestError as error:
            if error.code == Code.NOT_FOUND:
                return None
            if error.code in _SAME_EVERYWHERE:
                raise
            leave(error.endpoint)
            refusal_count += 1
            if refusal_count == endpoint_count:
                raise
        else:
            return answer if answer.TTL > 0 else None  # -1 from etcd's gRPC proxy


def end_kept(lease_id: int) -> Steps[None]:
    """Revoke a lease of one's own, unless it has ended.

    Not as a write: done twice it is the same, so another endpoint may be asked.
    """
    try:
        yield replace(_lease_revoke(lease_id), is_write=False)
    except RequestError as error:
        if error.code != Code.NOT_FOUND:
            raise


def _grant(request: m.LeaseGrantRequest, *, is_write: bool) -> Question[Lease]:
    def read(answer: m.LeaseGrantResponse) -> Lease:
        return Lease(answer.ID, answer.TTL)

    path = (_LEASE + "LeaseGrant").encode()
    return Question(path, request, m.LeaseGrantResponse, read, is_write)


def _lease_revoke(lease_id: int) -> Question[None]:
    """End a lease and delete its keys, as one revision.

    Example: ``client.lease_revoke(lease.lease_id)``

    Raises:
        RequestError: there is no such lease.
    """
    path = (_LEASE + "LeaseRevoke").encode()
    request = m.LeaseRevokeRequest(lease_id)
    return Question(path, request, m.LeaseRevokeResponse, lambda _: None, is_write=True)


def _lease_keep_alive(lease_id: int) -> Question[int]:
    """Renew a lease; return its new time to live in seconds.

    Example: ``client.lease_keep_alive(lease.lease_id)``

    Raises:
        RequestError: the lease is gone (NOT_FOUND).
    """

    def read(answer: m.LeaseKeepAliveResponse) -> int:
        if answer.TTL <= 0:  # -1 from etcd's gRPC proxy
            raise RequestError(Code.NOT_FOUND, "etcdserver: requested lease not found")
        return answer.TTL

    path = (_LEASE + "LeaseKeepAlive").encode()
    return Question(path, m.LeaseKeepAliveRequest(lease_id), m.LeaseKeepAliveResponse, read)


def _lease_time_to_live(lease_id: int, *, keys: bool = False) -> Question[LeaseTime | None]:
    """How long a lease has left; None when there is none.

    Example: ``client.lease_time_to_live(lease.lease_id, keys=True)``
    """

    def read(answer: m.LeaseTimeToLiveResponse) -> LeaseTime | None:
        if answer.TTL < 0:
            return None
        return LeaseTime(answer.TTL, answer.grantedTTL, tuple(answer.keys))

    path = (_LEASE + "LeaseTimeToLive").encode()
    request = m.LeaseTimeToLiveRequest(lease_id, keys)
    return Question(path, request, m.LeaseTimeToLiveResponse, read)


def _lease_list() -> Question[tuple[int, ...]]:
    """The ids of all leases.

    Example: ``client.lease_list()``
    """

    def read(answer: m.LeaseLeasesResponse) -> tuple[int, ...]:
        return tuple(row.ID for row in answer.leases)

    path = (_LEASE + "LeaseLeases").encode()
    return Question(path, m.LeaseLeasesRequest(), m.LeaseLeasesResponse, read)


class LeaseCalls(Calls):
    """The Lease service, call by call; ``KeptLease`` keeps one alive by itself."""

    lease_grant = blocking(_lease_grant)
    lease_revoke = blocking(_lease_revoke)
    lease_keep_alive = blocking(_lease_keep_alive)
    lease_time_to_live = blocking(_lease_time_to_live)
    lease_list = blocking(_lease_list)


class AsyncLeaseCalls(AsyncCalls):
    """The same for asyncio; ``aio_locks.AsyncKeptLease`` keeps one alive."""

    lease_grant = awaited(_lease_grant)
    lease_revoke = awaited(_lease_revoke)
    lease_keep_alive = awaited(_lease_keep_alive)
    lease_time_to_live = awaited(_lease_time_to_live)
    lease_list = awaited(_lease_list)
