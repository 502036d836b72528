"""The cells: each fault at one follower, at the leader and at all members.

A fault is a context manager, which lasts until the clients have their answers.
"""

from __future__ import annotations

import asyncio
import itertools
import signal
from collections.abc import Callable
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from typing import NamedTuple

from etcdwire import messages as m
from tests.fault_matrix.clients import cancel, put, repeat
from tests.kit.flood import flood
from tests.kit.relay import Bottleneck
from tests.kit.servers import Cluster, Process, is_listening
from tests.kit.slow_syncs import Disk
from tests.kit.waiting import wait_for

PLACES = {"follower": (2,), "leader": (0,), "all": (0, 1, 2)}
"""The first member leads when a fault begins."""
STALL_S = 5
THIN_BYTES_PER_S = 125_000
BACKLOG_S = 4
"""Clients start once a thin link is so far behind."""


class Scene(NamedTuple):
    cluster: Cluster
    victims: list[Process]
    disks: list[Disk]
    """The victims', if the fault needs them."""

    def list_directions(self, *, outward=False, inward=False):
        names = {one.name for one in self.victims}
        pairs = itertools.permutations([one.name for one in self.cluster.members], 2)
        return [(a, b) for a, b in pairs if (outward and a in names) or (inward and b in names)]


@asynccontextmanager
async def running(*work):
    tasks = list(map(asyncio.create_task, work))
    try:
        yield
    finally:
        await cancel(tasks)


@asynccontextmanager
async def slow_syncs(scene, delay_s=1.2):
    for disk in scene.disks:
        disk.slow_down(delay_s)
    yield
    for disk in scene.disks:
        disk.heal()


hung_disk = partial(slow_syncs, delay_s=float("inf"))


def briefly(fault):
    """Let a fault end by itself, while the clients go on."""

    @asynccontextmanager
    async def brief(scene):
        begun = asyncio.Event()

        async def last():
            async with fault(scene):
                begun.set()
                await asyncio.sleep(STALL_S)

        async with running(last()):
            await begun.wait()
            yield

    return brief


@asynccontextmanager
async def thin_link(scene, *, load_bytes_per_s):
    """The victims' uplinks carry 1 Mbit/s, and a neighbour writes at the first of them."""
    conditions = scene.cluster.relays.conditions
    uplinks = {one.name: Bottleneck(THIN_BYTES_PER_S) for one in scene.victims}
    conditions.bottlenecks = {way: uplinks[way[0]] for way in scene.list_directions(outward=True)}
    write = partial(put, scene.victims[0].client_url, b"load", bytes(load_bytes_per_s))
    async with running(repeat(write, 1)):
        await asyncio.sleep(BACKLOG_S)
        yield
    conditions.bottlenecks = {}


@asynccontextmanager
async def cut_link(scene, **sides):
    scene.cluster.relays.conditions.cut = set(scene.list_directions(**sides))
    yield
    scene.cluster.relays.conditions.cut = set()


@asynccontextmanager
async def frozen(scene):
    for member in scene.victims:
        member.signal_all(signal.SIGSTOP)
    try:
        yield
    finally:
        for member in scene.victims:
            member.signal_all(signal.SIGCONT)


def starved(scene):
    """Like a quota of a fifth of a core."""

    async def throttle():
        while True:
            async with frozen(scene):
                await asyncio.sleep(0.24)
            await asyncio.sleep(0.06)

    return running(throttle())


def fall_behind(scene):
    scene.victims[0].stop()
    with scene.cluster.client(scene.cluster.endpoints[:1]) as client:
        for _ in range(50):
            client.put(b"missed", bytes(100_000))


@asynccontextmanager
async def catching_up(scene):
    """The link is slow, so that this takes five seconds on any host."""
    (member,), relays = scene.victims, scene.cluster.relays
    downlink = Bottleneck(1_000_000)
    relays.conditions.bottlenecks = dict.fromkeys(scene.list_directions(inward=True), downlink)
    member.start()
    relays.learn_process(member.process.pid, member.name)
    await asyncio.to_thread(wait_for, partial(is_listening, member.client_url), 20, "it listens")
    yield
    relays.conditions.bottlenecks = {}


def large_puts(scene):
    """Five values of 1 MiB a second, in all."""
    writes = (partial(put, one.client_url, b"load", bytes(1 << 20)) for one in scene.victims)
    return running(*(repeat(write, len(scene.victims) / 5) for write in writes))


def add_small_keys(scene):
    with scene.cluster.client() as client:
        for first in range(0, 20_000, 100):
            keys = (b"row/%05d" % number for number in range(first, first + 100))
            puts = [m.RequestOp(request_put=m.PutRequest(key, bytes(100))) for key in keys]
            client.txn(m.TxnRequest(success=puts))


@asynccontextmanager
async def expensive_ranges(scene):
    """Other clients keep twelve sorted ranges over 20,000 keys under way, in all."""
    with ExitStack() as floods:
        for one in scene.victims:
            flooding = flood(one.client_url, "sorted", 6 // len(scene.victims), 2)
            await asyncio.to_thread(floods.enter_context, flooding)
        yield


class Fault(NamedTuple):
    strike: Callable
    needs: str = ""
    """``disks`` or ``relays``."""
    places: tuple[str, ...] = tuple(PLACES)
    prepare: Callable[[Scene], None] = lambda _: None


_ONE = "follower", "leader"
_silent_link = partial(cut_link, outward=True, inward=True)
FAULTS = {
    "slow-syncs": Fault(slow_syncs, "disks"),
    "stalled-disk": Fault(briefly(hung_disk), "disks"),
    "hung-disk": Fault(hung_disk, "disks"),
    "thin-link": Fault(partial(thin_link, load_bytes_per_s=40_000), "relays"),
    "overloaded-link": Fault(partial(thin_link, load_bytes_per_s=200_000), "relays"),
    "mute": Fault(partial(cut_link, outward=True), "relays", _ONE),
    "deaf": Fault(partial(cut_link, inward=True), "relays", _ONE),
    "silent-link": Fault(_silent_link, "relays"),
    "starved": Fault(starved),
    "frozen": Fault(frozen, places=_ONE),
    "paused": Fault(briefly(frozen), places=("all",)),
    "restarted-behind": Fault(catching_up, "relays", ("follower",), fall_behind),
    "large-puts": Fault(large_puts),
    "expensive-ranges": Fault(expensive_ranges, prepare=add_small_keys),
}
CELLS = [f"{name}/{place}" for name, fault in FAULTS.items() for place in fault.places]
