"""A wait for a lock that ends early, however it ends, leaves nothing in the queue."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from kvclient import (
    AsyncClient,
    AsyncLock,
    Client,
    Election,
    KeptLease,
    Lock,
    LockLostError,
    Unavailable,
    locks,
)
from kvclient.connections.failover import ROUND_PAUSE_S
from tests.kit.servers import SOURCES, Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

WAITER = """
import signal, sys, time
from kvclient import Client, Election, Lock

signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background jobs ignore it
url, kind, name = sys.argv[1:]
with Client(url) as client:
    try:
        if kind == "Lock":
            Lock(client, name).acquire()
        else:
            Election(client, name).campaign("me")
    except KeyboardInterrupt:
        print("interrupted", flush=True)
        time.sleep(60)  # a program that goes on: what it left behind would be kept alive
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("waits")) as made:
        yield made


def queue(client: Client, name: str) -> int:
    """How many hold or wait."""
    return len(client.get_prefix(f"{name}/"))


@pytest.mark.parametrize("kind", ["Lock", "Election"])
def test_ctrl_c_ends_a_candidacy(cluster: Cluster, kind: str) -> None:
    name = f"interrupted-{kind}"
    with cluster.client() as client, Lock(client, name):
        waiter = subprocess.Popen(
            [sys.executable, "-c", WAITER, cluster.endpoints[0], kind, name],
            env={**os.environ, "PYTHONPATH": SOURCES},
            stdout=subprocess.PIPE,
            text=True,
        )
        try:
            wait_for(lambda: queue(client, name) == 2, 10, "it waits")
            waiter.send_signal(signal.SIGINT)
            assert waiter.stdout is not None
            assert waiter.stdout.readline() == "interrupted\n"
            assert queue(client, name) == 1
        finally:
            waiter.kill()
            waiter.communicate()


class OwnError(Exception):
    """Of a signal handler, say."""


@pytest.mark.parametrize("kind", [Lock, Election])
def test_any_exception_ends_a_candidacy(cluster: Cluster, kind: type[Lock | Election]) -> None:
    name = f"failed-{kind.__name__}"

    def fail(*_: object) -> None:
        raise OwnError

    former = signal.signal(signal.SIGALRM, fail)
    try:
        with cluster.client() as client, Lock(client, name):
            waiting = kind(client, name)
            signal.setitimer(signal.ITIMER_REAL, 0.5)
            with pytest.raises(OwnError):
                waiting.acquire() if isinstance(waiting, Lock) else waiting.campaign("me")
            assert queue(client, name) == 1
            waiting.close()
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, former)


def test_a_wait_that_takes_too_long_ends_a_candidacy(cluster: Cluster) -> None:
    with cluster.client() as client, Lock(client, "late"):
        waiting = Lock(client, "late")
        assert not waiting.acquire(0.3)
        assert queue(client, "late") == 1
        waiting.close()


@pytest.mark.parametrize("kind", ["blocking", "asyncio"])
def test_a_silent_server_ends_a_candidacy_and_its_lease_ends_by_itself(
    cluster: Cluster, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(locks, "WATCH_S", 0.5)  # it asks in vain long before its lease ends
    url, name = cluster.endpoints[0], f"silent-{kind}"
    process = cluster.members[0].process
    assert process is not None

    def freeze_once_queued() -> None:
        wait_for(lambda: queue(client, name) == 2, 10, "it waits")
        process.send_signal(signal.SIGSTOP)

    async def wait_in_a_loop() -> None:
        async with AsyncClient(url, timeout_s=1) as impatient:
            waiting = asyncio.create_task(AsyncLock(impatient, name, 2).acquire())
            await asyncio.to_thread(freeze_once_queued)
            await waiting

    def wait() -> None:
        with Client(url, timeout_s=1) as impatient:
            lock = Lock(impatient, name, 6)
            with ThreadPoolExecutor(1) as thread:
                waiting = thread.submit(lock.acquire)
                freeze_once_queued()
                waiting.result()

    with cluster.client() as client, Lock(client, name, 60):
        try:
            began_s = time.monotonic()
            with pytest.raises((Unavailable, LockLostError)):
                wait() if kind == "blocking" else asyncio.run(wait_in_a_loop())
            assert time.monotonic() - began_s < 30
        finally:
            process.send_signal(signal.SIGCONT)
        wait_for(lambda: queue(client, name) == 1, 10, "the lease has ended")


def test_a_wait_outlasts_an_outage(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as alone, alone.client() as client:
        (member,) = alone.members
        first = client.lease_grant(600).lease_id
        client.put("outage/first", "", lease=first)
        retries: list[Unavailable] = []
        with (
            Client(alone.endpoints, timeout_s=1, on_retry=retries.append) as impatient,
            ThreadPoolExecutor(1) as thread,
            contextlib.closing(Lock(impatient, "outage", 600)) as lock,
        ):
            waiting = thread.submit(lock.acquire)
            wait_for(lambda: queue(client, "outage") == 2, 10, "it waits")
            key = lock.key
            member.kill()
            several_calls = 3 * impatient.timeout_s / ROUND_PAUSE_S
            wait_for(lambda: waiting.done() or len(retries) > several_calls, 60, "calls fail")
            alone.start_members()
            with alone.client() as other:
                other.lease_revoke(first)
            assert waiting.result(60)
            assert lock.key == key


def test_a_cancelled_wait_ends_in_the_cancellation(cluster: Cluster) -> None:
    """Also when the server is silent and the lease cannot be revoked."""
    process = cluster.members[0].process
    assert process is not None

    async def wait() -> None:
        async with AsyncClient(cluster.endpoints, timeout_s=30) as client:
            waiting = asyncio.create_task(AsyncLock(client, "cancelled", 3).acquire())
            with cluster.client() as other:
                await asyncio.to_thread(
                    wait_for, lambda: queue(other, "cancelled") == 2, 10, "it waits"
                )
            process.send_signal(signal.SIGSTOP)
            waiting.cancel()
            with pytest.raises(asyncio.CancelledError):
                await asyncio.wait_for(waiting, 20)

    with cluster.client() as client, Lock(client, "cancelled", 60):
        try:
            asyncio.run(wait())
        finally:
            process.send_signal(signal.SIGCONT)
        wait_for(lambda: queue(client, "cancelled") == 1, 10, "the lease has ended")


def test_an_interrupt_right_after_the_lease_was_made_ends_it(cluster: Cluster) -> None:
    def interrupt(frame: FrameType, event: str, _: object) -> Any:
        if frame.f_code is not KeptLease.__init__.__code__:
            return None
        if event == "return":
            raise KeyboardInterrupt
        return interrupt

    with cluster.client() as client:
        waiting = Lock(client, "just/made", 60)
        known = client.lease_list()
        former = sys.gettrace()
        sys.settrace(interrupt)
        try:
            with pytest.raises(KeyboardInterrupt):
                waiting.acquire()
        finally:
            sys.settrace(former)
        wait_for(lambda: client.lease_list() == known, 10, "nobody keeps it alive")
        with waiting:
            assert not waiting.is_lost
