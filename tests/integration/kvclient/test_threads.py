"""One client, or one lock, that several threads use."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest

from etcdwire import messages as m
from kvclient import Client, Election, KeptLease, Lock, Watch
from tests.kit.servers import Cluster

THREADS = 12


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("threads")) as made:
        yield made


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    with cluster.client() as made:
        yield made


def test_each_thread_gets_its_own_answers(client: Client) -> None:
    def write_and_read(number: int) -> None:
        key = f"of-{number}"
        for turn in range(50):
            client.put(key, f"{number}.{turn}")
            assert client.get(key) == f"{number}.{turn}".encode()

    with ThreadPoolExecutor(THREADS) as threads:
        list(threads.map(write_and_read, range(THREADS)))


def test_closing_in_one_thread_fails_no_call_of_another(client: Client) -> None:
    client.put("k", "v")

    def read(number: int) -> None:
        for turn in range(50):
            assert client.get("k") == b"v"
            if turn % 10 == number:
                client.close()

    with ThreadPoolExecutor(THREADS) as threads:
        list(threads.map(read, range(THREADS)))


def test_watches_and_leases_beside_calls(client: Client) -> None:
    def follow(number: int) -> list[bytes]:
        key = f"followed-{number}"
        with KeptLease(client, 5) as lease:
            begin = client.put(key, "0", lease=lease.lease_id)
            events = Watch(client, key, start_revision=begin).events()
            for value in range(1, 20):
                client.put(key, str(value))
            found = [event.kv.value for event in islice(events, 20) if event.kv is not None]
            events.close()
        return found

    with ThreadPoolExecutor(THREADS) as threads:
        for found in threads.map(follow, range(THREADS)):
            assert found == [str(value).encode() for value in range(20)]


@pytest.mark.parametrize("is_shared", [False, True], ids=["own locks", "one lock"])
def test_threads_exclude_each_other(client: Client, is_shared: bool) -> None:
    name = f"count-{is_shared}"
    shared = Lock(client, name)

    def count(_: int) -> None:
        for _ in range(4):
            with shared if is_shared else Lock(client, name) as lock:
                value = int(client.get(name) or b"0")
                put = m.PutRequest(name.encode(), b"%d" % (value + 1))
                lock.guarded_txn([m.RequestOp(request_put=put)])

    with ThreadPoolExecutor(6) as threads:
        list(threads.map(count, range(6)))
    assert client.get(name) == b"24"


def test_a_thread_waits_for_another_that_holds_the_same_lock(client: Client) -> None:
    lock = Lock(client, "shared")
    with ThreadPoolExecutor(1) as other:
        assert lock.acquire(5)
        assert lock.acquire(5), "the holder may ask again"
        assert not other.submit(lock.acquire, 0.2).result()
        lock.release()
        assert other.submit(lock.acquire, 5).result()
        assert not lock.acquire(0.2)
        lock.release()  # the failed attempt absorbs this one
        assert client.get_prefix("shared/")
        lock.release()  # by another thread than the holder
        assert lock.acquire(5)
        lock.close()


def test_threads_that_campaign_with_one_election_lead_together(client: Client) -> None:
    election = Election(client, "led")
    with ThreadPoolExecutor(THREADS) as threads:
        won = threads.map(lambda number: election.campaign(str(number), 10), range(THREADS))
        assert all(won)
    assert len(client.get_prefix("led/")) == 1
    election.close()
    assert not client.get_prefix("led/")
