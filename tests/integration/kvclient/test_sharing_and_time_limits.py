"""Tasks and threads that share one lock, and clients that lose their cluster or their time."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import socket
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import wraps
from pathlib import Path

import pytest

from etcdwire.http import frames as f
from etcdwire.http.hpack import encode_headers
from etcdwire.http.http2_client import WINDOW_BYTES
from kvclient import (
    AsyncClient,
    AsyncLock,
    Client,
    CompactedError,
    Election,
    KeptLease,
    KvClientError,
    Lock,
    LockLostError,
    Unavailable,
    put,
)
from tests.integration.kvclient.stories import CLIENTS
from tests.kit.servers import Cluster
from tests.kit.waiting import PATIENCE, wait_for


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("shared")) as made:
        yield made


def in_a_loop(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    @wraps(test)
    def run(**fixtures: object) -> None:
        asyncio.run(test(**fixtures))  # type: ignore[arg-type]

    return run


class Room:
    """Where one at a time may be."""

    def __init__(self) -> None:
        self.visits_count = self._inside_count = 0

    def enter(self) -> None:
        self._inside_count += 1
        assert self._inside_count == 1, "somebody is inside"

    def leave(self) -> None:
        self._inside_count -= 1
        self.visits_count += 1


async def visit(
    room: Room, enter: Callable[[], Awaitable[object]], leave: Callable[[], Awaitable[object]]
) -> None:
    for _ in range(5):
        await enter()
        room.enter()
        await asyncio.sleep(0.001)
        room.leave()
        await leave()


@in_a_loop
async def test_tasks_that_share_a_lock_exclude_each_other(cluster: Cluster) -> None:
    room = Room()
    async with AsyncClient(cluster.endpoints, timeout_s=20) as client:
        lock = AsyncLock(client, "tasks")

        async def visit_with() -> None:
            async with lock:
                room.enter()
                await asyncio.sleep(0.001)
                await lock.acquire()  # it has it
                room.leave()

        await asyncio.gather(*(visit(room, lock.acquire, lock.release) for _ in range(4)))
        await asyncio.gather(*(visit_with() for _ in range(4)))
        waiting = asyncio.create_task(visit_with())
        async with lock:
            await asyncio.sleep(0.05)
            waiting.cancel()
            await asyncio.wait([waiting])
            assert not lock.is_lost, "who gives up waiting takes nothing from the holder"
    assert room.visits_count == 24


@in_a_loop
async def test_tasks_that_share_a_blocking_lock_exclude_each_other(cluster: Cluster) -> None:
    """Threads of the pool serve one task after the other."""
    room = Room()
    with cluster.client() as client:
        lock = Lock(client, "pool")

        async def enter() -> None:
            await asyncio.to_thread(lock.acquire)

        async def leave() -> None:
            await asyncio.to_thread(lock.release)

        await asyncio.gather(*(visit(room, enter, leave) for _ in range(3)))
        lock.close()
    assert room.visits_count == 15


def test_who_has_resigned_proclaims_nothing(cluster: Cluster) -> None:
    with cluster.client() as client:
        election = Election(client, "resigned")
        assert election.campaign("one", 20)
        election.resign()
        with pytest.raises(LockLostError):
            election.proclaim("two")
        election.close()


@pytest.fixture
def frozen(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[tuple[Cluster, Callable[[], None]]]:
    """A cluster, and what stops it from answering."""
    with Cluster("raftkv", tmp_path_factory.mktemp("frozen")) as made:
        process = made.members[0].process
        assert process is not None
        yield made, lambda: process.send_signal(signal.SIGSTOP)
        process.send_signal(signal.SIGCONT)


@pytest.mark.long
def test_a_lease_is_lost_in_time_however_long_calls_may_take(
    frozen: tuple[Cluster, Callable[[], None]],
) -> None:
    cluster, freeze = frozen
    client = Client(cluster.endpoints, timeout_s=600)
    lease = KeptLease(client, 3)
    freeze()
    assert lease.lost.wait(60)


def test_a_wait_for_a_lock_ends_in_time_without_an_answer(
    frozen: tuple[Cluster, Callable[[], None]],
) -> None:
    cluster, freeze = frozen
    with Client(cluster.endpoints, timeout_s=600) as client, Lock(client, "frozen", 600):
        other = Lock(client, "frozen")
        freeze()
        with pytest.raises(Unavailable):
            other.acquire(timeout_s=0.5)
        cluster.members[0].process.send_signal(signal.SIGCONT)  # type: ignore[union-attr]


def test_a_number_that_is_no_lease_is_refused(cluster: Cluster) -> None:
    with cluster.client() as client:
        for lease in (1 << 64, -1 << 64):
            with pytest.raises(OverflowError, match=f"lease: {lease}"):
                client.put("k", "v", lease=lease)


def test_a_time_limit_is_for_the_whole_answer() -> None:
    """A server that sends a byte now and then."""
    listening = socket.create_server(("127.0.0.1", 0))
    sent = []

    def trickle() -> None:
        accepted, _ = listening.accept()
        with accepted:
            frame = b"\0\0\0\4\0\0\0\0\0" + b"\0\0\x40\x06\0\0\0\0\0" + bytes(64)
            for byte in frame * 10:
                try:
                    accepted.sendall(bytes((byte,)))
                except OSError:
                    return
                sent.append(byte)
                time.sleep(0.02)  # the link's speed, not a wait

    thread = threading.Thread(target=trickle)
    thread.start()
    url = f"http://127.0.0.1:{listening.getsockname()[1]}"
    with Client(url, timeout_s=0.5) as client, pytest.raises(Unavailable):
        client.get("k")
    thread.join()
    listening.close()
    assert len(sent) < 400


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_time_limit_is_also_for_an_answer_that_never_pauses(kind: str) -> None:
    """One that comes as fast as it can be read."""
    listening = socket.create_server(("127.0.0.1", 0))
    head = encode_headers(((b":status", b"200"), (b"content-type", b"application/grpc")))
    message = b"\0" + (1 << 30).to_bytes(4, "big")
    is_over = threading.Event()

    def pour() -> None:
        accepted, _ = listening.accept()
        with accepted, accepted.makefile("rb") as received, contextlib.suppress(OSError):
            accepted.sendall(f.build_settings({}))
            received.read(len(f.PREFACE))
            while (frame := received.read(9))[3] != f.HEADERS:  # an answer before it is a mistake
                received.read(int.from_bytes(frame[:3], "big"))
            accepted.sendall(f.build(f.HEADERS, f.END_HEADERS, 1, head))
            accepted.sendall(f.build(f.DATA, 0, 1, message))
            while not is_over.is_set():
                accepted.sendall(f.build(f.DATA, 0, 1, bytes(16_000)) * 20)

    async def read() -> None:
        url = f"http://127.0.0.1:{listening.getsockname()[1]}"
        async with CLIENTS[kind](url, timeout_s=0.5) as client:
            began_s = time.monotonic()
            with pytest.raises(Unavailable, match="no answer within"):
                await client.get("k")
            assert time.monotonic() - began_s < 5 * PATIENCE

    thread = threading.Thread(target=pour)
    thread.start()
    threading.Timer(20, is_over.set).start()
    try:
        asyncio.run(read())
    finally:
        is_over.set()
        thread.join()
        listening.close()


@pytest.mark.long
@in_a_loop
async def test_answers_that_came_while_the_program_was_busy_count(cluster: Cluster) -> None:
    async with AsyncClient(cluster.endpoints[0], timeout_s=1) as client:
        await client.put("busy", "0")
        puts = [asyncio.create_task(client.put(f"busy/{n}", "1")) for n in range(100)]
        await asyncio.sleep(0)
        time.sleep(1.5)  # noqa: ASYNC251 - the program's fault, which is what is tried here
        assert all(await asyncio.gather(*puts))


@in_a_loop
async def test_a_closed_client_stays_closed(cluster: Cluster) -> None:
    client = AsyncClient(cluster.endpoints, timeout_s=20)
    watching = asyncio.ensure_future(anext(client.watch("never")))
    await client.put("k", "v")
    await asyncio.sleep(0.05)
    await client.close()
    with pytest.raises(KvClientError):
        await watching
    assert not client._connections
    assert await client.get("k") == b"v", "a new call connects again"
    await client.close()


@pytest.mark.long
@in_a_loop
async def test_who_closes_a_client_ends_its_calls(
    frozen: tuple[Cluster, Callable[[], None]], cluster: Cluster
) -> None:
    """They do not go on at another member, over a connection that nobody closes."""
    stopped, freeze = frozen
    endpoints = [*stopped.endpoints, *cluster.endpoints]
    async with AsyncClient(endpoints, timeout_s=60) as client:
        await client.get("k")
        freeze()
        reading = asyncio.ensure_future(client.get("k"))
        await asyncio.sleep(0)
    with pytest.raises(Unavailable, match="closed"):
        await asyncio.wait_for(reading, 20)
    assert not client._connections


def test_all_who_share_a_watch_hear_of_its_error(cluster: Cluster) -> None:
    async def follow() -> None:
        async with AsyncClient(cluster.endpoints, timeout_s=20) as client:
            changes = client.watch_prefix("gone/", first)
            for _ in "123":
                with pytest.raises(CompactedError):
                    await anext(changes)
            await changes.close()

    with cluster.client() as client, ThreadPoolExecutor(3) as threads:
        first = client.put("gone/1", "1")
        client.compact(client.put("gone/1", "2"))
        with client.watch_prefix("gone/", first) as changes:
            for one in [threads.submit(next, changes) for _ in "123"]:
                with pytest.raises(CompactedError):
                    one.result(20)
    asyncio.run(follow())


@pytest.mark.long
def test_watches_that_ended_keep_no_connections(tmp_path: Path) -> None:
    """Many of them need several: a member takes only so many calls over each."""
    with Cluster("raftkv", tmp_path, flags=("--max-concurrent-streams=20",)) as cluster:
        asyncio.run(open_and_close_watches(cluster))


async def open_and_close_watches(cluster: Cluster) -> None:
    def count() -> int:
        return len(list(Path("/proc/self/fd").iterdir()))

    async with AsyncClient(cluster.endpoints[0], timeout_s=20) as client:
        await client.put("many", "0")
        before = count()
        watches = [client.watch("many", start_revision=1) for _ in range(50)]
        for watch in watches:
            await anext(watch)
        assert count() > before + 2
        for watch in watches:
            await watch.aclose()
        await asyncio.to_thread(wait_for, lambda: count() <= before + 1, 10, "they are closed")
        await client.put("many", "1")


@in_a_loop
async def test_a_watch_that_pauses_when_its_client_is_closed_ends(cluster: Cluster) -> None:
    """It was about to connect again."""
    async with AsyncClient(cluster.endpoints[0], timeout_s=20) as client:
        revision = await client.put("paused", "1")
        answers = client.watch("paused", start_revision=revision)
        await anext(answers)
        watching = asyncio.ensure_future(anext(answers))
        await asyncio.sleep(0)
        for connection in client._connections.values():
            connection.end()
        await asyncio.sleep(0)
    with pytest.raises(Unavailable, match="closed"):
        await asyncio.wait_for(watching, 20)
    assert not client._connections


@in_a_loop
async def test_a_watch_goes_on_after_an_error_of_the_callers_own(cluster: Cluster) -> None:
    """It must not look as if it had ended."""
    is_readable = False

    def read_password() -> str:
        if not is_readable:
            raise OSError("the file is being replaced")
        return "secret"

    with cluster.client() as other:
        revision = other.put("own", "1")
    async with AsyncClient(cluster.endpoints, username="u", password=read_password) as client:
        changes = client.watch_key("own", revision)
        with pytest.raises(OSError, match="replaced"):
            await anext(changes)
        is_readable = True
        assert (await asyncio.wait_for(anext(changes), 20)).value == b"1"
        await changes.close()


@pytest.mark.long
@in_a_loop
async def test_a_slow_reader_of_a_watch_misses_nothing(cluster: Cluster) -> None:
    """The member keeps what its reader has no room for."""
    async with AsyncClient(cluster.endpoints, timeout_s=20) as client:
        async with client.watch_prefix("slow/") as changes:
            reading = asyncio.ensure_future(anext(changes))
            for number in range(60):
                await client.put("slow/1", b"%d " % number + bytes(1 << 20))
            [connection] = client._connections.values()
            held = sum(len(one.state.data) for one in connection._streams.values())
            assert held <= WINDOW_BYTES
            found = [await reading]
            while len(found) < 60:
                found.append(await anext(changes))
        assert [int(change.value.split()[0]) for change in found] == list(range(60))
        await client.delete_prefix("slow/")


def test_threads_that_share_a_watch_get_each_change_once(cluster: Cluster) -> None:
    with cluster.client() as client, ThreadPoolExecutor(3) as threads:
        changes = client.watch_prefix("shared/")
        # A change per thread ends it.
        found = [
            threads.submit(lambda: list(iter(lambda: next(changes).value, b"end"))) for _ in "123"
        ]
        for number in range(100):
            client.put(f"shared/{number % 3}", str(number))
        for _ in "123":
            client.put("shared/0", "end")
        values = [int(value) for one in found for value in one.result(20)]
        changes.close()
    assert sorted(values) == list(range(100))


@in_a_loop
async def test_who_waited_for_a_lock_with_a_time_limit_has_it(cluster: Cluster) -> None:
    """``wait_for`` waits in a task of its own up to Python 3.11."""
    async with AsyncClient(cluster.endpoints, timeout_s=20) as client:
        lock = client.lock("limited")
        await asyncio.wait_for(lock.acquire(), 20)
        async with lock:
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(asyncio.create_task(visit_once(lock)), 0.2)
        await asyncio.wait_for(visit_once(lock), 20)


async def visit_once(lock: AsyncLock) -> None:
    async with lock:
        pass


@in_a_loop
async def test_a_lock_whose_key_was_deleted_is_taken_anew(cluster: Cluster) -> None:
    with cluster.client() as client:
        async with AsyncClient(cluster.endpoints, timeout_s=20) as awaited:
            blocking, lock = Lock(client, "deleted"), awaited.lock("deleted")
            blocking.acquire()
            client.delete_prefix("deleted/")
            assert blocking.acquire(timeout_s=0)
            blocking.guarded_txn([put("k", "v")])
            client.delete_prefix("deleted/")
            await lock.acquire()
            assert not blocking.acquire(timeout_s=0), "another one has it"
            client.delete_prefix("deleted/")
            await lock.acquire()
            await lock.guarded_txn([put("k", "v")])
            await lock.release()
            blocking.close()
