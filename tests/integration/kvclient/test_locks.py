"""Locks as programs use them: blocks within blocks, early releases, a look without waiting."""

from __future__ import annotations

import asyncio
import gc
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvclient import (
    AsyncClient,
    AsyncElection,
    Client,
    Election,
    KeptLease,
    Lock,
    LockLostError,
    aio_locks,
)
from kvclient.coordination import kept_lease
from kvclient.coordination.clocks import lease_time_s
from tests.kit.servers import PATIENT_S, Cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("blocks")) as made:
        yield made


def test_a_block_within_another_keeps_the_lock(cluster: Cluster) -> None:
    with cluster.client() as client:
        lock = Lock(client, "nested")
        with lock:
            token = lock.fencing_token
            with lock:
                pass
            assert not lock.is_lost
            assert lock.fencing_token == token
        assert client.get_prefix("nested/") == []
        assert lock.acquire()
        with lock:
            pass
        assert client.get_prefix("nested/") == [], "one release is enough"


def test_the_same_for_asyncio(cluster: Cluster) -> None:
    async def story() -> None:
        async with AsyncClient(cluster.endpoints, timeout_s=PATIENT_S) as client:
            lock = client.lock("nested")
            async with lock:
                async with lock:
                    pass
                assert not lock.is_lost
            assert await client.get_prefix("nested/") == []

    asyncio.run(story())


def test_who_released_early_does_not_release_the_next_holder(cluster: Cluster) -> None:
    with cluster.client() as client:
        lock = Lock(client, "early")
        has_entered, may_leave = threading.Event(), threading.Event()
        kept = []

        def follow() -> None:
            with lock:
                has_entered.set()
                may_leave.wait(PATIENT_S)
                kept.append(not lock.is_lost)

        thread = threading.Thread(target=follow)
        with lock:
            thread.start()
            lock.release()
            assert has_entered.wait(PATIENT_S)
        may_leave.set()
        thread.join()
        assert kept == [True]
        with lock:
            lock.release()
            assert lock.acquire()
        assert client.get_prefix("early/") == []
        lock.close()


def test_tasks_that_released_early_do_not_either(cluster: Cluster) -> None:
    async def story() -> None:
        async with AsyncClient(cluster.endpoints, timeout_s=PATIENT_S) as client:
            lock = client.lock("early")
            has_entered, may_leave = asyncio.Event(), asyncio.Event()

            async def follow() -> bool:
                async with lock:
                    has_entered.set()
                    await may_leave.wait()
                    return not lock.is_lost

            async with lock:
                following = asyncio.create_task(follow())
                await lock.release()
                await asyncio.wait_for(has_entered.wait(), PATIENT_S)
            may_leave.set()
            assert await following
            assert await client.get_prefix("early/") == []

    asyncio.run(story())


# asyncio complains, as it should, of a loop that ended with a connection open.
@pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")
@pytest.mark.long
def test_a_lock_goes_on_in_another_event_loop(cluster: Cluster) -> None:
    """One ``asyncio.run`` after the other, as in scripts and tests."""
    client = AsyncClient(cluster.endpoints, timeout_s=PATIENT_S)
    lock = client.lock("loops", 2)

    async def go_on() -> None:
        await lock.acquire()
        token = lock.fencing_token
        await asyncio.sleep(3)  # longer than it lives by itself
        assert not lock.is_lost
        assert lock.fencing_token == token
        await lock.release()

    async def end() -> None:
        async with client:
            await lock.acquire()
            await lock.release()

    asyncio.run(lock.acquire())
    asyncio.run(go_on())
    asyncio.run(lock.acquire())
    asyncio.run(lock.release())
    asyncio.run(end())
    gc.collect()  # while the complaint is filtered


def test_observers_see_every_value(cluster: Cluster) -> None:
    values = [b"%d" % number for number in range(30)]

    async def observe() -> list[bytes]:
        async with AsyncClient(cluster.endpoints, timeout_s=PATIENT_S) as client:
            seen = []
            async for leader in AsyncElection(client, "observed").observe():
                seen.append(leader.value)
                if seen == [b"first"]:
                    may_begin.set()
                if leader.value == values[-1]:
                    break
            return seen

    def observe_blocking() -> list[bytes]:
        seen = []
        for leader in Election(other, "observed").observe():
            seen.append(leader.value)
            if seen == [b"first"]:
                may_begin.set()
            if leader.value == values[-1]:
                break
        return seen

    with cluster.client() as client, cluster.client() as other, ThreadPoolExecutor(1) as thread:
        for look in (observe_blocking, lambda: asyncio.run(observe())):
            may_begin = threading.Event()
            election = Election(client, "observed")
            assert election.campaign("first", PATIENT_S)
            looking = thread.submit(look)
            assert may_begin.wait(PATIENT_S)
            for value in values:
                election.proclaim(value)
            assert looking.result(PATIENT_S) == [b"first", *values]
            election.close()


def test_a_look_without_waiting_takes_a_free_lock(cluster: Cluster) -> None:
    with cluster.client() as client:
        lock, other = Lock(client, "free"), Lock(client, "free")
        assert lock.acquire(timeout_s=0)
        assert not other.acquire(timeout_s=0)
        lock.release()
        assert other.acquire(timeout_s=0)
        other.release()


@pytest.mark.long
def test_who_waited_briefly_has_the_usual_time_afterwards(cluster: Cluster) -> None:
    """A freeze that is longer than the wait was costs neither the lock nor its release."""
    process = cluster.members[0].process
    assert process is not None
    with cluster.client() as client, Lock(client, "led") as held:
        lock, election = Lock(client, "brief", 30), Election(client, "led")
        assert lock.acquire(timeout_s=0.1)
        assert not election.campaign("me", timeout_s=0.1)
        thaw = threading.Timer(2, process.send_signal, (signal.SIGCONT,))
        process.send_signal(signal.SIGSTOP)
        thaw.start()
        leader = election.leader()
        assert leader is not None
        assert leader.revision == held.fencing_token
        thaw.join()
        thaw = threading.Timer(2, process.send_signal, (signal.SIGCONT,))
        process.send_signal(signal.SIGSTOP)
        thaw.start()
        lock.release()
        thaw.join()
        assert client.get_prefix("brief/") == []
        election.close()


def test_a_lock_that_was_lost_is_taken_again(cluster: Cluster) -> None:
    with cluster.client() as client, Lock(client, "lost", 3) as lock:
        client.lease_revoke(int(lock.key.rpartition(b"/")[2], 16))
        with pytest.raises(LockLostError):
            lock.acquire()
        assert [lock.is_lost, lock.acquire(), lock.is_lost] == [True, True, False]


@pytest.mark.long
def test_a_lease_is_lost_in_time_whatever_the_callers_functions_raise(cluster: Cluster) -> None:
    """A password's file is replaced, say, when a new login needs it."""
    process = cluster.members[0].process
    assert process is not None

    def complain(_: object) -> None:
        raise FileNotFoundError("password")

    with Client(cluster.endpoints, timeout_s=0.5, on_retry=complain) as client:
        lease = KeptLease(client, 3)
        process.send_signal(signal.SIGSTOP)
        try:
            assert lease.lost.wait(PATIENT_S)
        finally:
            process.send_signal(signal.SIGCONT)
        lease.close()


def test_time_passes_for_a_lease_while_the_machine_sleeps(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    with cluster.client() as client, KeptLease(client, 60) as lease:
        assert not lease.is_lost
        monkeypatch.setattr(kept_lease, "lease_time_s", lambda: lease_time_s() + 61)
        assert lease.is_lost
        monkeypatch.undo()


def test_who_takes_a_lost_lock_again_does_not_wait_for_its_own_former_place(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The cluster may still have that: the last keep-alive was answered late, say."""

    async def story() -> None:
        async with AsyncClient(cluster.endpoints, timeout_s=PATIENT_S) as client:
            lock = client.lock("slept/asyncio", 60)
            await lock.acquire()
            monkeypatch.setattr(aio_locks, "lease_time_s", lambda: lease_time_s() + 61)
            assert lock.is_lost
            await asyncio.wait_for(lock.acquire(), PATIENT_S)
            await lock.release()

    with cluster.client() as client, Lock(client, "slept/blocking", 60) as lock:
        monkeypatch.setattr(kept_lease, "lease_time_s", lambda: lease_time_s() + 61)
        assert lock.is_lost
        assert lock.acquire(PATIENT_S)
    asyncio.run(story())
