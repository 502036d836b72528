"""Single failures that a cluster must survive without an operator."""

import shutil
from collections.abc import Callable
from functools import partial

from tests.simulation.charm.executor_model import ExecutorModel
from tests.simulation.charm.fake_systemd import FAULT, WRONG_VALUE
from tests.simulation.charm.whole_model import Agent


def spoil_at_rest(reason: str, model: ExecutorModel, agent: Agent) -> None:
    (agent.machine.paths.data / FAULT).write_text(reason)
    model.reboot_one(agent)


def spoil_while_serving(reason: str, model: ExecutorModel, agent: Agent) -> None:
    (agent.machine.paths.data / FAULT).write_text(reason)
    agent.machine.find_fault()
    agent.due.append("update_status")  # the wake script's hook


def empty_data(model: ExecutorModel, agent: Agent) -> None:
    shutil.rmtree(agent.machine.paths.data / "member")
    model.reboot_one(agent)


def change_value(model: ExecutorModel, agent: Agent) -> None:
    (agent.machine.paths.data / WRONG_VALUE).touch()
    asked = model.rng.choice(list(model.agents.values()))
    problem = model.run_action(asked, "check-consistency", {})
    assert f"Replacing {agent.actor.name.replace('/', '')}" in problem


Failure = Callable[[ExecutorModel, Agent], None]
DAMAGE: dict[str, Failure] = {
    "damaged at rest": partial(spoil_at_rest, "damaged"),
    "old copy of the disk": partial(spoil_at_rest, "outdated"),
    "damaged while serving": partial(spoil_while_serving, "damaged"),
    "diverged": partial(spoil_while_serving, "diverged"),
    "emptied": empty_data,
    "wrong value": change_value,
}
"""Each takes a repair."""
