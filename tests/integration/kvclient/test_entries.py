"""Values with their revision: caches, counters and queues, with both clients."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest

from kvclient import AsyncClient, Change, Client, Watch
from tests.kit.client_link import ClientLink
from tests.kit.servers import Cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    flags = ["--experimental-watch-progress-notify-interval=100ms"]
    with Cluster("raftkv", tmp_path_factory.mktemp("entries"), flags=flags) as made:
        yield made


def test_a_value_is_replaced_only_as_it_was_read(cluster: Cluster) -> None:
    with cluster.client() as client:
        first = client.swap("colour", "blue", 0)
        assert client.swap("colour", "red", 0) is None, "it exists"
        entry = client.get_entry("colour")
        assert entry is not None
        assert (entry.value, entry.revision, entry.version) == (b"blue", first, 1)
        assert client.swap("colour", "red", entry.revision) == entry.revision + 1
        assert client.swap("colour", "green", entry.revision) is None
        assert client.get_entry("size") is None


def test_a_cache_begins_with_what_was_read_and_goes_on_after_a_restart(cluster: Cluster) -> None:
    with cluster.client() as client:
        client.put("cache/a", "1")
        entries = client.get_entries("cache/")
        client.delete("cache/a")
        client.put("cache/b", "2")
        with client.watch_prefix("cache/", entries.revision + 1) as changes:
            seen = [next(changes), next(changes)]
            cluster.members[0].kill()
            cluster.members[0].start()
            cluster.wait_healthy()
            revision = client.put("cache/c", "3")
            seen.append(next(changes))
        assert list(changes) == []
    assert [entry.key for entry in entries] == [b"cache/a"]
    assert seen == [
        Change(b"cache/a", b"", revision - 2, is_delete=True),
        Change(b"cache/b", b"2", revision - 1, is_delete=False),
        Change(b"cache/c", b"3", revision, is_delete=False),
    ]


def test_a_watch_begins_when_it_is_made_and_ends_with_its_time(cluster: Cluster) -> None:
    with cluster.client() as client:
        changes = client.watch_key("now", timeout_s=2)
        client.put("now", "1")
        client.put("nowhere", "1")
        client.put("now", "2")
        assert [change.value for change in changes] == [b"1", b"2"]


def test_a_key_that_fits_into_a_request_only_once_is_watched(cluster: Cluster) -> None:
    key = b"k" * 1_100_000
    with cluster.client() as client, client.watch_key(key, timeout_s=30) as changes:
        revision = client.put(key, "")
        assert next(changes).revision == revision


def test_a_time_that_is_never_over_is_refused(cluster: Cluster) -> None:
    with cluster.client() as client, pytest.raises(ValueError, match="not nan"):
        client.watch_key("now", timeout_s=math.nan)
    with pytest.raises(ValueError, match="not nan"):
        AsyncClient().watch_key("now", timeout_s=math.nan)


def test_the_same_for_asyncio(cluster: Cluster) -> None:
    async def story() -> None:
        async with AsyncClient(cluster.endpoints, timeout_s=20) as client:
            async with client.watch_prefix("tasks/") as changes:
                revision = await client.swap("tasks/one", "new", 0)
                assert revision
                assert await anext(changes) == Change(b"tasks/one", b"new", revision, False)
            entry = await client.get_entry("tasks/one")
            assert entry is not None
            async with client.lock("locks/tasks") as lock:
                assert not lock.is_lost
                assert await client.swap("tasks/one", "done", entry.revision)
            for timeout_s in (1, 5, 25):  # a busy machine may deliver nothing within the first
                found = client.watch_key("tasks/one", revision, timeout_s=timeout_s)
                if len(values := [change.value async for change in found]) > 1:
                    break
            assert values == [b"new", b"done"]

    asyncio.run(story())


def test_who_gives_up_waiting_for_a_change_may_ask_again(cluster: Cluster) -> None:
    async def story() -> None:
        async with AsyncClient(cluster.endpoints, timeout_s=20) as client:
            for timeout_s in (None, 60):
                seen: list[bytes] = []
                async with client.watch_key("impatient", timeout_s=timeout_s) as changes:
                    writing = asyncio.create_task(write(client))
                    while len(seen) < 50:
                        with contextlib.suppress(asyncio.TimeoutError):
                            seen.append((await asyncio.wait_for(anext(changes), 0.002)).value)
                    await writing
                assert seen == [b"%d" % number for number in range(50)]

    async def write(client: AsyncClient) -> None:
        for number in range(50):
            await client.put("impatient", str(number))
            await asyncio.sleep(0.001 * (number % 4))

    asyncio.run(story())


def test_who_is_less_patient_than_the_cluster_gets_there_all_the_same(cluster: Cluster) -> None:
    """Each wait is shorter than a connection or an answer takes."""

    async def story() -> None:
        async with AsyncClient(cluster.endpoints, timeout_s=20) as client:
            revision = await client.put("hasty", "1")
            await client.close()
            changes = client.watch_key("hasty", revision)
            found = None
            while found is None:
                with contextlib.suppress(asyncio.TimeoutError):
                    found = await asyncio.wait_for(anext(changes), 0.0001)
            assert found.value == b"1"
            await changes.close()

    asyncio.run(asyncio.wait_for(story(), 20))


def test_another_task_ends_a_watch(cluster: Cluster) -> None:
    async def story() -> None:
        async with AsyncClient(cluster.endpoints, timeout_s=20) as client:
            changes = client.watch_key("ended")

            async def follow() -> list[Change]:
                return [change async for change in changes]

            following = asyncio.create_task(follow())
            await asyncio.sleep(0.05)
            await changes.close()
            assert await asyncio.wait_for(following, 20) == []

    asyncio.run(story())


def test_a_lock_and_a_watch_in_one_line(cluster: Cluster) -> None:
    with cluster.client() as client, client.lock("locks/one") as lock:
        assert lock.fencing_token
        start = client.put("line", "1")
        assert [c.value for c in islice(client.watch_key("line", start), 1)] == [b"1"]
    assert isinstance(client, Client)


def test_a_watch_of_a_quiet_key_goes_on_after_a_compaction(cluster: Cluster) -> None:
    """The cluster says now and then that nothing has changed, and the watch goes on from there."""

    async def follow(link: ClientLink) -> bytes:
        async with (
            AsyncClient(link.url, timeout_s=20) as client,
            client.watch_key("quiet") as changes,
        ):
            first = asyncio.ensure_future(anext(changes))
            await asyncio.to_thread(compact_and_cut, link)
            return (await first).value

    def compact_and_cut(link: ClientLink) -> None:
        with cluster.client() as client:
            latest = max(client.put("busy", str(number)) for number in range(5))
            progress = Watch(client, "other", progress_notify=True).answers()
            with contextlib.closing(progress):
                assert len(list(islice(progress, 5))) == 5, "each watch got some"
            client.compact(latest)
            link.hang_up()
            client.put("quiet", "1")

    with ClientLink(cluster.endpoints[0]) as link:
        with Client(link.url, timeout_s=20) as client, ThreadPoolExecutor(1) as thread:
            changes = client.watch_key("quiet")
            first = thread.submit(next, changes)
            compact_and_cut(link)
            assert first.result(20).value == b"1"
            changes.close()
        assert asyncio.run(follow(link)) == b"1"
