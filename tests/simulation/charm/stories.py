"""How a story of the whole charm begins, what is typed in it, and how its end is judged."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

import ops

from etcd_charm.reconcile.relations import bags
from tests.kit.sweeps import SWEEP
from tests.simulation.charm.actors import AppBag
from tests.simulation.charm.typist import (
    LONG_S,
    choose_option,
    choose_parameters,
)
from tests.simulation.charm.whole_model import Agent, Fault, WholeModel, describe
from tests.unit.etcd_charm.conftest import DECLARED

SEEDS = 8 * SWEEP
CALM_STEPS = 600
TYPED = 10
"""Lines that an operator types in one story."""
OFTEN = (
    "generate-client-certificates",
    "pause",
    "restore",
    "resume",
    "revoke-client-certificate",
    "snapshot",
    "verify-snapshot",
)
Model = TypeVar("Model", bound=WholeModel)


def settle(model: WholeModel) -> None:
    for _ in range(CALM_STEPS):
        if model.is_healthy() and not any(agent.due for agent in model.agents.values()):
            return
        if not model.step():
            return


def step_until(model: WholeModel, is_reached: Callable[[], bool]) -> None:
    for _ in range(CALM_STEPS):
        if is_reached():
            return
        model.step()
    raise Fault(f"it does not come about\n{describe(model)}")


def run_action(model: WholeModel, name: str, params: dict[str, Any], agent: Agent) -> str:
    """Type an action; what it says has to be so at once."""
    ordered = model.app_bag.get("restore")
    problem = model.run_action(agent, name, params)
    if name == "restore" and problem and model.app_bag.get("restore") not in (ordered, None):
        raise Fault(f"refused ({problem}), and ordered all the same")
    if problem:
        return problem
    if name == "pause" and agent.actor.is_running:
        raise Fault(f"{agent.actor.name} is said to be stopped, and runs")
    if name == "revoke-client-certificate":
        revoked = bags.decode_issued(model.app_bag.get("revoked", ""))
        chosen = {int(entry.serial, 16) for entry in revoked if entry.cn == params.get("cn")}
        if not chosen <= set(agent.machine.prepared[-1].revoked):
            raise Fault("a certificate is said to be revoked, and is let in")
    if name == "revoke-client-certificate" or params.get("drop-old"):
        warning = (agent.context.action_results or {}).get("warning", "")
        for unit, other in model.agents.items():
            is_deaf = other.actor.is_dying or other.bag.get(bags.BAD_DISK)
            if is_deaf and other is not agent and unit not in warning:
                raise Fault(f"{unit} writes no files, and {name} does not say so")
    if name == "restore" and params.get("cancel") and "restore failed" in agent.status.message:
        raise Fault(f"{agent.actor.name} names a failed restore that was taken out of the status")
    if name == "generate-client-certificates":
        cn, role = params.get("cn", "operator"), params.get("role", "all-keys")
        if cn in model.roles and model.roles[cn] != {role}:
            raise Fault(f"{cn} has the roles {model.roles[cn]} instead of {role}")
    return ""


def fill_disk(model: WholeModel, agent: Agent) -> None:
    """Let a machine take no files any more; its watch gives the unit a hook."""
    model.trace.append(f"--- the disk of {agent.actor.name} is full")
    agent.machine.is_full = True
    agent.due.append("update_status")


def check_room(model: WholeModel) -> None:
    """Once all have heard of it, nobody calls a cluster healthy where a member has no room."""
    agents = model.agents.values()
    if any(agent.due or agent.actor.is_dying or agent.is_down for agent in agents):
        return
    full = [a.actor.name for a in agents if a.machine.is_full and a.actor.is_running]
    shown = [model.app_status, *(agent.status for agent in agents)]
    if full and any(status.name == "active" for status in shown):
        raise Fault(f"a status is active, and the disk of {full[0]} is full")


def pass_hours(model: WholeModel) -> None:
    model.trace.append("--- hours pass")
    for _ in range(10):
        model.now_s += LONG_S // 10
        for _ in range(5):
            model.step()
    able = [agent.actor for agent in model.agents.values() if agent.is_able]
    cluster = model.find_cluster()
    names = {unit.name.replace("/", "") for unit in able}
    voters = [m for m in cluster.members.values() if not m.is_learner] if cluster else []
    has_majority = sum(m.name in names for m in voters) > len(voters) // 2
    if cluster and has_majority and not cluster.accepts_writes():
        raise Fault("a majority could serve, and does not")
    check_room(model)


def type_line(model: WholeModel) -> None:
    """Type one line at a unit that is there."""
    rng = model.rng
    happening = rng.random()
    if happening < 0.35:
        model.configure(*choose_option(rng))
    elif happening < 0.4:
        pass_hours(model)
    elif happening < 0.45 and len(model.staying) < 4:
        model.add_unit()
    elif happening < 0.5 and len(model.staying) > 2:
        model.remove_unit(rng.choice(model.staying).name)
        if happening < 0.475 and len(model.staying) > 2:
            model.remove_unit(model.staying[-1].name)
    elif happening < 0.53:
        fill_disk(model, model.agents[rng.choice(model.staying).name])
    elif happening < 0.56:
        one = rng.choice(model.staying)
        for lost in model.staying if happening < 0.54 else [one]:
            model.trace.append(f"--- {lost.name} starts without its storage")
            model.agents[lost.name].machine.lose_storage()
    else:
        name = rng.choice(sorted(DECLARED["actions"]) if rng.random() < 0.5 else OFTEN)
        agent = model.agents[rng.choice(model.staying).name]
        if model.leader in model.agents and rng.random() < 0.7:
            agent = model.agents[model.leader]
        if agent.takes_actions:
            run_action(model, name, choose_parameters(model, agent, name), agent)


def correct_all(model: WholeModel) -> None:
    """Do what an operator does who reads the status: reset options, make room, resume, wait."""
    model.trace.append("--- the operator corrects everything")
    deployed = {"engine": model.engine} if model.engine else {}
    for option in sorted({*model.options, *deployed}):
        model.configure(option, deployed.get(option))
    for agent in list(model.agents.values()):
        agent.machine.is_full = False
        agent.machine.mount_storage()
        if agent.is_down:
            model.switch_on(agent)
        agent.due.append("update_status")
        if agent.actor.is_paused:
            run_action(model, "resume", {}, agent)
    settle(model)


def judge(model: WholeModel) -> None:
    """Raise a fault for what is wrong in the end."""
    model.app = AppBag(claim=bags.decode_claim(model.app_bag))
    lost = model.list_lost()
    if lost:
        raise Fault(f"{len(lost)} acknowledged writes are lost")
    if not model.is_healthy():
        raise Fault("the cluster does not recover")


@contextmanager
def begin_story(seed: int, folder: Path, kind: type[Model], units: int = 0) -> Iterator[Model]:
    """Give a healthy cluster with a snapshot and a client; its clock and its chance are the seed's."""
    # ops keeps the framework of every hook for ever: megabytes a story.
    vars(ops.Framework)["on"]._cache.clear()
    model = kind(seed, folder)
    with model.patch():
        for _ in range(units or model.rng.choice([1, 3, 3])):
            model.add_unit()
        settle(model)
        assert model.is_healthy(), describe(model)
        first = model.agents[model.staying[0].name]
        run_action(model, "snapshot", {}, first)
        run_action(model, "generate-client-certificates", {"cn": "bob"}, first)
        yield model


def tell_story(seed: int, folder: Path) -> None:
    """Tell a story; raise `Fault` with its end if something is wrong."""
    with begin_story(seed, folder, WholeModel) as model:
        try:
            for _ in range(TYPED):
                type_line(model)
                for _ in range(model.rng.choice([0, 1, 4, 10])):
                    model.step()
            correct_all(model)
            judge(model)
        except Fault as fault:
            raise Fault(f"seed {seed}: {fault}\n{describe(model)}") from fault
