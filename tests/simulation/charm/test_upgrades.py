"""Upgrades and restarts on the real executor: no engine and no option takes the cluster down."""

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from etcd_charm.workload.engines.builds import read_version
from tests.simulation.charm.executor_model import GOOD, ExecutorModel
from tests.simulation.charm.fake_systemd import SERVICE
from tests.simulation.charm.stories import judge, step_until
from tests.simulation.charm.whole_model import describe
from tests.unit.etcd_charm.workload.test_compiled_builds import FITTING, TOO_NEW, write_compiled

NEXT = "0.3.0"
COMPILED = f"{NEXT}+compiled"
UNCHECKED = {"check-health-of-refreshed-units": False}
DEFECTS = ("crashes", "hangs", "fails")
LONG = pytest.mark.long
Deploy = Callable[..., ExecutorModel]


@pytest.fixture
def deploy(tmp_path: Path) -> Iterator[Deploy]:
    def make(units: int, seed: int = 0) -> ExecutorModel:
        model = ExecutorModel(seed, tmp_path)
        stack.enter_context(model.patch())
        for _ in range(units):
            model.add_unit()
        model.rest()
        assert model.is_healthy(), describe(model)
        return model

    with ExitStack() as stack:
        yield make


def read_codes(model: ExecutorModel) -> set[str]:
    """Return the application's conditions, as `status-detail` lists them."""
    assert not model.run_on_leader("status-detail")
    rows = json.loads(model.agents[model.leader].context.action_results["json"])
    return {row["code"] for row in rows["app"]}


def change_to(model: ExecutorModel, version: str) -> None:
    model.refresh(version)
    model.rest()


def assert_runs(model: ExecutorModel, version: str) -> None:
    assert model.list_versions() == [version] * len(model.agents), describe(model)
    assert model.app_status.name == "active", describe(model)
    judge(model)


def assert_halted(model: ExecutorModel) -> None:
    assert model.list_versions() == [GOOD] * len(model.agents), describe(model)
    assert model.app_status.name == "blocked", describe(model)
    assert f"juju refresh etcd --path <charm of {GOOD}>" in model.app_status.message
    assert read_codes(model) == {"upgrade-failed", "healthy"}
    assert not model.run_on_leader("health")


def is_on_trial(model: ExecutorModel) -> bool:
    return any(one.paths.find_trial_file(SERVICE).exists() for one in model.machines)


@pytest.mark.parametrize(
    ("units", "defects"), [(1, DEFECTS), pytest.param(3, DEFECTS, marks=LONG)]
)
def test_a_broken_engine_reaches_one_member_at_most(
    deploy: Deploy, units: int, defects: tuple[str, ...]
) -> None:
    model = deploy(units)
    for defect in defects:
        late = 3 if defect == "crashes" else 2  # a crash is repeated without the sandbox
        for version, restarts in ((f"{NEXT}+{defect}", 0), (f"{NEXT}+{defect}.late", late)):
            before = [one.starts for one in model.machines]
            change_to(model, version)
            assert_halted(model)
            starts = [one.starts - n for one, n in zip(model.machines, before, strict=True)]
            assert starts == [0] * (units - 1) + [restarts]
    model.reboot()
    model.rest()
    assert_halted(model)
    change_to(model, GOOD)
    assert_runs(model, GOOD)


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=LONG) for n in range(1, 10))])
@pytest.mark.parametrize(
    "defect", ["fails", *(pytest.param(name, marks=LONG) for name in ("crashes", "hangs"))]
)
def test_a_reboot_of_all_machines_starts_the_engine_that_worked(
    deploy: Deploy, defect: str, seed: int
) -> None:
    model = deploy(3, seed)
    model.refresh(f"{NEXT}+{defect}.late")
    model.loses_power = lambda: is_on_trial(model)
    for _ in range(model.rng.randrange(8) if seed else 0):
        model.step()
    if seed:
        model.reboot()
    model.rest()
    assert defect == "crashes" or "--- all machines reboot" in model.trace
    assert_halted(model)


@pytest.mark.long
def test_an_upgrade_pauses_where_the_operator_wants(deploy: Deploy) -> None:
    model = deploy(3)
    assert not model.run_on_leader("pre-refresh-check")
    assert "no upgrade is under way" in model.run_on_leader("resume-refresh")
    model.configure("pause-after-unit-refresh", "all")
    change_to(model, NEXT)
    model.reboot()
    for versions in ([GOOD, GOOD, NEXT], [GOOD, NEXT, NEXT]):
        model.rest()
        assert model.list_versions() == versions, "the Raft leader is last"
        assert "upgrade-paused" in read_codes(model)
        assert "under way" in model.run_on_leader("pre-refresh-check")
        assert not model.run_on_leader("resume-refresh")
    model.rest()
    assert_runs(model, NEXT)
    model.configure("pause-after-unit-refresh", "first")
    change_to(model, GOOD)
    assert model.list_versions() == [NEXT, NEXT, GOOD]
    change_to(model, NEXT)
    assert_runs(model, NEXT)
    change_to(model, GOOD)
    assert not model.run_on_leader("resume-refresh")
    model.rest()
    assert_runs(model, GOOD)


def test_a_failed_upgrade_is_tried_again_and_can_be_forced(deploy: Deploy) -> None:
    model = deploy(1)
    (machine,) = model.machines
    change_to(model, f"{NEXT}+fails.late")
    starts = machine.starts
    assert not model.run_on_leader("resume-refresh")
    model.rest()
    assert_halted(model)
    assert machine.starts == starts + 2
    assert not model.run_on_leader("resume-refresh", UNCHECKED)
    model.rest()
    assert "internal errors (put: raftkv: KeyError)" in model.run_on_leader("health")
    model.rest()
    model.run_hook(model.agents[model.leader], "update_status")
    assert read_codes(model) == {"internal-errors"}
    change_to(model, GOOD)
    assert_runs(model, GOOD)


def test_a_member_that_crashes_takes_a_new_engine_without_a_quorum(deploy: Deploy) -> None:
    model = deploy(1)
    change_to(model, f"{NEXT}+crashes")
    assert not model.run_on_leader("resume-refresh", UNCHECKED)
    model.rest()
    assert_halted(model)
    (machine,) = model.machines
    machine.stop()
    machine.version, machine.defect = GOOD, "crashes"  # its data has met a bug
    model.refresh(NEXT)
    step_until(model, lambda: model.list_versions() == [NEXT])
    model.rest()
    assert_runs(model, NEXT)


def test_an_engine_that_has_changed_the_format_stays_and_says_so(deploy: Deploy) -> None:
    model = deploy(1)
    change_to(model, f"{NEXT}+migrates.late")
    assert model.list_versions() == [model.version]
    assert "the former engine refuses the data" in model.app_status.message


def test_no_unit_joins_with_an_engine_that_has_failed(deploy: Deploy) -> None:
    model = deploy(1)
    change_to(model, f"{NEXT}+fails")
    model.add_unit()
    model.rest()
    assert model.list_versions() == [GOOD]
    change_to(model, GOOD)
    assert_runs(model, GOOD)


def test_an_upgraded_member_that_begins_to_fail_halts_the_rollout(deploy: Deploy) -> None:
    model = deploy(2)
    model.configure("pause-after-unit-refresh", "first")
    change_to(model, NEXT)
    model.machines[1].defect, model.machines[1].internal_errors = "fails", 5
    model.run_hook(model.agents[model.machines[1].actor.name], "update_status")
    model.configure("pause-after-unit-refresh", "none")
    model.rest()
    assert model.list_versions() == [GOOD, NEXT]
    assert "internal-errors" in read_codes(model)


@pytest.mark.long
def test_a_fatal_option_stays_with_one_member_through_a_reboot(deploy: Deploy) -> None:
    model = deploy(3)
    model.configure("memory-limit", "129M")
    step_until(model, lambda: len(model.list_versions()) == 2)
    model.reboot()
    for _ in range(30):
        model.step()
        assert len(model.list_versions()) == 2
    model.configure("memory-limit", "")
    step_until(model, model.is_healthy)


@pytest.mark.long
def test_members_restart_one_at_a_time_after_an_update_of_the_system(deploy: Deploy) -> None:
    model = deploy(3)
    for agent in model.agents.values():
        assert SERVICE in agent.machine.paths.needrestart.read_text()
        agent.machine.has_old_libraries = True
        agent.due.append("update_status")
    before = [one.starts for one in model.machines]
    model.rest()
    assert [one.starts - 1 for one in model.machines] == before
    assert_runs(model, GOOD)


def test_rejects_an_engine_that_cannot_restart_on_its_own_data(deploy: Deploy) -> None:
    model = deploy(1)
    change_to(model, f"{NEXT}+forgets")
    assert_halted(model)
    assert "pre-flight test: after a crash, it does not start" in model.app_status.message


def test_keeps_the_previous_engine_and_no_older_one(deploy: Deploy) -> None:
    model = deploy(1)
    (machine,) = model.machines
    for version in (NEXT, "0.4.0"):
        change_to(model, version)
    model.run_hook(model.agents[model.leader], "update_status")
    builds = (path for path in machine.paths.engines.iterdir() if not path.is_symlink())
    assert sorted(map(read_version, builds)) == [NEXT, "0.4.0"]
    assert read_version(machine.paths.engines / "previous") == NEXT


def test_reports_a_rollback_and_keeps_the_newer_version_until_it_ends(deploy: Deploy) -> None:
    model = deploy(2)
    model.configure("pause-after-unit-refresh", "all")
    change_to(model, "0.1.0")
    assert model.list_versions() == [GOOD, "0.1.0"]
    assert model.app_status.message.startswith("paused the rollback to 0.1.0 (1 of 2 units done)")
    assert "rollback to 0.1.0 pending" in model.agents["etcd/0"].status.message
    assert {agent.version for agent in model.agents.values()} == {GOOD}
    assert not model.run_on_leader("resume-refresh")
    model.rest()
    assert_runs(model, "0.1.0")
    assert {agent.version for agent in model.agents.values()} == {"0.1.0"}


@pytest.mark.parametrize(
    "defect",
    ["fails.late", *(pytest.param(one, marks=LONG) for one in ("crashes", "crashes.late"))],
)
def test_units_with_different_builds_finish_a_rollout(deploy: Deploy, defect: str) -> None:
    model = deploy(3)
    wheels = (f"{NEXT}+{defect}", FITTING), (COMPILED, TOO_NEW), (COMPILED, FITTING)
    for machine, wheel in zip(model.machines, wheels, strict=True):
        write_compiled(machine.paths.wheelhouse, *wheel)
    change_to(model, NEXT)
    assert model.list_versions() == [NEXT, NEXT, COMPILED], describe(model)
    assert read_codes(model) == {"healthy"}
    judge(model)


@LONG
def test_an_option_forces_the_interpreted_build(deploy: Deploy) -> None:
    model = deploy(3)
    for machine in model.machines:
        write_compiled(machine.paths.wheelhouse, COMPILED)
    change_to(model, NEXT)
    assert_runs(model, COMPILED)
    model.configure("pause-after-unit-refresh", "first")
    for value, version, undo in ((False, NEXT, "true"), (True, COMPILED, "false")):
        model.configure("compiled-engine", value)
        model.rest()
        assert f"juju config etcd compiled-engine={undo}" in model.app_status.message
        assert not model.run_on_leader("resume-refresh")
        model.rest()
        assert_runs(model, version)


@LONG
def test_a_rollout_halts_if_both_builds_fail(deploy: Deploy) -> None:
    model = deploy(3)
    for machine in model.machines:
        write_compiled(machine.paths.wheelhouse, f"{NEXT}+crashes.late")
    change_to(model, f"{NEXT}+fails.late")
    assert_halted(model)
    assert f"upgrade to {NEXT}+fails.late failed" in model.app_status.message
