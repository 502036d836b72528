"""A process that forks: parent and child use one client, each over connections of its own."""

from __future__ import annotations

import asyncio
import ctypes
import gc
import os
import signal
import threading
import traceback
from collections.abc import Callable, Iterator

import pytest

from kvclient import (
    AsyncClient,
    AsyncLock,
    Client,
    ClientTLS,
    Election,
    KeptLease,
    Lock,
    Watch,
    put,
)
from kvclient.connections.aio_connection import AsyncConnection
from tests.kit.authority import Authority
from tests.kit.servers import PATIENT_S, Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("forks")
    certificate = Authority(directory, "servers").issue("server")
    with Cluster("raftkv", directory, certificate=certificate) as made:
        yield made


def in_child(work: Callable[[], object], fork: Callable[[], int] = os.fork) -> int:
    """Start a child that does this work; its process id."""
    child = fork()
    if child:
        return child
    signal.alarm(120)  # one that hangs ends all the same
    try:
        work()
    except BaseException:  # noqa: BLE001 - whatever it is, this process must end here
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def has_succeeded(child: int) -> bool:
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


def read_often(client: Client, key: str) -> None:
    for _ in range(200):
        assert client.get(key) == key.encode()


@pytest.mark.parametrize("is_secure", [False, True], ids=["plain", "TLS"])
def test_each_process_reads_its_own_answers(cluster: Cluster, is_secure: bool) -> None:
    member = cluster.members[0]
    url = member.secure_url if is_secure else member.client_url
    names = [f"of-{number}" for number in range(4)]
    with Client(url, tls=ClientTLS(insecure_skip_verify=True), timeout_s=PATIENT_S) as client:
        for name in names:
            client.put(name, name)
        children = [in_child(lambda name=name: read_often(client, name)) for name in names[1:]]
        read_often(client, names[0])
        assert [has_succeeded(child) for child in children] == [True] * 3


def test_a_fork_that_python_does_not_know_of(cluster: Cluster) -> None:
    """As uWSGI makes its workers."""
    with cluster.client() as client:
        client.put("parent", "parent")
        client.put("child", "child")
        child = in_child(lambda: read_often(client, "child"), ctypes.PyDLL(None).fork)
        read_often(client, "parent")
        assert has_succeeded(child)


def test_a_fork_while_other_threads_call(cluster: Cluster) -> None:
    is_over = threading.Event()
    with cluster.client() as client:
        client.put("busy", "busy")

        def read() -> None:
            while not is_over.is_set():
                assert client.get("busy") == b"busy"

        threads = [threading.Thread(target=read) for _ in range(3)]
        for thread in threads:
            thread.start()
        try:
            for _ in range(10):
                assert has_succeeded(in_child(lambda: read_often(client, "busy")))
        finally:
            is_over.set()
            for thread in threads:
                thread.join()


FORKS = {"os": os.fork, "C": ctypes.PyDLL(None).fork}
"""The second one runs none of Python's hooks, as uWSGI's."""


@pytest.mark.parametrize("fork", FORKS.values(), ids=FORKS)
def test_a_watch_goes_on_in_both(cluster: Cluster, fork: Callable[[], int]) -> None:
    with cluster.client() as client:
        client.put("seen", "0")
        watch = Watch(client, "seen", start_revision=client.put("seen", "1"))
        events = watch.events()
        first = next(events).kv
        assert first is not None
        assert first.value == b"1"

        def see_the_rest() -> None:
            for value in (b"2", b"3"):
                row = next(events).kv
                assert row is not None
                assert row.value == value
            events.close()

        child = in_child(see_the_rest, fork)
        client.put("seen", "2")
        client.put("seen", "3")
        see_the_rest()
        assert has_succeeded(child)


@pytest.mark.parametrize("fork", FORKS.values(), ids=FORKS)
@pytest.mark.parametrize("what", [Lock, Election])
def test_the_parent_keeps_its_lock(
    cluster: Cluster, what: type[Lock | Election], fork: Callable[[], int]
) -> None:
    name = f"kept-by-{what.__name__}"
    with cluster.client() as client:
        held = what(client, name, 3)

        def win(timeout_s: float) -> bool:
            return (
                held.acquire(timeout_s)
                if isinstance(held, Lock)
                else held.campaign("me", timeout_s)
            )

        assert win(5)

        def leave() -> None:
            assert held.is_lost, "it belongs to the parent"
            assert not win(0.3)
            other = Lock(client, name, 3)
            assert not other.acquire(0.3)
            other.close()
            held.close()

        assert has_succeeded(in_child(leave, fork))
        held.guarded_txn([put("guarded", "by the parent")])
        assert not held.is_lost
        held.close()
        assert has_succeeded(in_child(lambda: Lock(client, name).__enter__().close()))


def test_a_grandchild_may_take_the_lock_that_a_child_held(cluster: Cluster) -> None:
    """As where a server's worker, itself forked, starts processes while its threads hold a lock."""
    with cluster.client() as client:
        lock = Lock(client, "of-the-child", 5)

        def fork_while_a_thread_holds_it() -> None:
            entered, left = threading.Event(), threading.Event()

            def hold() -> None:
                with lock:
                    entered.set()
                    left.wait(PATIENT_S)

            thread = threading.Thread(target=hold)
            thread.start()
            entered.wait(PATIENT_S)
            grandchild = in_child(lambda: lock.acquire(PATIENT_S) or os._exit(2))
            left.set()
            thread.join()
            assert has_succeeded(grandchild)

        assert has_succeeded(in_child(fork_while_a_thread_holds_it))


def test_a_child_releases_what_it_took_within_a_block_of_its_parent(cluster: Cluster) -> None:
    with cluster.client() as client:
        lock = Lock(client, "blocks", 60)

        def enter() -> None:
            with lock:
                assert not lock.is_lost
            assert client.get_prefix("blocks/") == []

        with lock:
            child = in_child(enter)
        assert has_succeeded(child)


@pytest.mark.parametrize("fork", FORKS.values(), ids=FORKS)
def test_a_watch_with_a_time_limit_ends_in_both(cluster: Cluster, fork: Callable[[], int]) -> None:
    with cluster.client() as client, client.watch_key("quiet", timeout_s=1) as changes:

        def follow() -> None:
            assert list(changes) == []

        child = in_child(follow, fork)
        follow()
        assert has_succeeded(child)


@pytest.mark.parametrize("fork", FORKS.values(), ids=FORKS)
def test_the_parent_keeps_its_lease(cluster: Cluster, fork: Callable[[], int]) -> None:
    with cluster.client() as client, KeptLease(client, 2) as lease:
        client.put("leased", "here", lease=lease.lease_id)
        assert has_succeeded(in_child(lease.close, fork))
        assert client.get("leased") == b"here"
        assert not lease.is_lost


def test_a_child_holds_no_connection_open(cluster: Cluster) -> None:
    """Else the server keeps the watch of a parent that has hung up for as long as the child lives."""
    go_on, told = os.pipe()
    member = cluster.members[0]
    with cluster.client() as client:
        answers = client.watch("any")
        next(answers)
        child = in_child(lambda: os.read(go_on, 1))
        assert member.read_metric("etcd_debugging_mvcc_watcher_total") == 1
        answers.close()
        wait_for(
            lambda: member.read_metric("etcd_debugging_mvcc_watcher_total") == 0,
            10,
            "the server sees that the watch is over",
        )
        os.write(told, b"!")
        assert has_succeeded(child)
    os.close(go_on)
    os.close(told)


# asyncio complains, as it should, of a loop that ended with a connection open.
@pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")
def test_an_asyncio_client_goes_on_in_another_loop_and_in_a_child(cluster: Cluster) -> None:
    client = AsyncClient(
        cluster.members[0].secure_url,
        tls=ClientTLS(insecure_skip_verify=True),
        timeout_s=PATIENT_S,
    )

    async def read(key: str) -> None:
        for _ in range(50):
            assert await client.get(key) == key.encode()

    async def read_and_leave(lock: AsyncLock) -> None:
        await read("child")
        assert lock.is_lost, "it belongs to the parent"
        await lock.release()

    async def begin() -> None:
        for key in ("parent", "child"):
            await client.put(key, key)
        async with AsyncLock(client, "of-the-parent") as lock:
            child = in_child(lambda: asyncio.run(read_and_leave(lock)))
            await read("parent")
            assert await asyncio.to_thread(has_succeeded, child)
            await lock.guarded_txn([put("guarded", "by the parent")])

    async def end() -> None:
        await read("parent")
        await client.close()

    asyncio.run(begin())
    asyncio.run(end())
    gc.collect()  # while the complaint is filtered


def test_connections_that_are_closed_already_do_not_matter(cluster: Cluster) -> None:
    """Of each kind: a child looks at all that it has inherited."""
    member = cluster.members[0]
    context = ClientTLS(insecure_skip_verify=True).context()

    async def open_and_close(url: str) -> AsyncConnection:
        connection = await AsyncConnection.dial(url, context, PATIENT_S)
        await connection.close()
        return connection

    kept = [asyncio.run(open_and_close(url)) for url in (member.client_url, member.secure_url)]
    with cluster.client() as client, KeptLease(client, 60) as lease:
        client.dial().close()

        def look() -> None:
            assert lease.is_lost

        assert has_succeeded(in_child(look))
    assert len(kept) == 2
