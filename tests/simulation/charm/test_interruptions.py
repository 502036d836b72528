"""Each operation survives each interruption in each of its phases, on the real executor."""

from dataclasses import replace

import pytest

from etcd_charm.cluster.interfaces import access_changes
from etcd_charm.cluster.manual_work import ManualWork
from etcd_charm.cluster.operations import dispatch
from etcd_charm.cluster.operations.rebuild import state as rebuild
from etcd_charm.cluster.operations.restore import decisions as restore
from etcd_charm.cluster.steps import AppWrites
from tests.kit.sweeps import FIRST_SEED
from tests.simulation.charm.interruptions import CASES, STORIES, begin, interrupt
from tests.simulation.charm.whole_model import Fault, describe


def sweep(name, cases, folder, seed):
    story, faults = STORIES[name], []
    with begin(story, folder, seed) as model:
        for case in cases:
            with model.branch():
                try:
                    interrupt(model, story, case)
                except Fault as fault:
                    faults.append(f"{name}, {case}: {fault}\n{describe(model)}")
    return faults


@pytest.mark.long
@pytest.mark.parametrize("name", STORIES)
def test_every_interruption_of_a_phase(name, tmp_path):
    faults = sweep(name, CASES, tmp_path, FIRST_SEED)
    assert not faults, "\n\n".join(faults)


@pytest.mark.parametrize(
    ("name", "case"), [("restore-swapped", "user"), ("rebuild-refused", "user")]
)
def test_one_interruption(name, case, tmp_path):
    faults = sweep(name, [case], tmp_path, 0)
    assert not faults, faults[0]


def stop_despite_a_quorum(patch):
    row = dict.fromkeys(rebuild.Event, rebuild.Phase.STOPPED)
    patch.setitem(rebuild.UNITS, rebuild.Phase.UNAWARE, row)


def create_users_again(patch):
    is_new = access_changes._is_new
    patch.setattr(
        access_changes,
        "_is_new",
        lambda state, access, user: is_new(state, access, replace(user, was_created=False)),
    )


def create_no_users(patch):
    patch.setattr(access_changes, "_is_new", lambda *_: False)


def override_every_stop(patch):
    patch.setattr(ManualWork, "is_stopped_since", lambda *_: False)


def name_no_cause(patch):
    patch.setattr(dispatch, "list_failures", lambda _: ())


def end_only_own_restores(patch):
    decide = restore.decide_outcome
    patch.setattr(
        restore,
        "decide_outcome",
        lambda facts, order: decide(facts, order) if order.unit == facts.unit else AppWrites(),
    )


def swap_beside_running_members(patch):
    patch.setattr(restore, "_list_serving", lambda *_: [])
    patch.setattr(restore, "_is_called", lambda *_: False)


def keep_the_previous_token(patch):
    decide = restore.decide_outcome
    patch.setattr(restore, "decide_outcome", lambda *known: replace(decide(*known), claim=None))


@pytest.mark.long
@pytest.mark.parametrize(
    ("plant", "name", "case", "words"),
    [
        (end_only_own_restores, "restore-ready", "new-leader", "does not end"),
        (name_no_cause, "restore-ready", "stop", "without its true cause"),
        (stop_despite_a_quorum, "rebuild-refused", "user", "the quorum is lost"),
        (create_users_again, "restore-swapped", "user", "access has come back"),
        (create_no_users, "restore-ready", "rotation", "a user that the snapshot lacks"),
        (override_every_stop, "restore-gathered", "stop", "the person's act is undone"),
        (swap_beside_running_members, "restore-ready", "user", "takes writes after a restore"),
        (keep_the_previous_token, "restore-swapped", "user", "does not recover"),
    ],
)
def test_each_check_finds_a_planted_bug(plant, name, case, words, tmp_path, monkeypatch):
    plant(monkeypatch)
    story = STORIES[name]
    with pytest.raises(Fault, match=words), begin(story, tmp_path) as model:
        interrupt(model, story, case)
