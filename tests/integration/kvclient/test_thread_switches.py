"""Threads that share one lock and release it for each other, where Python may switch after each step."""

from __future__ import annotations

import contextlib
import random
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvclient import Lock, LockLostError
from tests.kit.servers import PATIENT_S, Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

VISITORS = 6
VISITS = 150
VISIT_S = 0.002
HURRY_S = 1e-6


@pytest.fixture
def hurry() -> Iterator[None]:
    usual_s = sys.getswitchinterval()
    sys.setswitchinterval(HURRY_S)
    yield
    sys.setswitchinterval(usual_s)


def test_no_place_is_left_to_nobody(hurry: None, tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        shared, is_over = Lock(client, "hurried", 60), threading.Event()

        def visit(seed: int) -> None:
            chance = random.Random(seed)
            for _ in range(VISITS):
                lock = shared if chance.random() < 0.8 else Lock(client, "hurried", 60)
                with contextlib.suppress(LockLostError):
                    if chance.random() < 0.4:
                        with lock:
                            is_over.wait(chance.random() * VISIT_S)
                    elif lock.acquire(chance.choice([None, 0, 0.01])):
                        is_over.wait(chance.random() * VISIT_S)
                        lock.release()

        def release() -> None:
            chance = random.Random()
            while not is_over.wait(chance.random() * 2 * VISIT_S):
                shared.release()

        visitors = [
            threading.Thread(target=visit, args=(seed,), daemon=True) for seed in range(VISITORS)
        ]
        others = [threading.Thread(target=release, daemon=True) for _ in range(4)]
        for thread in (*visitors, *others):
            thread.start()
        for thread in visitors:
            thread.join(3 * PATIENT_S)
        is_over.set()
        assert not [thread for thread in visitors if thread.is_alive()]
        # The last one may be on its way out, with somebody who releases it.
        wait_for(lambda: not client.get_prefix("hurried/"), PATIENT_S, "nobody has a place")
