"""A cancellation ends a call of the asyncio client, also one that comes together with an answer."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator

import pytest

from etcdwire.http.http2_client import ClientSession
from kvclient import AsyncClient, AsyncKeptLease
from raftkv.testing import Cluster

pytestmark = [pytest.mark.long, pytest.mark.parametrize("turns", range(12))]
"""Of the event loop, from the arrival of an answer until well after it was handed on."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(directory=tmp_path_factory.mktemp("cancellations")) as made:
        yield made


@pytest.fixture
def after_answer(monkeypatch: pytest.MonkeyPatch, turns: int) -> Callable[[Callable], None]:
    """Have something done so many turns after the next answer."""
    receive = ClientSession.receive

    def act(action: Callable[[], object]) -> None:
        def count(left: int) -> None:
            if left:
                asyncio.get_running_loop().call_soon(count, left - 1)
            else:
                action()

        def receive_and_count(session: ClientSession, data: bytes) -> None:
            receive(session, data)
            if any(stream.data for stream in session.streams.values()):
                monkeypatch.setattr(ClientSession, "receive", receive)
                count(turns)

        monkeypatch.setattr(ClientSession, "receive", receive_and_count)

    return act


async def watch(client: AsyncClient) -> None:
    async for _ in client.watch("nothing"):
        pass


async def read_often(client: AsyncClient) -> None:
    while True:
        await client.get("nothing")


@pytest.mark.parametrize("call", [watch, read_often])
def test_a_call_ends(
    cluster: Cluster,
    after_answer: Callable[[Callable], None],
    call: Callable[[AsyncClient], Awaitable[None]],
) -> None:
    async def run() -> None:
        async with AsyncClient(cluster.endpoints) as client:
            await client.get("nothing")  # it is connected
            task = asyncio.ensure_future(call(client))
            after_answer(task.cancel)
            await asyncio.wait((task,), timeout=5)
            assert task.cancelled()

    asyncio.run(run())


def test_a_lease_ends_while_it_is_renewed(
    cluster: Cluster, after_answer: Callable[[Callable], None]
) -> None:
    async def run() -> None:
        async with AsyncClient(cluster.endpoints) as client:
            lease = await AsyncKeptLease.start(client, 1)
            is_renewed = asyncio.Event()
            after_answer(is_renewed.set)
            await is_renewed.wait()
            await asyncio.wait_for(lease.close(), 5)
            assert not lease.lost.is_set()

    asyncio.run(run())
