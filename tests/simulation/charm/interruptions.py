"""Every phase of every operation, every interruption, and what must be true afterwards.

The phases come from the operations' own tables. A new one is swept at once, and fails until a story
reaches it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import dataclass
from pathlib import Path

import ops

from etcd_charm.cluster.interfaces import rotation
from etcd_charm.cluster.manual_work import WAIT_S
from etcd_charm.cluster.operations.rebuild import state as rebuild
from etcd_charm.cluster.operations.restore import state as restore
from etcd_charm.cluster.operations.trial import state as trial
from etcd_charm.reconcile.relations import bags, operations
from tests.simulation.charm.executor_model import GOOD, PowerLoss
from tests.simulation.charm.fake_systemd import SERVICE
from tests.simulation.charm.operated_model import OperatedModel
from tests.simulation.charm.stories import step_until
from tests.simulation.charm.whole_model import Agent, Fault

NEXT = "0.3.0"
FAULT_S = 60
"""How long a fault lasts: several timers of every unit."""
END_S = 300
"""After the faults, an operation has ended in this time."""

# --- operations ---


def order_restore(model: OperatedModel) -> str:
    (snapshot := model.folder / "snapshot.db").touch()
    return model.run_on_leader("restore", {"path": str(snapshot), "skip-backup": True})


def order_rebuild(model: OperatedModel) -> str:
    return model.run_on_leader("rebuild-cluster", {"confirm": model.app_bag.get("cluster-id", "")})


def order_rotation(model: OperatedModel) -> str:
    return model.run_on_leader("rotate-ca", {"plane": "peer"})


def lose_quorum(model: OperatedModel) -> None:
    for name in ("etcd/2", "etcd/3"):
        model.remove_by_force(model.agents[name])


def cut_leader_off(model: OperatedModel) -> None:
    model.cut_off(model.agents[model.leader])


def refuse_data(model: OperatedModel) -> None:
    model.refuses_data = True


def kill_hook(agent: Agent) -> None:
    raise PowerLoss


def upgrade(version: str, in_trial: str = "") -> Callable[[OperatedModel], None]:
    def begin(model: OperatedModel) -> None:
        model.in_trial = {"kill": kill_hook, "cut off": model.cut_off}.get(in_trial)
        model.refresh(version)

    return begin


def read_restore_phase(model: OperatedModel, agent: Agent) -> object:
    step = operations.decode_restore_step(agent.bag)
    return (step.phase if step else restore.Phase.UNAWARE) if "restore" in model.app_bag else None


def read_rebuild_phase(model: OperatedModel, agent: Agent) -> object:
    step = operations.decode_rebuild_step(agent.bag)
    return (step.phase if step else rebuild.Phase.UNAWARE) if "rebuild" in model.app_bag else None


def read_rebuild_stage(model: OperatedModel, agent: Agent) -> object:
    record = bags.decode_record(model.app_bag)
    if agent.actor.name != model.leader:
        return None
    if record.rebuild is not None:
        return record.rebuild.stage
    return rebuild.Stage.DONE if record.rebuilt else rebuild.Stage.CALLED_OFF


def read_trial_phase(model: OperatedModel, agent: Agent) -> object:
    if agent.machine.paths.find_trial_file(SERVICE).exists():
        return trial.Phase.ON_TRIAL  # only a hook that was killed leaves it, and publishes nothing
    published = operations.decode_upgrade(agent.bag)
    return published.phase if published.staged_version != GOOD else None


def read_rotation_phase(model: OperatedModel, agent: Agent) -> object:
    return agent.bag.get(bags.ROTATION_STEP, "").partition(" ")[2]


@dataclass(frozen=True)
class Story:
    """How an operation comes to a phase, and how it ends if nothing interrupts it."""

    operation: str
    phase: object
    read_phase: Callable[[OperatedModel, Agent], object]
    steps: tuple[Callable[[OperatedModel], object], ...]
    units: int = 3
    cause: str = ""
    """Words of the status with which it ends, if it does not finish."""
    recovers: bool = True
    """Whether the cluster is healthy in the end without an operator."""

    def __str__(self) -> str:
        name = getattr(self.phase, "name", self.phase)
        return f"{self.operation}-{name}".lower().replace("_", "-")

    def find_actor(self, model: OperatedModel) -> Agent | None:
        agents = model.agents.values()
        return next((one for one in agents if self.read_phase(model, one) == self.phase), None)


_CUT_OFF = {"steps": (cut_leader_off, order_rebuild), "units": 3, "cause": "has a quorum"}
DETOURS = {
    restore.Phase.FAILED: {"steps": (refuse_data, order_restore), "cause": "does not start"},
    rebuild.Phase.REFUSED: _CUT_OFF,
    rebuild.Stage.CALLED_OFF: _CUT_OFF,
    rebuild.Phase.FAILED: {
        "steps": (lose_quorum, refuse_data, order_rebuild),
        "cause": "did not start alone",
        "recovers": False,
    },
    trial.Phase.ON_TRIAL: {"steps": (upgrade(NEXT, "kill"),)},
    trial.Phase.POSTPONED: {"steps": (upgrade(NEXT, "cut off"),)},
    trial.Phase.FAILED: {"steps": (upgrade(f"{NEXT}+fails.late"),), "cause": "KeyError"},
    trial.Phase.IRREVERSIBLE: {
        "steps": (upgrade(f"{NEXT}+migrates.late"),),
        "cause": "refuses the data",
        "recovers": False,
    },
}
"""The phases that an undisturbed operation does not stay in."""


def _list_stories() -> Iterator[Story]:
    rebuilding = {"steps": (lose_quorum, order_rebuild), "units": 4}
    for operation, phases, read_phase, usual in (
        ("restore", restore.RESTORER, read_restore_phase, {"steps": (order_restore,)}),
        ("restore", restore.OTHERS, read_restore_phase, {"steps": (order_restore,)}),
        ("rebuild", rebuild.UNITS, read_rebuild_phase, rebuilding),
        ("rebuild", rebuild.LEADER, read_rebuild_stage, rebuilding),
        ("upgrade", trial.TRANSITIONS, read_trial_phase, {"steps": (upgrade(NEXT),)}),
        ("rotation", rotation.PHASES, read_rotation_phase, {"steps": (order_rotation,)}),
    ):
        for phase in phases:
            yield Story(operation, phase, read_phase, **usual | DETOURS.get(phase, {}))


STORIES = {str(story): story for story in _list_stories()}


def deploy(model: OperatedModel, units: int) -> None:
    """Make a healthy cluster with two users, and a snapshot from before either."""
    for _ in range(units):
        model.add_unit()
    model.rest()
    model.snapshot = deepcopy(model.find_users(model.clusters[-1]))
    for name in ("alice", "bob"):
        assert not model.run_on_leader("generate-client-certificates", {"cn": name})
    model.rest()
    assert model.is_healthy()


def reach(model: OperatedModel, story: Story) -> None:
    for step in story.steps:
        refusal = step(model)
        assert not refusal, refusal
    step_until(model, lambda: story.find_actor(model))


@contextmanager
def begin(story: Story, folder: Path, seed: int = 0) -> Iterator[OperatedModel]:
    """Give a model in which some unit is in the story's phase."""
    (folder := folder / "model").mkdir()
    model = OperatedModel(seed, folder)
    with model.patch():
        deploy(model, story.units)
        reach(model, story)
        yield model


# --- interruptions ---


def pass_time(model: OperatedModel, seconds: int, is_over: Callable[[], bool] = bool) -> None:
    """Run hooks for a while. Idle units skip ahead to half-minutes, so that waiting costs few hooks."""
    until_s = model.now_s + seconds
    while model.now_s < until_s and not is_over():
        is_idle = not any(agent.due and not agent.is_down for agent in model.agents.values())
        next_s = min(model.list_timers(), default=until_s)
        if is_idle and next_s > model.now_s + 1:
            model.now_s = min(until_s, max(next_s, model.now_s + 30))
        model.step()


def elect(model: OperatedModel, agent: Agent) -> None:
    """Make a unit the Juju leader; if it is that already, another."""
    others = (name for name in model.agents if name != model.leader)
    model.change_leader(next(others) if agent.actor.name == model.leader else agent.actor.name)


def stop_by_hand(model: OperatedModel, agent: Agent) -> None:
    """The stop lasts 15 minutes. That of a member which is stopped already leaves no trace."""
    machine = agent.machine
    if not machine.version:
        return
    model.stop_by_hand(agent)
    starts, until_s = machine.starts, model.now_s + WAIT_S - 1
    pass_time(model, 3 * FAULT_S, lambda: not is_under_way(model))
    pass_time(model, 5)
    model.now_s = max(model.now_s, until_s - 1)
    for _ in range(3):  # enough to set its data aside and to join
        model.run_hook(agent, "update_status")
    if machine.starts != starts:
        raise Fault(f"the person's act is undone: {agent.actor.name} starts within 15 minutes")


def delete_user(model: OperatedModel, agent: Agent) -> None:
    model.unwanted = "alice"


@dataclass(frozen=True)
class Interruption:
    """Something that happens to a unit, and words for it that a status may give as the cause."""

    name: str
    happen: Callable[[OperatedModel, Agent], object]
    causes: tuple[str, ...] = ()
    has_target: bool = True
    lasts_s: int = 0


INTERRUPTIONS = (
    Interruption("crash", OperatedModel.crash, lasts_s=FAULT_S),
    Interruption("partition", OperatedModel.cut_off, lasts_s=FAULT_S),
    Interruption("full-disk", OperatedModel.fill_disk, ("disk",), lasts_s=FAULT_S),
    Interruption("new-leader", elect),
    Interruption("stop", stop_by_hand, ("{unit} was stopped by hand",)),
    Interruption("removal", lambda model, one: model.remove_unit(one.actor.name), ("{unit}",)),
    Interruption("user", delete_user, has_target=False),
    Interruption("restore", lambda model, _: order_restore(model), has_target=False),
    Interruption("rebuild", lambda model, _: order_rebuild(model), has_target=False),
    Interruption("rotation", lambda model, _: order_rotation(model), has_target=False),
)
CASES = {
    f"{one.name}{suffix}": (one, is_other)
    for one in INTERRUPTIONS
    for suffix, is_other in (("", False), ("-elsewhere", True))
    if one.has_target or not is_other
}


def interrupt(model: OperatedModel, story: Story, case: str) -> None:
    """Interrupt the unit that is in the phase, or another. Raise `Fault` unless all ends well."""
    vars(ops.Framework)["on"]._cache.clear()  # ops keeps the framework of every hook for ever
    (interruption, is_other), agent = CASES[case], story.find_actor(model)
    if is_other:  # the Juju leader if possible, because most rests on it
        others = [one for one in model.agents.values() if one is not agent]
        agent = max(others, key=lambda one: one.actor.name == model.leader)
    model.now_s += 2
    model.trace.append(f"--- {case}: {agent.actor.name}")
    interruption.happen(model, agent)
    pass_time(model, interruption.lasts_s)
    causes = [text.format(unit=agent.actor.name) for text in interruption.causes]
    finish(model, story, causes)


# --- checks ---


def is_under_way(model: OperatedModel) -> bool:
    if model.app_bag.keys() & {"restore", "rebuild", "rotation"}:
        return True
    phases = {operations.decode_upgrade(agent.bag).phase for agent in model.agents.values()}
    has_halted = phases & {trial.Phase.FAILED, trial.Phase.IRREVERSIBLE}
    return not has_halted and phases != {trial.Phase.CURRENT}


def has_recovered(model: OperatedModel) -> bool:
    """Whether all units that stay vote in the one cluster, and no other unit or member is left."""
    members = model.clusters[-1].members.values()
    voters = {one.name for one in members if one.is_running and not one.is_learner}
    names = {unit.name.replace("/", "") for unit in model.present}
    return voters == names and len(members) == len(model.staying)


def has_finished(model: OperatedModel, story: Story) -> bool:
    return {
        "restore": len(model.clusters) > 1,
        "rebuild": model.clusters[0].forced_starts > 0 or len(model.clusters) > 1,
        "upgrade": set(model.list_versions()) == {NEXT},
        "rotation": "rotated" in model.app_bag,
    }[story.operation]


def finish(model: OperatedModel, story: Story, causes: list[str] | None) -> None:
    """End the faults, let the units come to rest, and check the outcome.

    ``causes``: what the status may name beside the story's own; `None` if it need name nothing.
    """

    def is_over() -> bool:
        is_due = any(agent.due for agent in model.agents.values())
        is_soon = min(model.list_timers(), default=model.now_s + 9) <= model.now_s + 1
        is_well = has_recovered(model) or not story.recovers
        return is_well and not (is_due or is_soon or is_under_way(model))

    model.heal()
    pass_time(model, END_S, is_over)
    if is_under_way(model):
        raise Fault("the operation does not end")
    model.run_hook(model.agents[model.leader], "update_status")
    model.write()
    shown = model.app_status.message
    is_excused = causes is None and story.cause
    is_named = any(words in shown for words in filter(None, (story.cause, *(causes or ()))))
    if not (has_finished(model, story) or is_named or is_excused):
        raise Fault(f"the operation has ended without its true cause: {shown}")
    if story.recovers and not has_recovered(model):
        raise Fault("the cluster does not recover")
    users = model.find_users(model.clusters[-1]).users
    if model.clusters[-1].cluster_id in model.deleted_in and "alice" in users:
        raise Fault("access has come back")
    if users.get("bob") != ("all-keys",):
        raise Fault("a user that the snapshot lacks has no access")
