"""Connections that died without a word, behind one endpoint: they cost one call, and no lease."""

from __future__ import annotations

import asyncio
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator

import pytest

from etcdwire import messages as m
from kvclient import AsyncClient, AsyncKeptLease, Client, KeptLease, Unavailable
from tests.integration.kvclient.stories import CLIENTS
from tests.kit.client_link import ClientLink
from tests.kit.servers import Cluster
from tests.kit.waiting import PATIENCE

pytestmark = pytest.mark.long

THREADS = 8


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("silent"), 3) as made:
        yield made


@pytest.fixture
def link(cluster: Cluster) -> Iterator[ClientLink]:
    with ClientLink(cluster.endpoints[0]) as made:
        yield made


def test_idle_connections_that_died_together_cost_one_call(link: ClientLink) -> None:
    with Client(link.url, timeout_s=2) as client:
        together = threading.Barrier(THREADS)

        def read() -> None:
            for _ in range(10):
                together.wait()
                client.get("k")

        threads = [threading.Thread(target=read) for _ in range(THREADS)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        link.silence()
        with pytest.raises(Unavailable, match="no answer within"):
            client.get("k")
        for _ in range(THREADS):
            client.get("k")


def test_a_lease_outlives_its_connection(link: ClientLink) -> None:
    """Also where a call may take longer than the lease."""

    async def keep() -> None:
        async with AsyncClient(link.url, timeout_s=20) as client:
            lease = await AsyncKeptLease.start(client, 3)
            link.silence()
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(lease.lost.wait(), 6)
            await lease.close()

    with Client(link.url, timeout_s=20) as client, KeptLease(client, 3) as lease:
        link.silence()
        assert not lease.lost.wait(6)
    asyncio.run(keep())


def test_a_short_lease_outlives_a_frozen_member(cluster: Cluster) -> None:
    cluster.lead(cluster.members[1])
    frozen = cluster.members[0].process
    assert frozen is not None
    endpoints = cluster.endpoints[:2]

    async def keep() -> None:
        async with AsyncClient(endpoints) as client:
            lease = await AsyncKeptLease.start(client, 3)
            frozen.send_signal(signal.SIGSTOP)
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(lease.lost.wait(), 6)
            await lease.close()

    try:
        asyncio.run(keep())
    finally:
        frozen.send_signal(signal.SIGCONT)


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_short_lease_begins_behind_a_silent_endpoint(cluster: Cluster, kind: str) -> None:
    """Which is asked first, for longer than the lease lasts."""

    async def lock() -> None:
        endpoints = [silent, cluster.endpoints[0]]
        async with CLIENTS[kind](endpoints, timeout_s=6) as client:
            lock = client.lock("short", 2)
            await lock.acquire()
            assert not lock.is_lost
            await lock.release()

    with socket.create_server(("127.0.0.1", 0)) as listening:
        silent = f"http://127.0.0.1:{listening.getsockname()[1]}"
        asyncio.run(lock())


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_snapshot_comes_from_behind_a_silent_endpoint(cluster: Cluster, kind: str) -> None:
    async def save() -> None:
        endpoints = [silent, cluster.endpoints[0]]
        async with CLIENTS[kind](endpoints, timeout_s=6) as client:
            assert await asyncio.wait_for(client.snapshot(len), 20)

    with socket.create_server(("127.0.0.1", 0)) as listening:
        silent = f"http://127.0.0.1:{listening.getsockname()[1]}"
        asyncio.run(save())


@pytest.fixture
def pause(cluster: Cluster) -> Iterator[Callable[[float], None]]:
    """Freezes the first member, a follower, for a while."""
    cluster.lead(cluster.members[1])
    process = cluster.members[0].process
    assert process is not None
    thaws: list[threading.Timer] = []

    def freeze(seconds: float) -> None:
        process.send_signal(signal.SIGSTOP)
        thaws.append(threading.Timer(seconds, process.send_signal, (signal.SIGCONT,)))
        thaws[-1].start()

    yield freeze
    for thaw in thaws:
        thaw.join()


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_lock_is_released_beside_a_frozen_member(
    cluster: Cluster, pause: Callable[[float], None], kind: str
) -> None:
    async def run() -> None:
        async with CLIENTS[kind](cluster.endpoints, timeout_s=3) as client:
            lock = client.lock(f"beside-{kind}", 60)
            await lock.acquire()
            pause(4)
            await lock.release()
            assert await client.get_prefix(f"beside-{kind}/") == []

    asyncio.run(run())


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_write_outlives_a_pause_that_reads_do_not_wait_for(cluster: Cluster, kind: str) -> None:
    """Reads are answered by another member; whoever writes would not know whether it was done."""
    cluster.lead(cluster.members[1])
    frozen = cluster.members[0].process
    assert frozen is not None

    async def run() -> None:
        async with (
            CLIENTS[kind](cluster.endpoints, timeout_s=12) as writer,
            CLIENTS[kind](cluster.endpoints, timeout_s=12) as reader,
        ):
            await writer.put("k", "before")
            assert await reader.get("k") == b"before"  # both are connected to the first member
            frozen.send_signal(signal.SIGSTOP)
            try:
                writing = asyncio.ensure_future(writer.put("k", "after"))
                assert await reader.get("k") == b"before"
                assert not writing.done()
            finally:
                frozen.send_signal(signal.SIGCONT)
            await writing
            assert await reader.get("k") == b"after"

    asyncio.run(run())


def test_a_snapshot_outlives_a_pause_that_other_calls_do_not_wait_for(
    cluster: Cluster, pause: Callable[[float], None]
) -> None:
    is_paused = asyncio.Event()

    def take(_: bytes) -> None:
        if not is_paused.is_set():
            pause(1.5)
            is_paused.set()

    async def run() -> None:
        async with AsyncClient(cluster.endpoints[0]) as client:
            for number in range(60):  # more than fits into the buffers between
                await client.put(f"large/{number}", bytes((number,)) * (1 << 20))
            saving = asyncio.ensure_future(client.snapshot(take))
            await is_paused.wait()
            await asyncio.sleep(0.1)  # what has come meanwhile is read
            with pytest.raises(Unavailable):
                await client.call(
                    b"/etcdserverpb.KV/Range", m.RangeRequest(b"k"), m.RangeResponse, timeout_s=0.3
                )
            assert await saving > 60 << 20
            await client.delete_prefix("large/")

    asyncio.run(run())


def test_a_silent_name_server_keeps_no_call_beyond_its_time(
    link: ClientLink, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The system asks it for 10 s and longer."""
    resolve = socket.getaddrinfo
    has_ended = threading.Event()
    is_silent = False

    def ask(host: str, *given: object, flags: int = 0, **named: object) -> object:
        if host != "member.example":
            return resolve(host, *given, flags=flags, **named)  # type: ignore[arg-type]
        if flags & socket.AI_NUMERICHOST:
            raise socket.gaierror(socket.EAI_NONAME, "not an address")
        if is_silent:
            has_ended.wait(30 * PATIENCE)
        return resolve("127.0.0.1", *given, **named)  # type: ignore[arg-type]

    monkeypatch.setattr(socket, "getaddrinfo", ask)
    try:
        with Client(link.url.replace("127.0.0.1", "member.example"), timeout_s=1) as client:
            client.get("k")
            lease = KeptLease(client, 3)
            is_silent = True
            link.silence()
            began_s = time.monotonic()
            assert lease.lost.wait(5 * PATIENCE), "told when its time was over"
            lease.close()
            with client.clone() as other, pytest.raises(Unavailable, match="name server"):
                other.get("k")
            assert time.monotonic() - began_s < 8 * PATIENCE
    finally:
        has_ended.set()
