"""One of three endpoints is dead, frozen or isolated, and every call ends within 3 s.

With raftkv and with real etcd. A read, or a write of which nothing was sent, is done by another
endpoint; a write whose fate is unknown says so, and the next one goes elsewhere.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from etcdwire import messages as m
from kvclient import Client, KeptLease, Lock, RequestError, Unavailable, Watch
from kvclient.aio import AsyncClient
from kvclient.methods import leases as lease_calls
from tests.kit.relayed_cluster import RelayedCluster
from tests.kit.waiting import PATIENCE, wait_for

CALL_MAX_S = 3.0
FAULTS = ("black hole", "frozen", "cut off")


@pytest.fixture(scope="module", params=["raftkv", pytest.param("etcd", marks=pytest.mark.long)])
def cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[RelayedCluster]:
    if request.param == "etcd" and shutil.which("etcd") is None:
        pytest.skip("etcd is not here")
    directory = tmp_path_factory.mktemp(f"dead-{request.param}")
    with RelayedCluster(request.param, directory) as made:
        yield made


@contextlib.contextmanager
def black_hole() -> Iterator[str]:
    """An address at which nothing is ever answered, not even by the kernel: its queue is full."""
    with contextlib.ExitStack() as stack:
        listening = stack.enter_context(socket.socket())
        listening.bind(("127.0.0.1", 0))
        listening.listen(0)
        address = listening.getsockname()
        for _ in range(3):
            waiting = stack.enter_context(socket.socket())
            waiting.setblocking(False)
            waiting.connect_ex(address)
        yield f"http://127.0.0.1:{address[1]}"


@contextlib.contextmanager
def frozen() -> Iterator[str]:
    """One whose system takes connections, while the server says nothing."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield f"http://127.0.0.1:{listening.getsockname()[1]}"


@contextlib.contextmanager
def forsaken() -> Iterator[str]:
    """A proxy that has nobody to pass a connection on to."""
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def hang_up() -> None:
            with contextlib.suppress(OSError):  # the end of the test
                while True:
                    listening.accept()[0].close()

        thread = threading.Thread(target=hang_up)
        thread.start()
        try:
            yield f"http://127.0.0.1:{listening.getsockname()[1]}"
        finally:
            listening.shutdown(socket.SHUT_RDWR)
            thread.join()


@contextlib.contextmanager
def one_bad(cluster: RelayedCluster, fault: str) -> Iterator[list[str]]:
    """The endpoints, the first of which has the fault; a follower, so that writes can go on."""
    with Client(cluster.endpoints, timeout_s=10) as client:
        leader = client.status().leader_id
        named = {one.name: one.member_id for one in client.member_list()}
    bad = next(member for member in cluster.members if named[member.name] != leader)
    others = [member.client_url for member in cluster.members if member is not bad]
    assert bad.process is not None
    if fault == "black hole":
        with black_hole() as address:
            yield [address, *others]
        return
    if fault == "frozen":
        bad.freeze()
    else:
        cluster.cut_off(bad)
        wait_for(lambda: not answers(bad.client_url), 20, "it has lost its leader")
    try:
        yield [bad.client_url, *others]
    finally:
        bad.process.send_signal(signal.SIGCONT)
        cluster.relays.conditions.cut = set()
        wait_for(lambda: answers(bad.client_url), 30, "it serves again")


def answers(endpoint: str) -> bool:
    """Whether this member can say what the cluster agreed on."""
    with Client([endpoint], timeout_s=1) as client:
        try:
            client.get(b"x")
        except Unavailable:
            return False
        return True


def hold(client: Client) -> None:
    with Lock(client, b"lock", 5) as lock:
        lock.guarded_txn([m.RequestOp(request_put=m.PutRequest(b"held", b"1"))])


def watch(client: Client, revision: int) -> None:
    with contextlib.closing(Watch(client, b"watched", start_revision=revision).events()) as seen:
        assert next(seen).kv is not None


CALLS: dict[str, Callable[[Client], object]] = {
    "get": lambda client: client.get(b"k"),
    "get, serializable": lambda client: client.get(b"k", serializable=True),
    "put": lambda client: client.put(b"k", b"v"),
    "delete": lambda client: client.delete(b"k"),
    "txn": lambda client: client.txn(m.TxnRequest()),
    "compact": lambda client: client.compact(client.put(b"k", b"v")),
    "lease_grant": lambda client: client.lease_grant(10),
    "lease_list": lambda client: client.lease_list(),
    "member_list": lambda client: client.member_list(),
    "status": lambda client: client.status(),
    "alarm_list": lambda client: client.alarm_list(),
    "user_list": lambda client: client.user_list(),
    "hash_kv": lambda client: client.hash_kv(),
}


def insist(call: Callable[[], object], most_s: float = CALL_MAX_S) -> int:
    """Call until it is done, each time within the bound; how often its fate was not known."""
    unknown = 0
    while unknown < 3:
        problem: Unavailable | None = None
        began = time.monotonic()
        try:
            call()
        except Unavailable as error:
            problem = error
        assert time.monotonic() - began <= most_s * PATIENCE
        if problem is None:
            return unknown
        assert problem.is_ambiguous, f"others could have done it: {problem}"
        unknown += 1
    raise AssertionError("it stays with the bad endpoint")


@pytest.mark.parametrize("fault", FAULTS)
def test_each_call_ends_in_time(cluster: RelayedCluster, fault: str) -> None:
    def insist_on(name: str) -> int:
        with Client(endpoints) as client:
            return insist(lambda: CALLS[name](client))

    with one_bad(cluster, fault) as endpoints, ThreadPoolExecutor(len(CALLS)) as pool:
        for name, unknown in zip(CALLS, pool.map(insist_on, CALLS), strict=True):
            print(f"{cluster.engine}, {fault}: {name}, {unknown} unknown")
            if fault != "cut off":
                assert unknown == 0, "nothing was sent to who does not speak"


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.long
def test_what_lasts_goes_on(cluster: RelayedCluster, fault: str) -> None:
    with one_bad(cluster, fault) as endpoints:
        with Client(endpoints[1:]) as client:
            revision = client.put(b"watched", b"1")
        with Client(endpoints) as client:
            # A member of etcd lets a stream stand for 3 s after it has lost its leader.
            is_slow = cluster.engine == "etcd" and fault == "cut off"
            insist(lambda: watch(client, revision), 7.0 if is_slow else CALL_MAX_S)
        with Client(endpoints) as client:
            insist(lambda: hold(client))
        with Client(endpoints) as client:
            lease = KeptLease(client, 4)
            until = time.monotonic() + 5
            wait_for(lambda: time.monotonic() > until, 20, "longer than it lives by itself")
            assert not lease.is_lost
            lease.close()


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.long
def test_the_same_for_asyncio(cluster: RelayedCluster, fault: str) -> None:
    async def ask(endpoints: list[str], *, is_write: bool) -> None:
        async with AsyncClient(endpoints) as client:
            for attempt in range(2):
                problem: Unavailable | None = None
                began = time.monotonic()
                try:
                    await (client.put(b"k", b"v") if is_write else client.get(b"k"))
                except Unavailable as error:
                    problem = error
                assert time.monotonic() - began <= CALL_MAX_S * PATIENCE
                if problem is None:
                    break
                assert is_write
                assert fault == "cut off", "nothing was sent to who does not speak"
                assert problem.is_ambiguous
                assert attempt == 0, "it stays with the bad endpoint"

    async def ask_all(endpoints: list[str]) -> None:
        await asyncio.gather(*(ask(endpoints, is_write=n % 2 == 1) for n in range(6)))

    with one_bad(cluster, fault) as endpoints:
        asyncio.run(ask_all(endpoints))


def test_a_plain_watch_begins_where_it_can(cluster: RelayedCluster) -> None:
    with black_hole() as hole, socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))  # it does not listen: connections are refused
        closed = f"http://127.0.0.1:{bound.getsockname()[1]}"
        with cluster.client() as client:
            revision = client.put("plain", "1")
        with (
            Client([closed, hole, *cluster.endpoints], timeout_s=5) as client,
            contextlib.closing(client.watch("plain", start_revision=revision)) as answers,
        ):
            assert next(answers).created
            assert [event.kv and event.kv.value for event in next(answers).events] == [b"1"]
        with Client([closed, hole], timeout_s=1) as client, pytest.raises(Unavailable):
            next(client.watch("plain"))


def test_calls_at_once_to_a_black_hole_end_together() -> None:
    """They wait for one connection, not for one after the other."""

    async def call() -> None:
        with black_hole() as address:
            async with AsyncClient([address], timeout_s=0.5) as client:
                calls = (client.get(b"k") for _ in range(40))
                found = await asyncio.gather(*calls, return_exceptions=True)
        assert {type(one) for one in found} == {Unavailable}

    asyncio.run(asyncio.wait_for(call(), 10))


@pytest.mark.parametrize("dead", [black_hole, frozen, forsaken])
@pytest.mark.long
def test_a_host_with_a_dead_address_is_reached_at_another(
    cluster: RelayedCluster,
    monkeypatch: pytest.MonkeyPatch,
    dead: Callable[[], contextlib.AbstractContextManager[str]],
) -> None:
    """As where IPv6 has a name and no route, or where one name stands for all members."""
    port = int(cluster.endpoints[0].rpartition(":")[2])

    def resolve(host: str, *_: object, **__: object) -> list[object]:
        assert host == "dual.example"
        ports = (int(address.rpartition(":")[2]), port)
        found = (socket.AF_INET, socket.SOCK_STREAM, 6, "")
        return [(*found, ("127.0.0.1", one)) for one in ports]

    async def call() -> None:
        async with AsyncClient(["http://dual.example"], timeout_s=2) as client:
            await client.put(b"k", b"v")

    with dead() as address:
        monkeypatch.setattr(socket, "getaddrinfo", resolve)
        with Client("http://dual.example", timeout_s=2) as client:
            client.put(b"k", b"v")
        asyncio.run(call())


def test_an_answer_to_health_in_drops_ends_with_the_time_limit() -> None:
    was_left = threading.Event()
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def answer_slowly() -> None:
            taken, _ = listening.accept()
            with taken, contextlib.suppress(OSError):
                taken.recv(4096)
                taken.sendall(b"HTTP/1.1 200 OK\r\nX-Long: ")
                for _ in range(400):
                    taken.sendall(b"y")
                    time.sleep(0.05)
                return
            was_left.set()

        thread = threading.Thread(target=answer_slowly)
        thread.start()
        address = f"http://127.0.0.1:{listening.getsockname()[1]}"
        with Client(address, timeout_s=0.5) as client:
            assert not client.health()
        thread.join()
    assert was_left.is_set()


@pytest.mark.long
def test_a_watch_leaves_a_server_that_freezes(cluster: RelayedCluster) -> None:
    with Client(cluster.endpoints) as client:
        start = client.put(b"freezing", b"0")
        leader = client.status().leader_id
        named = {one.name: one.member_id for one in client.member_list()}
    bad = next(member for member in cluster.members if named[member.name] != leader)
    others = [member.client_url for member in cluster.members if member is not bad]
    endpoints = [bad.client_url, *others]
    assert bad.process is not None

    async def watch_on(seen: asyncio.Event) -> int:
        async with (
            AsyncClient(endpoints) as client,
            contextlib.aclosing(client.watch(b"freezing", start_revision=start)) as answers,
        ):
            async for answer in answers:
                seen.set()
                if answer.events[-1].kv is not None and answer.events[-1].kv.value == b"1":
                    return len(answer.events)
        raise AssertionError("it ended")

    async def freeze() -> None:
        seen = asyncio.Event()
        task = asyncio.create_task(watch_on(seen))
        await asyncio.wait_for(seen.wait(), 10)
        await asyncio.to_thread(stop_and_write)
        await asyncio.wait_for(task, 20)

    def stop_and_write() -> None:
        bad.freeze()
        with Client(others, timeout_s=10) as client:
            client.put(b"freezing", b"1")

    try:
        with (
            Client(endpoints) as client,
            contextlib.closing(
                Watch(client, b"freezing", start_revision=start).events()
            ) as events,
        ):
            assert next(events).kv is not None
            asyncio.run(freeze())
            event = next(events)
            assert event.kv is not None
            assert event.kv.value == b"1"
    finally:
        bad.process.send_signal(signal.SIGCONT)
        wait_for(lambda: answers(bad.client_url), 30, "it serves again")


def test_a_grant_that_was_carried_out_unseen_is_ours(
    cluster: RelayedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def grant() -> int:
        async with AsyncClient(cluster.endpoints) as client:
            return await client.lease_grant(30)

    with Client(cluster.endpoints) as client:
        lease_id = client.lease_grant(30).lease_id
        monkeypatch.setattr(lease_calls, "choose_lease_id", lambda: lease_id)
        assert client.lease_grant(30).lease_id == lease_id
        assert asyncio.run(grant()) == lease_id
        with pytest.raises(RequestError, match="lease already exists"):
            client.lease_grant(30, lease_id)
        client.lease_revoke(lease_id)


@pytest.mark.long
def test_a_hurried_watch_does_not_make_a_dead_endpoint_the_preferred_one() -> None:
    """The last moments of a wait for a lock are too short to reach even a sound member."""
    with frozen() as slow, black_hole() as dead, Client([slow, dead]) as client:
        with pytest.raises(Unavailable):
            next(client.watch("k", timeout_s=0.01))
        assert client.preferred_endpoint == slow
