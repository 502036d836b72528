"""``lease keep-alive`` loses no lease while some endpoint serves in time.

The loop, its steps and the failover are the real ones; time, links and members are made from a seed.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable
from itertools import islice
from typing import Any

import pytest

from etcdwire import messages as m
from etcdwire.errors import TOO_MANY_REQUESTS
from kvclient import RequestError, Unavailable
from kvclient.connections.failover import Ask, Attempts, Pause, Preference
from kvclient.connections.places import Place
from kvclient.methods.calls import Calls, take_steps
from kvclient.methods.leases import renew_kept
from raftkvctl.keys.leases import keep_renewing
from tests.kit.sweeps import list_seeds

SEEDS = list_seeds(300)
RENEWALS = 30
CONNECT_TRIPS = 3
"""TCP, TLS, and the greeting."""
FAULTS = ("silent", "slow", "down", "refusing")


class World(Calls):
    """A lease, and a client's way to it."""

    def __init__(self, chance: random.Random) -> None:
        self.ttl_s = chance.choice((2, 3, 5, 10, 60))
        self.timeout_s = chance.choice((5, 30, 600))
        self.preference = Preference([f"m{n}" for n in range(chance.choice((1, 2, 3, 5, 9)))])
        self.endpoints = self.preference.endpoints
        self.trip_s = 0.001
        self.faults: dict[str, str] = {}
        self.now_s = 0.0
        self._ends_s = float(self.ttl_s)
        self._until_s = math.inf
        self._connected: set[str] = set()

    def keep(self, between: Callable[[], None]) -> None:
        """Let the loop run; ``between`` follows each renewal but the first."""
        answers = keep_renewing(self._renew, len(self.endpoints), lambda: self.now_s, self._pass)
        for _ in islice(answers, 1, RENEWALS):
            between()

    def _pass(self, seconds: float) -> None:
        self.now_s += seconds
        assert self.now_s < self._ends_s, "the lease has expired"

    def _renew(self, limit_s: float) -> m.LeaseKeepAliveResponse | None:
        self._until_s = self.now_s + min(limit_s, self.timeout_s)
        return take_steps(self, renew_kept(1, len(self.endpoints), self.preference.leave))

    def call(self, path: bytes, request: Any, response: Any, **_: Any) -> Any:
        attempts = Attempts(self.preference, self._until_s, is_write=False)
        while True:
            step = attempts.next(self.now_s)
            if isinstance(step, Pause):
                self._pass(step.seconds)
                continue
            try:
                self._ask(step)
            except Unavailable as error:
                self._connected.discard(step.endpoint)
                attempts.failed(error)
            else:
                attempts.answered()
                return m.LeaseKeepAliveResponse(ID=1, TTL=self.ttl_s)

    def _ask(self, step: Ask) -> None:
        fault = self.faults.get(step.endpoint)
        if fault == "down":
            self._wait(self.trip_s, step.share_s)
            raise Unavailable("cannot connect")
        if step.endpoint not in self._connected:
            connect_s = math.inf if fault == "silent" else CONNECT_TRIPS * self.trip_s
            self._wait(connect_s, step.share_s)
            self._connected.add(step.endpoint)
            step = step.connected(connect_s)
        if fault is None:  # also when the client does not wait for the answer
            assert self.now_s + self.trip_s / 2 < self._ends_s, "the lease has expired"
            self._ends_s = self.now_s + self.trip_s / 2 + self.ttl_s
        self._wait(self.ttl_s if fault in ("silent", "slow") else self.trip_s, step.begin_s)
        if fault == "refusing":
            raise RequestError(TOO_MANY_REQUESTS.code, TOO_MANY_REQUESTS.message, step.endpoint)

    def _wait(self, needed_s: float, limit_s: float) -> None:
        self._pass(min(needed_s, limit_s))
        if needed_s > limit_s:
            raise Unavailable("no answer")


class OneName(World):
    """Its only endpoint has the addresses of all members, and all of them take connections."""

    def __init__(self, chance: random.Random) -> None:
        super().__init__(chance)
        self.preference = Preference(["members"])
        self.endpoints = self.preference.endpoints
        self.places: list[Place] = [(0, n) for n in range(chance.choice((3, 5)))]
        self.cut_off: list[Place] = []
        self.no_leader_s = chance.choice((0, 2, 7))
        self._place: Place | None = None

    def _ask(self, step: Ask) -> None:
        order = self.preference.order_at(step.endpoint)
        if self._place is None or order.is_left(self._place):
            self._place = order.arrange(self.places)[0]
            order.reach(self._place)
        with order.leave_if_unavailable(self._place):
            if self._place in self.cut_off:
                self._wait(self.no_leader_s, step.begin_s)
                raise Unavailable("etcdserver: no leader")
            super()._ask(step)


def check_one_name(chance: random.Random) -> None:
    world = OneName(chance)
    # Each member that is silent takes half of the time that is left.
    count = len(world.places) // 2 if world.ttl_s > 2 else 1

    def cut_off_others() -> None:
        world.cut_off = chance.sample(world.places, chance.randint(0, count))

    world.keep(cut_off_others)


def check_faults(chance: random.Random) -> None:
    world = World(chance)
    count = len(world.endpoints)
    share_s = min(world.ttl_s * 2 / 3 / (count + 1), world.timeout_s / count)
    kinds = chance.sample(FAULTS, chance.randint(1, len(FAULTS)))
    # After a refusal all endpoints share the rest anew; a slow one has its share after connecting.
    if {"refusing", "slow"} & set(kinds):
        share_s /= count
    world.trip_s = chance.uniform(0, share_s / (CONNECT_TRIPS + 1))

    def change_faults() -> None:
        faulty = chance.sample(world.endpoints, chance.randrange(count))
        world.faults = {endpoint: chance.choice(kinds) for endpoint in faulty}

    world.keep(change_faults)


def check_slow_link(chance: random.Random) -> None:
    world = World(chance)
    connect_s = min(world.ttl_s * 2 / 3, world.timeout_s / len(world.endpoints))
    world.trip_s = chance.uniform(0, connect_s / (CONNECT_TRIPS + 1))
    world.keep(lambda: None)


@pytest.mark.parametrize("check", [check_faults, check_slow_link, check_one_name])
def test_no_lease_is_lost(check: Callable[[random.Random], None]) -> None:
    failed = {}
    for seed in SEEDS:
        try:
            check(random.Random(seed))
        except (AssertionError, Unavailable, RequestError) as error:
            failed[seed] = str(error).partition("\n")[0]
    assert not failed
