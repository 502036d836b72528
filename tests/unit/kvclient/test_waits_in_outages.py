"""A candidate keeps its place in the queue while nobody answers its looks at it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable
from typing import Any

import pytest

from etcdwire import messages as m
from etcdwire.errors import TOO_MANY_REQUESTS
from kvclient import (
    AsyncClient,
    AsyncLock,
    Client,
    KvClientError,
    Lock,
    RequestError,
    Unavailable,
    aio_locks,
)

OUTAGES = [
    Unavailable("cannot connect: connection refused"),
    Unavailable("etcdserver: rpc not supported for learner", is_permanent=True),
    RequestError(TOO_MANY_REQUESTS.code, TOO_MANY_REQUESTS.message),
]
"""The second is what a call reports when a learner is the only endpoint that is up."""


class Members:
    """They take a candidate's key, fail for a while, and then say that it is the first."""

    def __init__(self, outage: KvClientError) -> None:
        self._failures = [outage] * 2
        self._key = b""

    def answer(self, request: Any, response: Any) -> Any:
        header = m.ResponseHeader(revision=7)
        if isinstance(request, m.LeaseGrantRequest):
            return m.LeaseGrantResponse(header, request.ID, request.TTL)
        if isinstance(request, m.TxnRequest):
            self._key = request.compare[0].key
            return m.TxnResponse(header, succeeded=True)
        if not isinstance(request, m.RangeRequest):
            return response()
        if self._failures:
            raise self._failures.pop()
        return m.RangeResponse(header, [m.KeyValue(self._key, 7)])


@pytest.mark.parametrize("outage", OUTAGES)
def test_a_blocking_wait_goes_on(outage: KvClientError) -> None:
    members = Members(outage)

    class Scripted(Client):
        def clone(self) -> Client:
            return self

        def call(self, path: bytes, request: Any, response: Any, **_: Any) -> Any:
            return members.answer(request, response)

    with contextlib.closing(Lock(Scripted(), "name", 600)) as lock:
        assert lock.acquire()


@pytest.mark.parametrize("outage", OUTAGES)
def test_a_wait_of_asyncio_goes_on(outage: KvClientError) -> None:
    members = Members(outage)

    class Scripted(AsyncClient):
        async def call(self, path: bytes, request: Any, response: Any, **_: Any) -> Any:
            return members.answer(request, response)

    async def story() -> None:
        async with AsyncLock(Scripted(), "name", 600) as lock:
            assert lock.fencing_token == 7

    asyncio.run(story())


@pytest.mark.parametrize("kind", ["blocking", "asyncio"])
def test_a_wait_ends_when_only_its_renewals_are_answered(kind: str) -> None:
    """Their connection may be from before a certificate expired. Others wait behind its key."""
    members, asked = Members(OUTAGES[0]), []

    def answer(request: Any, response: Any) -> Any:
        asked.append(type(request))
        if isinstance(request, m.LeaseKeepAliveRequest):
            return m.LeaseKeepAliveResponse(ID=request.ID, TTL=2)
        if isinstance(request, m.RangeRequest):
            assert asked.count(m.LeaseKeepAliveRequest) < 10, "it waits for ever"
            raise Unavailable("TLS: SSLV3_ALERT_CERTIFICATE_EXPIRED")
        return members.answer(request, response)

    class Scripted(Client):
        def clone(self) -> Client:
            return self

        def call(self, path: bytes, request: Any, response: Any, **_: Any) -> Any:
            return answer(request, response)

    class Awaited(AsyncClient):
        async def call(self, path: bytes, request: Any, response: Any, **_: Any) -> Any:
            return answer(request, response)

    waits: dict[str, Callable[[], object]] = {
        "blocking": lambda: Lock(Scripted(), "name", 2).acquire(),
        "asyncio": lambda: asyncio.run(AsyncLock(Awaited(), "name", 2).acquire()),
    }
    with pytest.raises(Unavailable, match="EXPIRED"):
        waits[kind]()
    assert m.LeaseRevokeRequest in asked


def test_a_wait_of_asyncio_ends_with_its_client() -> None:
    members = Members(OUTAGES[0])

    class Scripted(AsyncClient):
        async def call(self, path: bytes, request: Any, response: Any, **_: Any) -> Any:
            if isinstance(request, m.RangeRequest):
                await self.close()
            return members.answer(request, response)

    with pytest.raises(Unavailable):
        asyncio.run(AsyncLock(Scripted(), "name", 600).acquire())


def test_a_wait_of_asyncio_does_not_rely_on_its_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(aio_locks, "WATCH_S", 0.01)
    members, before = Members(OUTAGES[0]), [m.KeyValue(b"name/0", 6)]

    class Scripted(AsyncClient):
        async def call(self, path: bytes, request: Any, response: Any, **_: Any) -> Any:
            answer = members.answer(request, response)
            if isinstance(request, m.RangeRequest):
                answer.kvs += before
            return answer

        async def watch(self, *_: Any, **__: Any) -> AsyncGenerator[m.WatchResponse, None]:
            before.clear()
            yield await asyncio.Future[m.WatchResponse]()  # it never tells

    async def story() -> None:
        async with AsyncLock(Scripted(), "name", 600) as lock:
            assert lock.fencing_token == 7

    asyncio.run(asyncio.wait_for(story(), 20))
