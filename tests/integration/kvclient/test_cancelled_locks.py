"""Whoever is cancelled or interrupted leaves no lock and no lease behind."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Iterator

import pytest

from kvclient import AsyncClient, AsyncKeptLease, Client, KeptLease, Lock
from tests.kit.servers import Cluster
from tests.kit.waiting import assert_within, wait_for

pytestmark = pytest.mark.long

TTL_S = 60
"""Longer than any test waits."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("clean-ups")) as made:
        yield made


def is_free(client: Client, name: str) -> bool:
    return not client.get_prefix(f"{name}/")


@pytest.mark.parametrize("is_cancelled_before", [False, True])
@pytest.mark.parametrize("has_it", [False, True])
def test_a_program_ends_while_a_task_has_a_lock_or_waits(
    cluster: Cluster, *, has_it: bool, is_cancelled_before: bool
) -> None:
    """``asyncio.run`` then cancels all tasks: this one perhaps for the second time."""
    name = f"at-the-end-{has_it}-{is_cancelled_before}"
    held: list[asyncio.Task[None]] = []

    async def hold() -> None:
        async with (
            AsyncClient(cluster.endpoints, timeout_s=20) as client,
            client.lock(name, TTL_S),
        ):
            await asyncio.sleep(60)

    async def run(client: Client) -> None:
        held.append(asyncio.create_task(hold()))
        await asyncio.to_thread(
            wait_for, lambda: len(client.get_prefix(f"{name}/")) == 2 - has_it, 10, "it is there"
        )
        if is_cancelled_before:
            held[0].cancel()

    with cluster.client() as client:
        other = Lock(client, name, TTL_S)
        if not has_it:
            other.acquire()
        began_s = time.monotonic()
        asyncio.run(run(client))
        assert held[0].cancelled()
        assert time.monotonic() - began_s < 10
        other.release()
        assert is_free(client, name)


async def let_pass(turns: int) -> None:
    for _ in range(turns):
        await asyncio.sleep(0)


@pytest.mark.parametrize("turns", [1, 2, 3, 4, 6, 9, 20, 50])
def test_a_release_is_cancelled(cluster: Cluster, turns: int) -> None:
    async def run() -> None:
        async with AsyncClient(cluster.endpoints, timeout_s=20) as client:
            lock = client.lock(f"released-{turns}", TTL_S)
            await lock.acquire()
            releasing = asyncio.ensure_future(lock.release())
            await let_pass(turns)
            releasing.cancel()
            await asyncio.wait((releasing,))
            async with lock:  # nobody has it, and it can be used again
                pass

    asyncio.run(asyncio.wait_for(run(), 20))


def test_waits_that_were_given_up_leave_no_lease(cluster: Cluster) -> None:
    """Not even where the lease was only asked for."""

    async def run() -> None:
        async with AsyncClient(cluster.endpoints, timeout_s=20) as client:
            for turns in range(1, 30):
                lock = client.lock("given up", TTL_S)
                waiting = asyncio.ensure_future(lock.acquire())
                await let_pass(turns)
                waiting.cancel()
                await asyncio.wait((waiting,))
                if not waiting.cancelled():  # on a busy machine it has won within so few turns
                    await lock.release()

    with cluster.client() as client:
        leases = client.lease_list()
        asyncio.run(run())  # it waits only a second for each revocation; a busy disk takes longer
        assert_within(lambda: client.lease_list() == leases, TTL_S / 3, "all are revoked")


def test_a_lease_that_was_closed_is_lost_to_whoever_else_looks_at_it(cluster: Cluster) -> None:
    async def close() -> None:
        async with AsyncClient(cluster.endpoints, timeout_s=20) as client:
            lease = await AsyncKeptLease.start(client, 60)
            assert not lease.is_lost
            await lease.close()
            assert lease.is_lost

    with cluster.client() as client:
        lease = KeptLease(client, 60)
        assert not lease.is_lost
        lease.close()
        assert lease.is_lost
    asyncio.run(close())


def test_a_lease_that_no_thread_can_keep_ends(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As where a container has as many threads as it may have, or while Python 3.12 is ending."""

    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    with cluster.client() as client:
        before = client.lease_list()
        monkeypatch.setattr(threading.Thread, "start", refuse)
        for begin in (lambda: KeptLease(client, TTL_S), Lock(client, "threadless", TTL_S).acquire):
            with pytest.raises(RuntimeError, match="new thread"):
                begin()
        assert client.lease_list() == before
