"""Run one seed, with or without a mutant, and say what happened."""

from __future__ import annotations

import contextlib
import random
from dataclasses import dataclass

from raftkv.raft.errors import InvariantViolated
from tests.kit.shrunken_limits import shrunken_limits
from tests.simulation.clusters.cluster import Cluster, SeedReport
from tests.simulation.clusters.liveness import HealthyQuorum, SlowDisks
from tests.simulation.clusters.mutants import DISK_MUTANTS, planted
from tests.simulation.clusters.world import Violation, World

TIMELINE_LINES_MAX = 400
SLOW_DISKS_EVERY = 4


@dataclass(frozen=True)
class Failure:
    """A seed that found something, and its story."""

    seed: int
    reason: str
    timeline: list[str]
    trace_hash: str


def run_seed(seed: int, mutant: str | None = None) -> SeedReport | Failure:
    """Run a seed for safety, then for liveness in one of its modes."""
    report = _run(Cluster, seed, mutant)
    if isinstance(report, Failure):
        return report
    return run_liveness(seed, mutant) or report


def run_liveness(seed: int, mutant: str | None = None) -> Failure | None:
    mode = SlowDisks if seed % SLOW_DISKS_EVERY == 0 else HealthyQuorum
    return _run(mode, seed, mutant)


def _run(kind: type[Cluster], seed: int, mutant: str | None) -> SeedReport | Failure | None:
    """When a run fails, repeat it with the timeline on."""

    def run(world: World) -> SeedReport | None:
        forgets = DISK_MUTANTS.get(mutant or "", frozenset())
        chance = random.Random(f"chosen limits {world.seed}")
        limits = shrunken_limits(chance) if chance.random() < 0.25 else contextlib.nullcontext()
        with planted(mutant), limits:
            return kind(world, disk_forgets=forgets).run()

    try:
        return run(World(seed))
    except (Violation, InvariantViolated, AssertionError) as first:
        world = World(seed, is_talking=True)
        reason = f"{type(first).__name__}: {first}"
        with contextlib.suppress(Violation, InvariantViolated, AssertionError):
            run(world)
            reason += " (DID NOT REPEAT: the simulation is not deterministic)"
        return Failure(seed, reason, world.timeline[-TIMELINE_LINES_MAX:], world.trace_hash())
