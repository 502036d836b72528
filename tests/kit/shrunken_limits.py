"""Limits drawn from a seed, most of them tiny: what lies behind a border is met in short runs.

Every package has its limits in a module ``limits``, which the code reads at each use.
"""

from __future__ import annotations

import random
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from importlib import import_module
from types import ModuleType

PACKAGES = (
    "etcdwire",
    "raftkv.api",
    "raftkv.backend",
    "raftkv.lease",
    "raftkv.log",
    "raftkv.replica",
    "raftkv.replication",
    "raftkv.server",
    "raftkv.server.disks",
    "raftkv.store",
    "raftkv.watch",
)
TINY = (1, 1, 2, 3, 5, 8, 20)
LEAST = {
    "CHANGES_PER_REVISION": 2,
    "GARBAGE_BLOCK_ROWS": 2,
    "INDEX_RUN_ROWS": 20,
    "SEGMENT_BYTES": 20_000,
}
"""Where one is not enough."""
RARELY = ("LARGE_KEYS", "LARGE_BYTES", "CACHE_BYTES_MAX")
"""While these are tiny, nothing is kept."""


def limits_of(module: ModuleType) -> dict[str, int]:
    """Names and values of today."""
    return {name: value for name, value in vars(module).items() if name.isupper()}


def choose_limits(
    chance: random.Random, kept: Collection[str] = ()
) -> list[tuple[ModuleType, dict[str, int]]]:
    """Draw new ones, but for those that are kept; returns those of before.

    Each has a seed of its own: a new limit does not change what the others are in a run.
    """
    modules = [import_module(f"{package}.limits") for package in PACKAGES]
    before = [(module, limits_of(module)) for module in modules]
    share = chance.choice((0.2, 0.5, 0.8, 1))
    run = chance.random()
    for module, limits in before:
        for name, value in limits.items():
            chance = random.Random(f"{run} {module.__name__} {name}")
            likely = 0.2 if name in RARELY else 1 if name.endswith("_MIN") else share
            if name not in kept and chance.random() < likely:
                unit = chance.choice((1, 100, 10_000)) if "BYTES" in name else 1
                unit = 1000 if name.endswith("_MS") else unit  # leases last some seconds at least
                chosen = chance.choice(TINY) * unit
                setattr(module, name, min(max(chosen, LEAST.get(name, 1)), value))
    return before


@contextmanager
def shrunken_limits(chance: random.Random) -> Iterator[None]:
    """Choose limits for a run in this process."""
    before = choose_limits(chance)
    try:
        yield
    finally:
        for module, limits in before:
            vars(module).update(limits)
