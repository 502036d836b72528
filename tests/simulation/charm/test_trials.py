"""A fault of the machine or the network is no fault of the build that is on trial."""

import pytest

from etcd_charm.cluster.operations.trial.state import RETRIES
from tests.simulation.charm.executor_model import GOOD
from tests.simulation.charm.interruptions import NEXT, deploy, pass_time
from tests.simulation.charm.operated_model import OperatedModel
from tests.simulation.charm.stories import step_until
from tests.simulation.charm.test_upgrades import COMPILED, read_codes
from tests.unit.etcd_charm.workload.test_compiled_builds import write_compiled

LONG = pytest.mark.long


@pytest.fixture
def model(tmp_path):
    made = OperatedModel(0, tmp_path)
    with made.patch():
        yield made


def change_to_compiled(model, units, version=COMPILED):
    deploy(model, units)
    for machine in model.machines:
        write_compiled(machine.paths.wheelhouse, version)
    model.refresh(NEXT)
    return model.agents[f"etcd/{units - 1}"]


def fill_data_disk(model, agent):
    model.fill_disk(agent)
    agent.machine.has_own_root = True


def await_postponement(model, agent):
    step_until(model, lambda: "engine-postponed" in agent.bag and model.in_trial is None)


@pytest.mark.parametrize(
    ("units", "fault", "cause"),
    [
        (1, fill_data_disk, "the data disk was full"),
        pytest.param(3, fill_data_disk, "the data disk was full", marks=LONG),
        pytest.param(3, OperatedModel.cut_off, "the member could not reach a quorum", marks=LONG),
    ],
)
def test_an_interrupted_change_names_its_cause_and_is_tried_again(model, units, fault, cause):
    agent = change_to_compiled(model, units)
    model.in_trial = lambda one: fault(model, one)
    await_postponement(model, agent)
    starts = agent.machine.starts
    pass_time(model, 60)
    assert agent.machine.starts == starts
    assert cause in agent.status.message
    assert cause in model.app_status.message
    model.heal()
    step_until(model, lambda: model.list_versions() == [COMPILED] * units and model.is_healthy())


def test_a_full_root_disk_postpones_the_test_beside_the_member(model):
    agent = change_to_compiled(model, 1)
    model.scratch_bytes = 100 << 20
    await_postponement(model, agent)
    assert "the root disk had too little free space" in agent.status.message
    assert (model.list_versions(), agent.machine.starts) == ([GOOD], 1)
    model.scratch_bytes = 0
    step_until(model, lambda: model.list_versions() == [COMPILED])


def test_after_three_retries_a_person_decides(model):
    agent, trials = change_to_compiled(model, 1), 0
    while "failed" not in agent.status.message:
        model.in_trial, trials = lambda one: fill_data_disk(model, one), trials + 1
        step_until(model, lambda: model.in_trial is None)
        model.heal()
        assert trials <= 1 + RETRIES
    pass_time(model, 120)
    assert (trials, model.list_versions()) == (1 + RETRIES, [GOOD])
    assert (
        "interrupted 4 times: the data disk was full; resume-refresh" in model.app_status.message
    )
    assert not model.run_on_leader("resume-refresh")
    step_until(model, lambda: model.list_versions() == [COMPILED])


@pytest.mark.parametrize("defect", ["fails.late", pytest.param("hangs.late", marks=LONG)])
def test_a_compiled_build_that_fails_is_dropped_with_a_note(model, defect):
    agent = change_to_compiled(model, 1, f"{NEXT}+{defect}")
    model.rest()
    assert (model.list_versions(), read_codes(model)) == ([NEXT], {"healthy"})
    assert agent.status.name == "active"
    assert "runs interpreted: the compiled engine failed (" in agent.status.message


def test_a_stop_during_a_trial_stands_and_is_no_verdict(model):
    agent = change_to_compiled(model, 1)
    model.in_trial = model.stop_by_hand
    step_until(model, lambda: model.in_trial is None)
    pass_time(model, 60)
    assert agent.status.message.startswith("stopped by hand")
    assert not agent.actor.is_running
    assert not model.run_action(agent, "resume", {})
    step_until(model, lambda: model.list_versions() == [COMPILED])


def test_a_return_to_the_compiled_build_is_no_rollback(model):
    agent = change_to_compiled(model, 1)
    for value, version in ((True, COMPILED), (False, NEXT), (True, COMPILED)):
        model.configure("compiled-engine", value)
        model.step()
        assert "upgrading to" in model.app_status.message
        assert "rollback" not in agent.status.message
        model.rest()
        assert model.list_versions() == [version]
