"""Who has no place in a queue any more gets neither the lock nor leadership."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from kvclient import AsyncClient, AsyncElection, LockLostError
from tests.integration.kvclient.stories import CLIENTS, election_of
from tests.kit.servers import PATIENT_S, Cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("resignations")) as made:
        yield made


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_candidate_that_resigned_is_not_elected_when_the_leader_leaves(
    cluster: Cluster, kind: str
) -> None:
    async def story(client: Any) -> None:
        leader, candidate = (election_of(client, kind, 60) for _ in "12")
        await leader.campaign("leader")
        campaign = asyncio.ensure_future(candidate.campaign("candidate"))
        while len(await client.get_prefix(f"{kind}/")) < 2:
            assert not campaign.done()
        await candidate.resign()
        await leader.resign()
        with pytest.raises(LockLostError):
            await campaign
        assert await client.get_prefix(f"{kind}/") == []
        await candidate.campaign("candidate")
        assert not candidate.is_lost, "it may try again"
        await candidate.resign()

    async def run() -> None:
        async with CLIENTS[kind](cluster.endpoints, timeout_s=PATIENT_S) as client:
            await asyncio.wait_for(story(client), 2 * PATIENT_S)

    asyncio.run(run())


@pytest.mark.parametrize("turns", [1, 2, 3, 5, 8, 13, 21])
def test_a_task_resigns_at_any_moment_of_another_ones_campaign(
    cluster: Cluster, turns: int
) -> None:
    async def run() -> None:
        async with AsyncClient(cluster.endpoints, timeout_s=PATIENT_S) as client:
            leader, candidate = (AsyncElection(client, "turns", 60) for _ in "12")
            await leader.campaign("leader")
            campaign = asyncio.ensure_future(candidate.campaign("candidate"))
            for _ in range(turns):
                await asyncio.sleep(0)
            await candidate.resign()
            with pytest.raises(LockLostError):  # while the leader goes on
                await asyncio.wait_for(campaign, PATIENT_S)
            await leader.resign()
            assert len(asyncio.all_tasks()) == 1, "nothing is left behind"

    asyncio.run(run())


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_candidate_whose_key_was_deleted_does_not_win(cluster: Cluster, kind: str) -> None:
    """Others do not wait for it: both would have the lock."""

    async def story(client: Any) -> None:
        holder, waiting, next_one = (client.lock(f"deleted-{kind}", 60) for _ in "123")
        await holder.acquire()
        wait = asyncio.ensure_future(waiting.acquire())
        prefix = f"deleted-{kind}/"
        while len(await client.get_prefix(prefix)) < 2:
            assert not wait.done()
        [key] = {key for key, _ in await client.get_prefix(prefix)} - {holder.key}
        await client.delete(key)
        await holder.release()
        await next_one.acquire()
        with pytest.raises(LockLostError, match="deleted"):
            await wait
        await next_one.release()

    async def run() -> None:
        async with CLIENTS[kind](cluster.endpoints, timeout_s=PATIENT_S) as client:
            await asyncio.wait_for(story(client), 2 * PATIENT_S)

    asyncio.run(run())


@pytest.mark.parametrize("kind", CLIENTS)
def test_who_waits_to_lead_again_does_not_lead(cluster: Cluster, kind: str) -> None:
    """Other tasks look at ``is_lost`` to know whether they may go on."""

    async def story(client: Any) -> None:
        former, leader = (election_of(client, f"again-{kind}", 60) for _ in "12")
        await former.campaign("former")
        [entry] = await client.get_entries(f"again-{kind}/")
        await client.lease_revoke(entry.lease)
        await leader.campaign("leader")
        with pytest.raises(LockLostError):  # as it learns that its lease is gone
            await former.campaign("former")
        campaign = asyncio.ensure_future(former.campaign("former"))
        while len(await client.get_prefix(f"again-{kind}/")) < 2:
            assert not campaign.done()
        assert former.is_lost
        assert not leader.is_lost
        await leader.resign()
        await campaign
        assert not former.is_lost
        await former.resign()

    async def run() -> None:
        async with CLIENTS[kind](cluster.endpoints, timeout_s=PATIENT_S) as client:
            await asyncio.wait_for(story(client), 2 * PATIENT_S)

    asyncio.run(run())
