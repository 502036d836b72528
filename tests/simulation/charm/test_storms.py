"""Up to six units on which one kind of thing happens often: which one, the seed says.

Stories of `test_convergence` have a little of everything. Here operators rotate authorities beside
restores, switch TLS and users on and off beside failing hooks, or remove all units but one.
Replay a story with FIRST_SEED=n.
"""

import random
from collections.abc import Callable

from tests.kit.sweeps import SWEEP, list_seeds, long_after_first
from tests.simulation.charm.test_convergence import (
    can_be_rebuilt,
    can_lose_one,
    explain,
    is_converged,
    is_lost,
    settle,
)
from tests.simulation.charm.world import World

SEEDS = 25 * SWEEP
FAILED_ONCE = (58, 268, 335, 446, 488, 573, 74146)
RATES = (0.0, 0.005, 0.02, 0.05)
UNITS_MAX = 6


def remove_one(world: World) -> None:
    if len(world.staying) > 1:
        world.remove_unit(world.rng.choice(world.staying))


def lose_one(world: World, lose: Callable[..., None]) -> None:
    if can_lose_one(world):
        lose(world.rng.choice(world.staying))


HAPPENINGS: dict[str, Callable[[World], object]] = {
    "add": lambda world: len(world.staying) < UNITS_MAX and world.add_unit(),
    "remove": remove_one,
    "kill": lambda world: lose_one(world, world.kill_unit),
    "lose data": lambda world: lose_one(world, world.lose_data),
    "reboot": lambda world: world.reboot(world.rng.choice(world.staying)),
    "lead": World.move_leadership,
    "restore": World.restore,
    "rotate": World.rotate,
    "port": lambda world: world.configure(port=2380 + world.hooks_run % 100),
    "tls": lambda world: world.configure(tls=not world.settings.tls),
    "users": lambda world: world.configure(auth_enabled=not world.settings.auth_enabled),
}


def choose_happening(rng: random.Random, rates: dict[str, float]) -> str:
    """Return what happens now; mostly nothing but hooks."""
    return next((name for name, rate in rates.items() if rng.random() < rate), "")


def tell_storm(seed: int) -> World:
    world = World(seed, leader_hears_itself=seed % 2 == 0, announces_departures=seed % 5 != 0)
    world.rereads_authorities = seed % 3 != 0
    rng = world.rng
    for _ in range(rng.choice([3, 5, 5])):
        world.add_unit()
    rates = {name: rng.choice(RATES) for name in HAPPENINGS}
    for _ in range(rng.choice([150, 400])):
        happening = choose_happening(rng, rates)
        if happening:
            HAPPENINGS[happening](world)
        else:
            world.write()
            world.step()
    world.faults = False
    while rates["remove"] > RATES[1] and len(world.staying) > 1:
        remove_one(world)
        for _ in range(rng.choice([0, 0, 3, 20])):
            world.write()
            world.step()
    settle(world)
    if can_be_rebuilt(world):
        world.rebuild()
        settle(world)
    return world


@long_after_first("seed", [*FAILED_ONCE, *list_seeds(SEEDS)])
def test_whatever_happens_often_the_units_agree_in_the_end(seed: int) -> None:
    world = tell_storm(seed)
    assert is_converged(world) or is_lost(world), explain(seed, world)
    assert is_lost(world) or not world.list_lost(), explain(seed, world)


@long_after_first("seed", list_seeds(SEEDS // 5))
def test_a_snapshot_with_users_is_restored_in_plain_http(seed: int) -> None:
    """An earlier charm left auth on, as does a restore that was prepared before the option changed."""
    world = World(seed, leader_hears_itself=seed % 2 == 0)
    world.faults = False
    world.configure(tls=False)
    for _ in range(1 + seed % 3):
        world.add_unit()
    settle(world)
    world.restore()
    for unit in world.staying:
        unit.snapshot_has_auth = True
    settle(world)
    assert len(world.clusters) == 2
    assert is_converged(world), explain(seed, world)


@long_after_first("seed", list_seeds(SEEDS // 5))
def test_units_that_lost_their_data_and_the_quorum_can_be_removed(seed: int) -> None:
    world = World(seed, leader_hears_itself=seed % 2 == 0)
    world.faults = False
    for _ in range(2 + seed % 3):
        world.add_unit()
    settle(world)
    world.write()
    lost = world.rng.sample(world.staying, (len(world.staying) + 1) // 2)
    for unit in lost:
        world.lose_data(unit)
    for unit in lost:
        world.remove_unit(unit)
    settle(world)
    assert all(unit.is_dead for unit in lost), explain(seed, world)
    world.rebuild()
    settle(world)
    assert is_converged(world), explain(seed, world)
    assert not world.list_lost(), explain(seed, world)


@long_after_first("seed", list_seeds(SEEDS // 5))
def test_the_only_copy_does_not_leave_units_that_lost_their_data(seed: int) -> None:
    world = World(seed, leader_hears_itself=seed % 2 == 0)
    world.faults = False
    for _ in range(3 + seed % 3):
        world.add_unit()
    settle(world)
    world.write()
    holder = next(unit for unit in world.staying if unit.name != world.leader)
    for unit in world.staying:
        if unit is not holder:
            world.lose_data(unit)
    world.remove_unit(holder)
    for _ in range(400):
        world.step()
    assert not holder.is_dead, explain(seed, world)
    world.rebuild()
    settle(world)
    assert is_converged(world), explain(seed, world)
    assert not world.list_lost(), explain(seed, world)
