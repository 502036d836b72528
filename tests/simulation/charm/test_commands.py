"""Two commands in a row, at any moment, on one to five units: no acknowledged write is lost.

Replay one story with FIRST_SEED=n.
"""

import itertools
from collections.abc import Callable
from functools import partial

import pytest

from etcd_charm.cluster.conditions import Level
from etcd_charm.cluster.facts import Facts
from etcd_charm.cluster.members.leaving import Farewell, LeaveDecision, decide_leave
from etcd_charm.cluster.operations.restore.decisions import GATHER_S
from tests.kit.sweeps import FIRST_SEED, SWEEP, long_after_first
from tests.simulation.charm.machines import Rules
from tests.simulation.charm.operator import COMMANDS, Operator
from tests.simulation.charm.test_convergence import explain, is_converged, settle
from tests.simulation.charm.world import World

PAIRS = tuple(itertools.product(COMMANDS, repeat=2))
STORIES = len(PAIRS) * 5 * SWEEP
BATCH = 40


def choose_commands(seed: int) -> tuple[str, str]:
    """Return the pair of a seed: each pair comes on each number of units."""
    first, second = PAIRS[seed % len(PAIRS)]
    return first, second


def tell_pair(seed: int, rules: Rules = Rules()) -> tuple[World, Operator]:  # noqa: B008 - frozen
    """Let an operator type two commands at moments that the seed chooses."""
    world = World(
        seed,
        leader_hears_itself=seed % 2 == 0,
        announces_departures=seed % 5 != 0,
        rules=rules,
    )
    world.faults = False
    world.rereads_authorities = seed % 3 != 0
    operator = Operator(world)
    first, second = choose_commands(seed)
    for _ in range(seed // len(PAIRS) % 5 + 1):
        world.add_unit()
    if world.rng.random() < 0.5:
        settle(world)
    else:
        live(world, operator, world.rng.randrange(60))
    operator.type(first)
    live(world, operator, world.rng.choice([0, 0, 1, 3, 8, 20, 40]))
    founder = world.app.claim.unit if world.app.claim else None
    operator.type(second)
    is_deposed = founder not in {None, world.leader} and world.units[founder].is_dying
    live(world, operator, 60)
    for unit in world.staying:
        if unit.is_paused:
            while unit.name in world.open_hooks:  # an action waits for the hook that runs
                world.end(unit)
            unit.is_paused, unit.wake_at_s = False, world.now_s
    settle(world)
    if is_deposed and world.staying and not world.clusters:  # only a leader can release its claim
        assert all("bootstrap-again" in unit.last_report.message for unit in world.staying)
        operator.type("bootstrap-again")
        live(world, operator, 60)
        settle(world)
    return world, operator


def live(world: World, operator: Operator, steps: int) -> None:
    for _ in range(steps):
        world.write()
        operator.run_actions()
        world.step()


def find_fault(world: World, operator: Operator) -> str:
    """Return what is wrong in the end; a model without units cannot be wrong."""
    if not world.staying:
        return "" if not world.present else "units do not go"
    if operator.has_removed_all:
        reports = [unit.last_report for unit in world.staying]
        is_told = all(r and r.level is Level.BLOCKED and "restore" in r.message for r in reports)
        return "" if is_converged(world) or is_told else "the status does not say what helps"
    if not is_converged(world):
        return "not settled"
    lost = world.list_lost()
    return f"{len(lost)} acknowledged writes are lost" if lost else ""


@long_after_first("batch", range(-(-STORIES // BATCH)))
def test_two_commands_in_a_row_lose_nothing(batch: int) -> None:
    for seed in range(FIRST_SEED + batch * BATCH, FIRST_SEED + min(STORIES, (batch + 1) * BATCH)):
        world, operator = tell_pair(seed)
        fault = find_fault(world, operator)
        assert not fault, f"{fault}\n{explain(seed, world)}"


def test_bootstrap_again_replaces_a_founder_that_was_removed_and_deposed():
    world, operator = tell_pair(13464082)
    assert "--- bootstrap-again" in world.trace
    assert not find_fault(world, operator)


@pytest.mark.parametrize("then", ["restore cancel", "remove by force"])
@pytest.mark.long
def test_a_restore_ends_when_its_unit_leads_no_more(then: str) -> None:
    """The new leader may have the restore cancelled while its unit swaps, or lose that unit."""
    for seed in range(200):
        world = World(seed, leader_hears_itself=False, announces_departures=seed % 2 == 0)
        world.faults = False
        operator = Operator(world)
        for _ in range(3):
            world.add_unit()
        settle(world)
        assert world.leader is not None
        restorer = world.units[world.leader]
        operator.type("restore")
        live(world, operator, world.rng.randrange(5, 25))
        world.move_leadership()
        if then == "restore cancel":
            operator.type(then)
            live(world, operator, 60)
            settle(world)
            fault = find_fault(world, operator)
        else:
            world.kill_unit(restorer)
            live(world, operator, 300)
            reports = [unit.last_report for unit in world.staying]
            levels = {report.level for report in reports if report is not None}
            is_told = levels in ({Level.ACTIVE}, {Level.BLOCKED})  # the only data may be gone
            fault = "" if is_told else "nobody says what helps"
        assert not fault, f"{fault}\n{explain(seed, world)}"


def add_slow_machine(world: World, operator: Operator, boots_s: int) -> None:
    """Add a unit, and live until a minute before its machine is up."""
    world.add_unit()
    slow = world.staying[-1]
    slow.failed_hook, slow.retry_at_s = slow.boot_left[0], world.now_s + boots_s
    while world.now_s < slow.retry_at_s - 60:
        live(world, operator, 1)


@pytest.mark.long
def test_no_member_stays_stopped_for_a_machine_that_boots() -> None:
    """A unit is added at any moment of a restore, and its machine takes longer than anybody waits."""
    for seed in range(200):
        world = World(seed, leader_hears_itself=False, announces_departures=seed % 2 == 0)
        world.faults = False
        operator = Operator(world)
        for _ in range(3):
            world.add_unit()
        settle(world)
        operator.type("restore")
        live(world, operator, world.rng.randrange(40))
        if world.app.restore is not None and not world.app.restore.gathers:
            continue  # members stop at once for what an earlier charm began
        add_slow_machine(world, operator, GATHER_S // 2)
        serving = [cluster for cluster in world.clusters if cluster.accepts_writes()]
        assert serving, explain(seed, world)


@pytest.mark.long
def test_a_rebuild_does_not_wait_for_a_machine_that_boots() -> None:
    """A unit is added at any moment of a rebuild. It has no log that could be the freshest."""
    for seed in range(200):
        world = World(seed, leader_hears_itself=False, announces_departures=seed % 2 == 0)
        world.faults = False
        operator = Operator(world)
        for _ in range(3):
            world.add_unit()
        settle(world)
        for unit in world.staying[1:]:
            world.kill_unit(unit)
        live(world, operator, 5)
        world.rebuild()
        live(world, operator, world.rng.randrange(10))
        add_slow_machine(world, operator, GATHER_S)
        serving = [cluster for cluster in world.clusters if cluster.accepts_writes()]
        assert serving, explain(seed, world)


@pytest.mark.long
def test_a_rebuild_lets_no_unit_leave_with_the_only_log() -> None:
    """The survivors are replaced by a new unit, before the rebuild or at any moment of it."""
    for seed in range(48):
        world = World(seed, leader_hears_itself=False, announces_departures=seed % 2 == 0)
        world.faults = False
        operator = Operator(world)
        for _ in range(world.rng.choice([2, 3, 5])):
            world.add_unit()
        settle(world)
        world.write()
        while world.clusters[-1].has_quorum():
            world.kill_unit(world.rng.choice(world.staying))
        survivors, new = world.staying, world.add_unit()
        while seed % 3 and world.leader != new.name:
            world.move_leadership()
        live(world, operator, 40)
        commands = [world.rebuild, *(partial(world.remove_unit, unit) for unit in survivors)]
        for command in world.rng.sample(commands, len(commands)):
            command()
            live(world, operator, world.rng.choice([0, 3, 8, 20]))
        if world.leader == new.name:
            settle(world)
            assert is_converged(world), explain(seed, world)
        live(world, operator, 300)
        assert world.app.rebuild is None, explain(seed, world)
        assert not world.list_lost(), explain(seed, world)


def test_whoever_comes_after_the_only_member_is_told_that_a_snapshot_helps() -> None:
    """The founder went before anything but its claim was recorded."""
    world = World(0, leader_hears_itself=False)
    world.faults = False
    founder = world.add_unit()
    while not world.clusters:
        assert world.step()
    world.remove_unit(founder)
    settle(world)
    assert not world.present
    assert not world.app.cluster_id
    successor = world.add_unit()
    settle(world)
    assert successor.last_report is not None
    assert successor.last_report.level is Level.BLOCKED
    assert "restore a snapshot" in successor.last_report.message


def forget_living_units(facts: Facts) -> LeaveDecision:
    """The last member stops, although other units are still booting."""
    if facts.view is not None and len(facts.view.members) == 1:
        return LeaveDecision(Farewell.STOP)
    return decide_leave(facts)


def leave_before_the_record(facts: Facts) -> LeaveDecision:
    """A restorer stops as soon as it is removed, recorded or not."""
    return (
        LeaveDecision(Farewell.STOP) if facts.record.restore is not None else decide_leave(facts)
    )


@long_after_first(
    ("mutant", "commands"),
    [
        (forget_living_units, ("add-unit", "remove-unit leader")),
        (leave_before_the_record, ("restore", "remove-unit leader")),
    ],
)
def test_the_stories_notice_a_planted_fault(
    mutant: Callable[[Facts], LeaveDecision], commands: tuple[str, str]
) -> None:
    seeds = [seed for seed in range(20_000) if choose_commands(seed) == commands]
    assert any(find_fault(*tell_pair(seed, Rules(decide_leave=mutant))) for seed in seeds)
