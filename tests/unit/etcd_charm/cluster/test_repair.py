"""Single decisions of a repair, and how damage is recognised. `simulation/charm` has whole repairs."""

import json
from dataclasses import replace

import pytest
from ops import testing

from etcd_charm.cluster.damage import Cause, Damage, Repairs
from etcd_charm.cluster.facts import DataState, MemberId, Turn
from etcd_charm.cluster.members.leaving import Farewell, decide_leave
from etcd_charm.cluster.plan import decide
from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.steps import BeginRepair, RemoveMember, SetDataAside
from etcd_charm.workload.engines import etcd_crashes
from etcd_charm.workload.machine import damage_file
from etcd_charm.workload.machine.state import StateStore
from etcd_charm.workload.machine.storage import DataDirectory
from tests.kit.charm_facts import make_engine
from tests.unit.etcd_charm.cluster.test_decisions import ME, facts, member, view
from tests.unit.etcd_charm.conftest import peer_bag
from tests.unit.etcd_charm.workload.test_workload_files import paths

__all__ = ["paths"]

DAMAGED = make_engine(data=DataState.DAMAGED, damage=Damage(Cause.DAMAGED))
DOWN = member(0, is_reachable=False)


def list_steps(engine, *members, **changes):
    known = facts(1, 2, engine=engine, view=view(*members), turn=Turn(ME, 1), **changes)
    return [type(step) for step in decide(known).steps]


@pytest.mark.parametrize("engine", [DAMAGED, make_engine()])
def test_removes_the_member_in_its_turn_before_any_data_moves(engine):
    assert list_steps(engine, DOWN, member(1), member(2)) == [BeginRepair, RemoveMember]
    assert list_steps(engine, DOWN, member(1), member(2), turn_done=1) == []
    assert list_steps(DAMAGED, member(1), member(2)) == [SetDataAside]


@pytest.mark.parametrize(
    "fault", [{"is_reachable": False}, {"is_cut_off": True}, {"is_full": True}]
)
def test_needs_a_healthy_majority_without_the_suspect(fault):
    assert list_steps(DAMAGED, member(0), member(1), member(2, **fault)) == []


def test_does_not_count_a_diverged_member_as_healthy():
    assert list_steps(DAMAGED, DOWN, member(1), member(2), diverged={MemberId(102)}) == []


def test_never_repairs_unmounted_storage():
    assert list_steps(make_engine(data=DataState.UNMOUNTED), DOWN, member(1), member(2)) == []


@pytest.mark.parametrize(("engine", "turn_done"), [("raftkv", 0), ("etcd", 1)])
def test_yields_the_turn_only_where_a_second_damaged_voter_blocks_the_rejoin(engine, turn_done):
    known = facts(
        *(1, 2, 3, 4),
        settings=Settings(engine=engine),
        engine=make_engine(repairs=Repairs(is_under_way=True)),
        view=view(member(1), member(2), member(3), member(4, is_reachable=False)),
        turn=Turn(ME, 1),
    )
    assert decide(known).turn_done == turn_done


def test_the_last_copy_does_not_leave_although_it_is_damaged():
    known = facts(1, engine=DAMAGED, is_dying=True, view=view(DOWN, has_quorum=False))
    assert decide_leave(replace(known, units_alive={"etcd/1"})).farewell is Farewell.RETRY


def test_check_consistency_replaces_nobody_without_a_majority(bench):
    b = bench()
    state = b.found()
    b.engine.cluster.found("etcd1", "https://10.0.0.1:2380")
    b.engine.hashes["https://10.0.0.1:2379"] = 6
    with pytest.raises(testing.ActionFailed, match="No majority agrees") as failure:
        b.run(b.context.on.action("check-consistency"), state)
    assert "diverged" not in peer_bag(failure.value.state)


def test_what_a_failed_start_leaves_is_no_data(paths):
    data = DataDirectory(paths, StateStore(paths.memory))
    directory = data.create("token", None)
    (directory / "member/wal").mkdir(parents=True)
    (directory / damage_file.NEEDS_REPAIR).touch()
    assert data.read_state("token", None) is DataState.NEW


@pytest.mark.parametrize(
    ("record", "cause"),
    [
        ({"version": 1, "reason": "outdated", "detail": ""}, Cause.OUTDATED),
        ({"version": 2, "reason": "outdated", "detail": ""}, None),
        ({"version": 1, "reason": "bored", "detail": ""}, None),
        ([], None),
    ],
)
def test_reads_only_known_reasons(tmp_path, record, cause):
    (tmp_path / "member").mkdir()
    (tmp_path / damage_file.NEEDS_REPAIR).write_text(json.dumps(record))
    assert damage_file.read(tmp_path) == (cause and Damage(cause))
    (tmp_path / damage_file.DIVERGED).touch()
    assert damage_file.read(tmp_path) == Damage(cause or Cause.DIVERGED)


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        (
            '{"level":"fatal","msg":"discovery failed","error":"walpb: crc mismatch"}',
            Cause.DAMAGED,
        ),
        ("panic: tocommit(90) is out of range [lastIndex(3)].", Cause.OUTDATED),
        ('{"level":"warn","request":"key:\\"walpb: crc mismatch\\""}', None),
        ('{"level":"fatal","msg":"discovery failed","error":"permission denied"}', None),
        ('{"level":"panic","msg":"failed to open database","error":"no space left"}', None),
    ],
)
def test_recognises_damage_only_in_the_reason_of_an_etcd_crash(line, cause):
    damage = etcd_crashes.find_damage([["starting", line], ["starting"]])
    assert (damage and damage.cause) == cause
