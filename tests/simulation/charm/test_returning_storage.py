"""Storage of lost units comes back with new ones, before, during and after rebuilds.

A seed is one story. No data that a rebuild gave up starts again, no voter's data is called lost, and in
the end the cluster is healthy, after one more rebuild at most. Replay one with FIRST_SEED=n.
"""

from unittest import mock

import pytest

from etcd_charm.cluster.facts import Facts
from etcd_charm.cluster.members import membership
from etcd_charm.cluster.operations.rebuild.decisions import GIVEN_UP, describe_hold, find_obstacle
from tests.kit.sweeps import FIRST_SEED, long_after_first
from tests.simulation.charm.actors import Unit
from tests.simulation.charm.returning_world import ReturningWorld
from tests.simulation.charm.test_convergence import SEEDS, explain, is_converged

LINES = 12
CALM_STEPS = 1000
BATCH = 5


def calm_down(world: ReturningWorld, steps: int = CALM_STEPS) -> None:
    for _ in range(steps):
        is_idle = not world.open_hooks and not any(map(world.due_hook, world.present))
        if (is_idle and is_converged(world)) or not world.step():
            return
        world.write()


def list_voters(world: ReturningWorld) -> list[Unit]:
    """Return the units that have the data of a voter, whether it runs or not."""
    voters = {m.member_id for m in world.cluster.members.values() if not m.is_learner}
    return [unit for unit in world.present if unit.member_id in voters]


def lose_units(world: ReturningWorld) -> None:
    """Remove units by force. One voter stays, or comes back at once, maybe behind an empty unit."""
    kept = world.rng.choice(list_voters(world))
    is_total = world.rng.random() < 0.25
    for unit in world.present:
        if is_total or (unit is not kept and world.rng.random() < 0.6):
            world.kill_unit(unit)
    if is_total:
        if world.rng.random() < 0.5:
            world.add_unit()
        world.attach(kept)


def tell_story(seed: int) -> None:
    world = ReturningWorld(seed, votes_elsewhere=seed % 4 < 2)
    rng = world.rng
    for _ in range(rng.choice([3, 3, 5])):
        world.add_unit()
    calm_down(world)
    for _ in range(LINES):
        happening, is_rebuilding = rng.random(), world.app.rebuild is not None
        if happening < 0.25 and not is_rebuilding:
            lose_units(world)
        elif happening < 0.6 and world.list_detached():
            world.attach(rng.choice(world.list_detached()))
        elif happening < 0.85 and not is_rebuilding and not world.cluster.has_quorum():
            world.rebuild()
        elif happening < 0.9 and len(world.staying) < 5:
            world.add_unit()
        else:
            world.move_leadership()
        calm_down(world, rng.choice([0, 5, 40, 200]))
    world.faults = False
    calm_down(world)
    if not world.cluster.has_quorum():
        assert world.leader is not None
        obstacle = find_obstacle(world.read_facts(world.units[world.leader]))
        assert not obstacle, explain(seed, world)
        world.rebuild()
        calm_down(world)
    assert is_converged(world), explain(seed, world)


@long_after_first("batch", range(-(-SEEDS // BATCH)))
def test_storage_that_comes_back_makes_no_second_cluster(batch: int) -> None:
    for seed in range(FIRST_SEED + batch * BATCH, FIRST_SEED + min(SEEDS, (batch + 1) * BATCH)):
        try:
            tell_story(seed)
        except AssertionError as fault:
            raise AssertionError(f"seed {seed}") from fault


def hold_no_returned_storage(facts: Facts) -> str:
    reason = describe_hold(facts)
    return "" if reason == GIVEN_UP else reason


@pytest.mark.parametrize(
    ("owner", "name", "planted", "fault"),
    [
        (membership, "describe_hold", hold_no_returned_storage, "starts on data given up"),
        (Facts, "has_unlisted_data", False, "no unit has the data"),
    ],
)
@pytest.mark.long
def test_the_stories_notice_what_is_planted(
    owner: object, name: str, planted: object, fault: str
) -> None:
    with mock.patch.object(owner, name, planted), pytest.raises(AssertionError, match=fault):
        list(map(tell_story, range(200)))
