"""One event loop after the other, as in scripts and tests, and clients that are closed in between."""

from __future__ import annotations

import asyncio
import gc
import threading
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from kvclient import AsyncClient
from tests.kit.servers import PATIENT_S, Cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("loops")) as made:
        yield made


def run_in_a_loop_that_stays_open(work: Coroutine[Any, Any, Any]) -> Any:
    """As frameworks do that have a loop for each request, or for each test."""
    return _loops.setdefault(len(_loops), asyncio.new_event_loop()).run_until_complete(work)


_loops: dict[int, asyncio.AbstractEventLoop] = {}


# asyncio complains, as it should, of a loop that ended with a connection open.
@pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")
@pytest.mark.parametrize("run", [asyncio.run, run_in_a_loop_that_stays_open])
def test_a_watch_goes_on_in_another_event_loop(
    cluster: Cluster, run: Callable[[Coroutine[Any, Any, Any]], Any]
) -> None:
    client = AsyncClient(cluster.endpoints, timeout_s=PATIENT_S)
    with cluster.client() as other:
        changes = client.watch_key("loops", other.put("loops", "0"))

        async def see() -> bytes:
            return (await asyncio.wait_for(anext(changes), PATIENT_S)).value

        async def give_up() -> None:
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(changes), 0.1)

        async def end() -> None:
            await changes.close()
            await client.close()

        assert run(see()) == b"0"
        other.put("loops", "1")
        assert run(see()) == b"1"
        run(give_up())
        other.put("loops", "2")
        assert run(see()) == b"2"
        run(end())
    for loop in _loops.values():
        loop.close()
    _loops.clear()
    gc.collect()  # while the complaint is filtered


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_a_client_connects_while_all_threads_of_the_loop_wait_for_it(
    cluster: Cluster, host: str
) -> None:
    has_written = threading.Event()

    async def run() -> None:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(1))
        waiting = asyncio.ensure_future(asyncio.to_thread(has_written.wait, PATIENT_S))
        await asyncio.sleep(0)  # it has the thread
        async with AsyncClient(cluster.endpoints[0].replace("127.0.0.1", host)) as client:
            try:
                await client.put("threads", "busy")
                assert await asyncio.wait_for(client.health(), PATIENT_S)
            finally:
                has_written.set()
        assert await waiting

    asyncio.run(run())
