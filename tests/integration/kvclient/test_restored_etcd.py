"""Clients whose cluster comes back with a shorter log, as after a restore."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from kvclient import AsyncClient, Client, LockLostError, Unavailable
from tests.integration.kvclient.stories import CLIENTS
from tests.kit.engines import engine
from tests.kit.servers import PATIENT_S, Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

ROOT = {"username": "root", "password": "secret"}
TRIES = 4
LIMIT_S = 2


def add_root(cluster: Cluster) -> None:
    with cluster.client() as client:
        client.put("a", "1")
        client.user_add("root", "secret")
        client.user_grant_role("root", "root")
        client.auth_enable()


def read(client: Client) -> bytes | None:
    for _ in range(TRIES):
        with suppress(Unavailable):
            return client.get("a")
    return None


async def read_soon(client: AsyncClient) -> bytes | None:
    for _ in range(TRIES):
        with suppress(Unavailable):
            return await client.get("a")
    return None


@pytest.mark.parametrize("engine", [engine("raftkv"), engine("etcd"), engine("newest")])
def test_calls_and_watches_go_on(engine: str, tmp_path: Path) -> None:
    """etcd gives no answer to a token until its log has reached the entry that the token names."""

    async def tell(cluster: Cluster) -> None:
        made = {**ROOT, "timeout_s": LIMIT_S}
        with Client(cluster.endpoints, **made) as one, Client(cluster.endpoints, **made) as two:
            async with (
                AsyncClient(cluster.endpoints, **made) as three,
                AsyncClient(cluster.endpoints, **made) as four,
            ):
                assert read(one) == await read_soon(three) == b"1"
                changes = two.watch_key("a", 2, timeout_s=60)
                async_changes = four.watch_key("a", 2, timeout_s=60)
                assert next(changes).value == (await anext(async_changes)).value == b"1"
                cluster.kill()
                shutil.rmtree(tmp_path / "m0")
                cluster.start_members()
                add_root(cluster)
                assert read(one) == await read_soon(three) == b"1"
                one.put("a", "2")
                assert next(changes).value == (await anext(async_changes)).value == b"2"
                changes.close()
                await async_changes.close()

    with Cluster(engine, tmp_path) as cluster:
        add_root(cluster)
        with cluster.client(**ROOT) as client:
            for _ in range(100):
                client.put("b", "1")
        asyncio.run(tell(cluster))


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_waiter_does_not_take_another_key_for_its_own(kind: str, tmp_path: Path) -> None:
    """The restored cluster gives the revision of the waiter's key to another candidate."""

    def come_back(cluster: Cluster, client: Client) -> None:
        """From before the waiter came, with a further candidate, to whom the holder hands over."""
        cluster.kill()
        shutil.rmtree(tmp_path / "m0")
        (tmp_path / "later").rename(tmp_path / "m0")
        cluster.start_members()
        client.delete("room/holder")

    async def tell(cluster: Cluster, client: Client) -> None:
        async with CLIENTS[kind](cluster.endpoints, timeout_s=PATIENT_S) as waiter:
            wait = asyncio.ensure_future(waiter.lock("room", 600).acquire())
            await asyncio.to_thread(
                wait_for, lambda: len(client.get_prefix("room/")) == 2, PATIENT_S, "it waits"
            )
            come_back(cluster, client)
            with pytest.raises(LockLostError):
                await wait

    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        client.put("room/holder", "")
        client.put("room/other", "")
        cluster.members[0].stop()
        (tmp_path / "m0").rename(tmp_path / "later")
        cluster.start_members()
        client.put("room/holder", "")
        asyncio.run(tell(cluster, client))
