"""A year without an operator: clients write, certificates expire, and one thing fails at a time."""

import datetime as dt
import itertools
from contextlib import ExitStack
from types import SimpleNamespace
from unittest import mock

import pytest

from etcd_charm.cluster.members.repair import DAY_S
from etcd_charm.reconcile.relations import credentials
from etcd_charm.workload import executor
from tests.simulation.charm.authority import to_time
from tests.simulation.charm.executor_model import ExecutorModel
from tests.simulation.charm.failures import DAMAGE, Failure
from tests.simulation.charm.handshakes import find_refusal, read_end_s
from tests.simulation.charm.stories import judge
from tests.simulation.charm.whole_model import Agent, Fault, describe

YEAR_DAYS = 380
"""Beyond the end of the first certificates."""


class UnattendedModel(ExecutorModel):
    """Certificates follow the model's clock, and a status that asks for the operator is a fault."""

    def patch(self) -> ExitStack:
        stack = super().patch()
        clock = SimpleNamespace(now=lambda *_: to_time(self.now_s))
        fake = SimpleNamespace(datetime=clock, timezone=dt.timezone)
        stack.enter_context(mock.patch.object(executor, "dt", fake))
        stack.enter_context(mock.patch.object(credentials, "now", clock.now))
        self.is_powering_up = False
        return stack

    def run_hook(self, agent: Agent, name: str) -> None:
        super().run_hook(agent, name)
        if agent.status.name == "blocked" and not self.is_powering_up:
            raise Fault(f"{agent.actor.name} asks for the operator\n{describe(self)}")

    def check_certificates(self) -> None:
        for one, other in itertools.permutations(self.machines, 2):
            tls, admin = one.paths.tls, one.paths.admin
            for leaf, trusted in (
                (tls / "peer", other.paths.tls / "peer-ca.crt"),
                (tls / "server", other.paths.admin / "servers.crt"),
                (admin / "root", other.paths.tls / "client-ca.crt"),
            ):
                chain, key = (leaf.with_suffix(end).read_text() for end in (".crt", ".key"))
                assert not find_refusal(chain, key, trusted.read_text(), self.now_s), leaf


def cut_all_power(model: UnattendedModel, _: Agent) -> None:
    model.is_powering_up = True  # the first machine truly has no quorum
    model.reboot()
    model.rest()
    model.is_powering_up = False


def break_goal_state(model: UnattendedModel, _: Agent) -> None:
    model.goal_state.problem = "saas application not found"
    for agent in model.agents.values():
        model.run_hook(agent, "update_status")
    assert not model.run_on_leader("health")
    model.goal_state.problem = ""
    model.now_s += 60


def upgrade(model: UnattendedModel, _: Agent) -> None:
    model.refresh(f"0.3.{model.now_s}")


FAILURES: dict[str, Failure] = {
    **DAMAGE,
    "one reboot": ExecutorModel.reboot_one,
    "new Juju leader": lambda model, agent: model._lead(agent.actor.name),
    "power cut": cut_all_power,
    "goal-state fails": break_goal_state,
    "upgrade": upgrade,
}


@pytest.mark.parametrize(
    ("seed", "units", "days_between"), [(0, 3, 30), (1, 3, 4), (2, 3, 7), (3, 5, 10)]
)
def test_a_year_needs_no_operator_and_loses_nothing(tmp_path, seed, units, days_between):
    model = UnattendedModel(seed, tmp_path)
    with model.patch():
        for _ in range(units):
            model.add_unit()
        model.rest()
        first_end_s = read_end_s((model.machines[0].paths.tls / "server.crt").read_text())
        names: list[str] = []
        for _ in range(0, YEAR_DAYS, days_between):
            model.now_s += days_between * DAY_S
            model.check_certificates()
            for agent in model.agents.values():
                agent.due.append("update_status")
            model.rest()
            names = names or model.rng.sample(list(FAILURES), len(FAILURES))
            name, agent = names.pop(), model.rng.choice(list(model.agents.values()))
            model.trace.append(f"--- {name}: {agent.actor.name}")
            writes = model.next_write
            FAILURES[name](model, agent)
            model.rest()
            model.write()
            assert model.is_healthy(), describe(model)
            assert model.next_write > writes
            judge(model)
        assert model.now_s > first_end_s
        assert len(model.clusters) == 1
