"""A year without an operator: backups run, certificates expire, and one thing fails at a time."""

import datetime as dt
import itertools
import json
from contextlib import ExitStack
from types import SimpleNamespace
from unittest import mock

import pytest

from etcd_charm.cluster.backups.drills import WEEK_S
from etcd_charm.cluster.backups.jobs import Job
from etcd_charm.cluster.members.repair import DAY_S
from etcd_charm.reconcile.relations import credentials
from etcd_charm.workload import executor
from etcdwire.changes.segments import parse_name
from kvbackup.repository.layout import read_second
from tests.kit.sweeps import weekly_after_first
from tests.simulation.charm.authority import to_time
from tests.simulation.charm.backed_up_model import BackedUpModel
from tests.simulation.charm.executor_model import ExecutorModel
from tests.simulation.charm.failures import DAMAGE, Failure
from tests.simulation.charm.handshakes import find_refusal, read_end_s
from tests.simulation.charm.stories import judge
from tests.simulation.charm.whole_model import Agent, Fault, describe

pytestmark = pytest.mark.long

RETAINED = 7
"""The default of `snapshot-retention`."""
YEAR_DAYS = 380
"""Beyond the end of the first certificates."""


class UnattendedModel(BackedUpModel):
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

    def check_backups(self) -> None:
        """A recent drill has passed, and the bucket holds the retained snapshots and no more."""
        drill = json.loads(self.app_bag["restore-drill"])
        assert drill["outcome"]["result"] == "passed", drill
        assert self.now_s - drill["taken_s"] <= WEEK_S + DAY_S
        taken_s = [read_second(name) for name in self.bucket.objects if name.endswith(".tar.gz")]
        assert self.now_s - max(taken_s) <= DAY_S
        if self.jobs[Job.SCHEDULED_SNAPSHOT] > RETAINED:
            assert len(taken_s) == RETAINED
            spans = (parse_name(name.rpartition("/")[2]) for name in self.bucket.objects)
            assert min(span.first for span in spans if span) > 2, "expired changes are deleted"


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
    # "wrong value" needs an operator's action. Without one, the scrub reports it as "diverged".
    **{name: failure for name, failure in DAMAGE.items() if name != "wrong value"},
    "one reboot": ExecutorModel.reboot_one,
    "new Juju leader": lambda model, agent: model.change_leader(agent.actor.name),
    "power cut": cut_all_power,
    "goal-state fails": break_goal_state,
    "upgrade": upgrade,
}


@weekly_after_first(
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
            model.check_backups()
        assert model.now_s > first_end_s
        assert model.jobs[Job.SCHEDULED_SNAPSHOT] >= YEAR_DAYS // days_between
        assert len(model.clusters) == 1
