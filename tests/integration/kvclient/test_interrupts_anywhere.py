"""An interrupt at any moment leaves nothing held, and loses no change."""

from __future__ import annotations

import gc
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvclient import Change, Client, KeptLease, Lock, following, locks, put, watches
from kvclient.connections import connection, idle_connections, session
from kvclient.coordination import blocks, candidacy, exits, flags, forks, kept_lease, thread_turns
from tests.kit.interrupts import interrupt_everywhere
from tests.kit.servers import PATIENT_S, Cluster
from tests.kit.waiting import wait_for

# Who is interrupted while a socket is made or handed over leaves it to the garbage collector.
pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")]


@pytest.fixture(autouse=True)
def _collect() -> Iterator[None]:
    yield
    gc.collect()  # while the complaint is filtered


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    folder = tmp_path_factory.mktemp("anywhere")
    with Cluster("raftkv", folder) as cluster, cluster.client() as made:
        yield made


@pytest.mark.parametrize("way", ["with", "nested", "acquire"])
def test_a_lock_goes_to_the_next_one(client: Client, way: str) -> None:
    lock = Lock(client, way, 60)

    def use() -> None:
        if way == "acquire":
            lock.acquire()
            return
        with lock:
            if way == "nested":
                with lock:
                    assert not lock.is_lost
                assert not lock.is_lost

    def visit() -> bool:
        is_held = lock.acquire(PATIENT_S)
        lock.release()
        return is_held

    number = 0
    with ThreadPoolExecutor(1) as another:
        for number in interrupt_everywhere(
            use, locks, blocks, candidacy, exits, forks, thread_turns
        ):
            if way == "acquire":
                lock.release()
            assert another.submit(visit).result(), f"moment {number}"
    lock.close()
    assert number > 20


def test_a_release_leaves_the_lock_free(client: Client) -> None:
    lock = Lock(client, "released", 60)
    lock.acquire()
    number = 0
    for number in interrupt_everywhere(
        lock.release, locks, kept_lease, session, idle_connections, connection
    ):
        lock.release()  # if it had not begun
        wait_for(lambda: not client.get_prefix("released/"), PATIENT_S, f"moment {number}")
        lock.acquire()
    lock.close()
    assert number > 20


def test_a_lease_ends_with_its_block(client: Client) -> None:
    """Also while the program goes on and still has the object."""
    leases: list[KeptLease] = []
    begun: list[KeptLease] = []

    def use() -> None:
        with leases[-1] as lease:
            begun.append(lease)  # no moment lies between the two

    known = client.lease_list()
    leases.append(KeptLease(client, 60))
    for number in interrupt_everywhere(use, exits, flags, kept_lease):
        if leases[-1] not in begun:
            leases[-1].close()
        wait_for(lambda: client.lease_list() == known, PATIENT_S, f"it ended, moment {number}")
        leases.append(KeptLease(client, 60))
    assert len(begun) > 5


def test_each_change_is_seen_once(client: Client) -> None:
    keys = [b"changes/%02d" % number for number in range(5)]
    revision = client.txn(then=[put(key, "") for key in keys]).revision
    seen: list[Change] = []

    def follow() -> None:
        for change in changes:
            seen.append(change)  # no moment lies between the two
            if change.key == keys[-1]:
                return

    changes = client.watch_prefix("changes/", revision)
    number = 0
    for number in interrupt_everywhere(follow, following, watches, forks):
        if not seen or seen[-1].key != keys[-1]:
            follow()
        assert [change.key for change in seen] == keys, f"moment {number}"
        seen.clear()
        changes.close()
        changes = client.watch_prefix("changes/", revision)
    changes.close()
    assert number > 20


def test_a_watch_goes_on_after_a_signal(client: Client) -> None:
    """As in a shell: Ctrl-C while it waits, and later the next look."""

    def look() -> None:
        signal.setitimer(signal.ITIMER_REAL, 0.02)
        next(changes)

    former = signal.signal(signal.SIGALRM, signal.default_int_handler)
    try:
        with client.watch_key("interrupted") as changes:
            seen = []
            for number in range(10):
                with pytest.raises(KeyboardInterrupt):
                    look()
                client.put("interrupted", str(number))
                seen.append(next(changes).value)
            assert seen == [b"%d" % number for number in range(10)]
    finally:
        signal.signal(signal.SIGALRM, former)
