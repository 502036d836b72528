"""Runs one cell on three new members."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from tests.fault_matrix import clients
from tests.fault_matrix.calls import FAILURES, call_http
from tests.fault_matrix.faults import FAULTS, PLACES, Fault, Scene
from tests.fault_matrix.outcomes import Outcome, keep_worst
from tests.kit.relayed_cluster import RelayedCluster
from tests.kit.servers import SOURCES, Cluster, Process
from tests.kit.slow_syncs import Disk

HEALTH_S = 3


class Result(NamedTuple):
    outcomes: dict[str, Outcome]
    """Of the clients that were not simply served."""
    terms: int
    """How many passed. This and ``health`` are not ranked."""
    health: str
    """Each member's status at ``/health`` when the fault ends."""


def run_cell(cell: str, folder: Path, engine: str = "raftkv", sources: str = SOURCES) -> Result:
    name, place = cell.split("/")
    fault = FAULTS[name]
    with staging(fault, place, folder, engine, sources) as scene:
        return asyncio.run(observe(fault, scene))


@contextmanager
def staging(
    fault: Fault, place: str, folder: Path, engine: str = "raftkv", sources: str = SOURCES
) -> Iterator[Scene]:
    cluster = (RelayedCluster if fault.needs == "relays" else Cluster)(engine, folder, 3)
    cluster.sources = sources
    if fault.needs == "relays":
        cluster.relays.buffer_bytes = 8 << 10
    cluster.make_members(["m0", "m1", "m2"])
    victims = [cluster.members[number] for number in PLACES[place]]
    scene = Scene(cluster, victims, [Disk(one) for one in victims if fault.needs == "disks"])
    try:
        cluster.start_members()
        cluster.wait_published()
        with cluster.client() as client:
            for number in range(clients.LARGE_COUNT):
                client.put(f"large/{number:02}", clients.LARGE_VALUE)
        cluster.lead(cluster.members[0])
        fault.prepare(scene)
        yield scene
    finally:
        cluster.kill()


async def observe(fault: Fault, scene: Scene) -> Result:
    members, first_term = scene.cluster.members, read_term(scene.cluster)
    urls = scene.cluster.endpoints
    running = [one for one in members if one.process]
    watches = {one.name: await start_watch(one) for one in running}
    leases = {one.name: await clients.grant_lease(one.client_url) for one in running}
    renewals = [
        asyncio.create_task(clients.renew_lease(one.client_url, leases[one.name]))
        for one in running
    ]
    asking = [(name, one) for name in clients.REQUESTS for one in members]
    async with fault.strike(scene):
        answers, moved = await asyncio.gather(
            asyncio.gather(*(clients.ask_steadily(name, one.client_url) for name, one in asking)),
            asyncio.gather(*map(partial(give_up_at, scene.cluster), scene.victims)),
        )
        health = await asyncio.gather(*map(read_health, members))
    await asyncio.to_thread(scene.cluster.wait_healthy)
    for url in urls:  # what a member still holds goes into the log before this
        await write_through(url)
    found = [(name, one, outcome) for (name, one), outcome in zip(asking, answers, strict=True)]
    for one, keys in zip(scene.victims, moved, strict=True):
        found.append(("value", one, await clients.judge_values(urls[1], keys)))
    for one in running:
        found.append(("lease", one, await clients.judge_lease(urls[1], leases[one.name])))
        found.append(("watch", one, Outcome.LOST if watches[one.name].done() else Outcome.SERVED))
    await clients.cancel([*renewals, *watches.values()])
    outcomes = keep_worst(
        (f"{name} at {'the fault' if one in scene.victims else 'the others'}", outcome)
        for name, one, outcome in found
    )
    return Result(outcomes, read_term(scene.cluster) - first_term, " ".join(health))


async def give_up_at(cluster: Cluster, member: Process) -> list[bytes]:
    other = cluster.members[0 if member is cluster.members[1] else 1]
    return await clients.give_up_and_go_elsewhere(member.client_url, other.client_url)


def read_term(cluster: Cluster) -> int:
    with cluster.client(cluster.endpoints[1:2]) as client:
        return client.status().raft_term


async def start_watch(member: Process) -> asyncio.Task:
    created = asyncio.Event()
    task = asyncio.create_task(clients.watch(member.client_url, created))
    await asyncio.wait_for(created.wait(), 20)
    return task


async def read_health(member: Process) -> str:
    try:
        return str(await asyncio.wait_for(call_http(member.client_url, "/health"), HEALTH_S))
    except FAILURES:
        return "none"


async def write_through(url: str) -> None:
    for _ in range(20):
        if await clients.time_request(partial(clients.put, url, b"healed"), 0.2) is not None:
            return
    raise TimeoutError(f"{url} takes no write after the fault has ended")
