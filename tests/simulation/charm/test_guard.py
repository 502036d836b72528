"""The guard holds when the charm's records are wrong, and when another decision is."""

from dataclasses import replace

import pytest

from etcd_charm.cluster import plan
from etcd_charm.cluster.damage import Cause, Damage
from etcd_charm.cluster.members import guard
from etcd_charm.cluster.steps import BeginRepair, RemoveMember, RestartMember, SetDataAside
from tests.kit.sweeps import SWEEP, list_seeds, long_after_first
from tests.simulation.charm.test_convergence import explain, is_converged, settle
from tests.simulation.charm.world import World


def deploy(seed):
    """Return one to five units. Of three or more, so many are paused that none can be spared."""
    world = World(seed, leader_hears_itself=seed % 2 == 0)
    world.faults = False
    for _ in range(1 + seed % 5):
        world.add_unit()
    settle(world)
    for unit in world.rng.sample(world.staying, (len(world.staying) - 1) // 2):
        unit.is_paused = True
    run_hooks(world)
    return world


def run_hooks(world):
    for _ in range(5):
        for unit in world.staying:
            unit.boot_left.append("update-status")
        for _ in range(20):
            world.write()
            world.step()


def lose_token_files(world, _):
    for unit in world.staying:
        unit.has_token_file = False
    run_hooks(world)
    for unit in world.staying:
        unit.has_token_file = True


def propose_harm(world, monkeypatch):
    propose = plan._propose

    def go_wrong(facts):
        if facts.member is None:
            return propose(facts)
        other = world.rng.choice([one for one in facts.view.members if one.is_reachable])
        steps = [
            RestartMember(facts.wanted),
            SetDataAside("by mistake"),
            BeginRepair(facts.member.member_id, Damage(Cause.DAMAGED)),
            RemoveMember(other.member_id, "by mistake"),
        ]
        return replace(propose(facts), steps=(world.rng.choice(steps),))

    with monkeypatch.context() as patch:
        patch.setattr(plan, "_propose", go_wrong)
        world.configure()
        run_hooks(world)


@long_after_first("trouble", [lose_token_files, propose_harm])
def test_the_cluster_keeps_its_members_and_its_quorum(trouble, monkeypatch):
    for seed in list_seeds(10 * SWEEP):
        world = deploy(seed)
        members = set(world.clusters[0].members)
        trouble(world, monkeypatch)
        assert world.clusters[0].has_quorum(), explain(seed, world)
        for unit in world.staying:
            unit.is_paused = False
        run_hooks(world)
        settle(world)
        assert is_converged(world), explain(seed, world)
        assert set(world.clusters[0].members) == members


@long_after_first("trouble", [lose_token_files, propose_harm])
def test_the_invariant_fails_without_the_guard(trouble, monkeypatch):
    world = deploy(2)
    monkeypatch.setattr(guard, "find_objection", lambda *_: "")
    with pytest.raises(AssertionError, match=r"costs the quorum|moves the data"):
        trouble(world, monkeypatch)
