"""Short programs, written as application developers write them, that every release must run."""

from __future__ import annotations

import asyncio
import gc
import hashlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, closing
from fractions import Fraction
from typing import Any
from unittest import mock

import pytest

from kvclient import (
    AsyncClient,
    AsyncElection,
    AsyncKeptLease,
    AsyncLock,
    Client,
    Election,
    Lock,
    LockLostError,
    Unavailable,
    Watch,
    get,
    put,
    version,
)
from raftkv.testing import Cluster
from raftkvctl.__main__ import run
from tests.kit.servers import PATIENT_S, free_ports
from tests.kit.waiting import wait_for


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with Cluster(directory=tmp_path_factory.mktemp("programs")) as cluster:
        yield cluster.endpoints[0]


@pytest.fixture
def client(url: str) -> Iterator[Client]:
    with Client(url, timeout_s=PATIENT_S) as made:
        yield made
        for lease_id in made.lease_list():
            made.lease_revoke(lease_id)
        made.delete_prefix("")


def wait_for_renewal(client: Client) -> None:
    """Return when the only lease has more time left than it had a moment ago."""
    [lease_id] = client.lease_list()
    seen: list[int] = []

    def is_renewed() -> bool:
        left = client.lease_time_to_live(lease_id)
        assert left is not None, "the lease has ended"
        seen.append(left.left_s)
        return seen[-1] > min(seen)

    wait_for(is_renewed, PATIENT_S, "the lease is renewed")


def wait_for_waiter(client: Client) -> None:
    wait_for(lambda: len(client.get_prefix("job/")) == 2, PATIENT_S, "a second candidate waits")


def test_create_keys_unless_one_exists(client: Client, url: str) -> None:
    def create(keys: str) -> dict[str, Any]:
        return {
            "when": (version(key) == 0 for key in keys),
            "then": (put(key, "new") for key in keys),
            "otherwise": map(get, keys),
        }

    async def main() -> None:
        async with AsyncClient(url, timeout_s=PATIENT_S) as other:
            assert (await other.txn(**create("ad"))).results == (b"old", None)
            assert await other.txn(**create("de"))

    client.put("a", "old")
    assert client.txn(**create("ab")).results == (b"old", None)
    assert client.txn(**create("bc"))
    asyncio.run(main())
    assert [value for _, value in client.get_prefix("")] == [b"old"] + [b"new"] * 4


@pytest.mark.parametrize("kind", ["lock", "election"])
def test_take_a_lock_without_keeping_its_object(client: Client, kind: str, caplog) -> None:
    def take() -> bool:
        if kind == "lock":
            return Lock(client, "job", ttl_s=4).acquire()
        return Election(client, "job", ttl_s=4).campaign("me")

    with pytest.warns(ResourceWarning, match="never released"):
        assert take()
    assert "was never released" in caplog.text
    wait_for_renewal(client)
    assert not Lock(client, "job").acquire(timeout_s=0)


@pytest.mark.parametrize("kind", ["lock", "election"])
def test_the_same_with_asyncio(client: Client, url: str, kind: str) -> None:
    async def take(other: AsyncClient) -> None:
        if kind == "lock":
            await AsyncLock(other, "job", ttl_s=4).acquire()
        else:
            await AsyncElection(other, "job", ttl_s=4).campaign("me")
        gc.collect()

    async def main() -> None:
        async with AsyncClient(url, timeout_s=PATIENT_S) as other:
            with pytest.warns(ResourceWarning, match="never released"):
                await take(other)
            await asyncio.to_thread(wait_for_renewal, client)

    asyncio.run(main())


def test_ask_whether_a_guarded_write_happened(client: Client) -> None:
    with Lock(client, "guard") as lock:
        assert lock.guarded_txn([put("once", "first")], [version("once") == 0])
        refused = lock.guarded_txn([put("once", "second")], [version("once") == 0])
    assert not refused
    assert not refused.succeeded
    assert client.get("once") == b"first"


def test_port_a_blocking_program_to_asyncio(url: str) -> None:
    async def main() -> None:
        async with AsyncClient(url, timeout_s=PATIENT_S) as other:
            lock, election = AsyncLock(other, "ported"), AsyncElection(other, "elected")
            assert await lock.acquire()
            assert not await lock.guarded_txn([put("ported-key", "v")], [version("none") > 0])
            assert await election.campaign("me")
            await lock.release()
            await election.resign()

    asyncio.run(main())


def test_compare_with_an_operator_that_etcd_lacks() -> None:
    with pytest.raises(TypeError, match="write > 0"):
        assert version("k") >= 1


def test_open_and_close_the_client_while_it_holds_a_lock(client: Client, url: str) -> None:
    async def main() -> None:
        other = AsyncClient(url, timeout_s=PATIENT_S)
        async with other, AsyncLock(other, "job", ttl_s=4) as lock:
            async with other:
                await other.put("progress", "half")
            await asyncio.to_thread(wait_for_renewal, client)
            await lock.guarded_txn(put(key, "done") for key in ["progress"])

    asyncio.run(main())
    assert client.get("progress") == b"done"


def test_open_and_close_the_client_for_each_change_of_a_watch(client: Client, url: str) -> None:
    async def main() -> None:
        other = AsyncClient(url, timeout_s=PATIENT_S)
        async with other, aclosing(other.watch("n", start_revision=client.put("n", "1"))) as watch:
            async for answer in watch:
                if answer.events[0].kv.value == b"2":
                    return
                async with other:
                    await other.get("n")
                client.put("n", "2")

    asyncio.run(main())


def test_tell_a_busy_lock_from_a_cluster_that_is_down(client: Client) -> None:
    with Lock(client, "job"):
        assert not Lock(client, "job").acquire(timeout_s=0.1)
    nobody = Client(f"http://127.0.0.1:{free_ports(1)[0]}")
    with pytest.raises(Unavailable):
        Lock(nobody, "job").acquire(timeout_s=0.1)
    with pytest.raises(Unavailable):
        Election(nobody, "job").campaign("me", timeout_s=0.1)


def test_stop_a_thread_that_waits_for_a_lock(client: Client) -> None:
    with ThreadPoolExecutor(1) as pool, closing(Lock(client, "job")) as lock:
        with Lock(client, "job"):
            waiting = pool.submit(lock.acquire)
            wait_for_waiter(client)
            lock.release()
        with pytest.raises(LockLostError):
            waiting.result()
    assert not client.get_prefix("job/")


def test_stop_a_task_that_waits_for_a_lock(client: Client, url: str) -> None:
    async def main() -> None:
        async with AsyncClient(url, timeout_s=PATIENT_S) as other:
            lock = AsyncLock(other, "job")
            async with AsyncLock(other, "job"):
                waiting = asyncio.create_task(lock.acquire())
                await asyncio.to_thread(wait_for_waiter, client)
                await lock.release()
            with pytest.raises(LockLostError):
                await waiting

    asyncio.run(main())
    assert not client.get_prefix("job/")


@pytest.mark.parametrize("other_thread", ["waits", "holds"])
def test_release_in_finally_after_a_timeout(client: Client, other_thread: str, caplog) -> None:
    with ThreadPoolExecutor(1) as pool, closing(Lock(client, "job")) as lock:
        with Lock(client, "job") as holder:
            waiting = pool.submit(lock.acquire)
            wait_for_waiter(client)
            try:
                assert not lock.acquire(timeout_s=0.05)
                if other_thread == "holds":
                    holder.release()
                    waiting.result()
            finally:
                lock.release()
        assert waiting.result()
        assert lock.guarded_txn([put("done", "1")])
        assert ("release() was ignored" in caplog.text) == (other_thread == "holds")
        lock.release()  # the failed attempt absorbed only one
        assert not client.get_prefix("job/")


def test_an_ignored_release_of_another_tasks_lock_logs_a_warning(url: str, caplog) -> None:
    async def main() -> None:
        async with AsyncClient(url, timeout_s=PATIENT_S) as client:
            lock = AsyncLock(client, "job")

            async def give_up() -> None:
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(lock.acquire(), 0.05)
                await lock.release()

            async with lock:
                await asyncio.create_task(give_up())
                assert not lock.is_lost

    asyncio.run(main())
    assert "release() was ignored" in caplog.text


def test_retry_a_lock_and_release_it_from_a_pool(client: Client) -> None:
    with ThreadPoolExecutor(1) as pool, closing(Lock(client, "job")) as lock:
        with Lock(client, "job"):
            assert not lock.acquire(timeout_s=0)
        assert lock.acquire()
        lock.release()
        assert pool.submit(lock.acquire).result()
        lock.release()
        assert not client.get_prefix("job/")


@pytest.mark.parametrize("timeout_s", [0, 0.05])
def test_release_in_finally_after_wait_for(client: Client, url: str, timeout_s: float) -> None:
    async def give_up(lock: AsyncLock) -> None:
        try:
            await asyncio.wait_for(lock.acquire(), timeout_s)
        finally:
            await asyncio.shield(lock.release())

    async def main() -> None:
        async with AsyncClient(url, timeout_s=PATIENT_S) as other:
            lock = AsyncLock(other, "job")
            async with AsyncLock(other, "job"):
                waiting = asyncio.create_task(lock.acquire())
                await asyncio.to_thread(wait_for_waiter, client)
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.create_task(give_up(lock))
            assert await waiting
            assert await lock.guarded_txn([put("done", "1")])
            await lock.release()

    asyncio.run(main())
    assert not client.get_prefix("job/")


def test_keep_a_lease_beyond_the_block_of_its_client(client: Client, url: str) -> None:
    async def main() -> None:
        async with AsyncClient(url, timeout_s=PATIENT_S) as other:
            lease = await AsyncKeptLease.start(other, 4)
            await other.put("service", "up", lease=lease.lease_id)
        await asyncio.to_thread(wait_for_renewal, client)
        async with other:
            await lease.close()

    asyncio.run(main())
    assert client.get("service") is None


def test_pass_settings_as_a_configuration_file_has_them(url: str) -> None:
    settings: dict[str, Any] = {"tls": False, "timeout_s": Fraction(PATIENT_S), "username": None}
    with Client(url, **settings) as client:
        watch = Watch(client, "k", start_revision=None, progress_notify=True)
        with closing(watch.answers()) as answers, ThreadPoolExecutor(1) as pool:
            answer = pool.submit(next, answers)
            wait_for(lambda: client.put("k", "v") and answer.done(), PATIENT_S, "it is told")
            assert answer.result().events[0].kv.value == b"v"


def test_derive_a_lease_id_from_a_name(client: Client) -> None:
    lease_id = int.from_bytes(hashlib.sha256(b"worker").digest()[:8], "big") | 1 << 63
    client.lease_grant(60, lease_id)
    client.put("worker", "up", lease=lease_id)
    assert client.lease_keep_alive(lease_id) == 60
    client.lease_revoke(lease_id)
    assert client.get("worker") is None


def test_trace_calls_in_a_subclass(client: Client, url: str) -> None:
    paths: list[bytes] = []

    class Traced(Client):
        def call(self, path, request, response, *, is_write=False, endpoint=None):
            paths.append(path)
            return super().call(path, request, response, is_write=is_write, endpoint=endpoint)

    class AsyncTraced(AsyncClient):
        async def call(self, path, request, response, *, is_write=False, endpoint=None):
            paths.append(path)
            return await super().call(
                path, request, response, is_write=is_write, endpoint=endpoint
            )

    async def main() -> None:
        async with AsyncTraced(url, timeout_s=PATIENT_S) as other, AsyncLock(other, "job", 4):
            await asyncio.to_thread(wait_for_renewal, client)

    with Traced(url, timeout_s=PATIENT_S) as traced:
        traced.put("k", "v")
        traced.watch_key("k").close()
    asyncio.run(main())
    assert {b"/etcdserverpb.KV/Put", b"/etcdserverpb.Lease/LeaseKeepAlive"} <= set(paths)


def test_mock_a_lock_in_a_unit_test() -> None:
    lock = mock.create_autospec(AsyncLock, instance=True)
    asyncio.run(lock.acquire())
    lock.acquire.assert_awaited_once()
    with mock.patch.object(AsyncLock, "acquire", autospec=True) as acquire:
        asyncio.run(AsyncLock(AsyncClient(), "job").acquire())
    acquire.assert_awaited_once()


def test_abbreviate_a_command_in_a_script(url: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["--endpoints", url, "au", "status"]) == 0
    assert "Authentication Status: false" in capsys.readouterr().out
