"""A model whose units run the whole charm, actions and options included, on simulated machines.

`World` runs the decisions alone, thousands of hooks a second, and lets hooks overlap. Here each hook
is a real one in `ops.testing`: slower by far, and what is typed reaches the code that reads it. The
hooks come one after another, in random order.
"""

from __future__ import annotations

import json
import os
import random
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from unittest import mock

from ops import testing

from charm import EtcdCharm
from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import Access, UnitName, name_member
from etcd_charm.cluster.members import leaving
from etcd_charm.cluster.operations.restore.decisions import GATHER_S
from etcd_charm.cluster.settings import Settings, choose_timing, load_settings
from etcd_charm.cluster.steps import Step
from etcd_charm.reconcile.relations import bags
from etcd_charm.workload.interfaces import Workload
from tests.kit.charm_facts import make_facts
from tests.simulation.charm.actors import BROKEN, AppBag, Unit
from tests.simulation.charm.cluster_model import Cluster
from tests.simulation.charm.machines import PLAIN, Machines, Rules
from tests.simulation.charm.whole_machine import JOBS, WholeMachine
from tests.unit.etcd_charm.conftest import DECLARED, FakeGoalState

REPEAT_S = 10
"""Juju repeats a failed hook, and the charm's timers a wake."""
NOTICE_S = 20
"""The unit that leads looks at the options this often: see `workload.watcher`."""
BOOT = ("install", "config_changed", "start")


class Fault(AssertionError):  # noqa: N818 - the stories' own word
    """What must never happen has happened."""


@dataclass
class Agent:
    """One unit: its machine, its databag, and the hooks that wait."""

    actor: Unit
    machine: WholeMachine
    context: testing.Context[EtcdCharm]
    due: list[str] = field(default_factory=lambda: list(BOOT))
    bag: dict[str, str] = field(default_factory=dict)
    wake_at_s: int | None = None
    repeat_at_s: int | None = None
    """When Juju repeats a teardown that the cluster refused; timers run in between."""
    status: Any = None
    """What `juju status` shows."""
    version: str = ""
    outcomes: list[tuple[str, dict[str, Any], str]] = field(default_factory=list)
    """Actions with their parameters, and why they failed; empty for success."""
    is_down: bool = False
    """The machine is off: its hooks and timers wait."""
    was_running: bool = False
    """Whether its member ran when it went off."""

    @property
    def is_able(self) -> bool:
        """Whether nothing that an operator has to see to keeps the member from serving."""
        machine, actor = self.machine, self.actor
        is_broken = machine.is_full or machine.lacks_storage or self.is_down
        return not (is_broken or actor.is_paused or actor.is_dying)

    @property
    def takes_actions(self) -> bool:
        return not (self.due[:1] == ["install"] or self.actor.is_dying or self.is_down)


class WholeModel(Machines):
    """Units that run the charm, and an operator's options."""

    charm: type[EtcdCharm] = EtcdCharm
    machine: type[WholeMachine] = WholeMachine

    def __init__(self, seed: int, folder: Path) -> None:
        super().__init__(random.Random(seed), Rules(), announces_departures=True)
        self.faults = False
        self.folder = folder
        self.agents: dict[UnitName, Agent] = {}
        self.app_bag: dict[str, str] = {}
        self.secrets: frozenset[testing.Secret] = frozenset()
        self.options: dict[str, Any] = {}
        self.written_s: dict[int, int] = {}
        """When a client wrote."""
        self.right: list[Settings] = []
        """The settings that have been right at some time."""
        self.roles: dict[str, set[str]] = {}
        self.goal_state = FakeGoalState({})
        self.trace: list[str] = []
        self.next_number = 0
        self.app_status: Any = None
        self.engine = ""
        """The option `engine` as the application was deployed, if it was given."""

    def patch(self) -> ExitStack:
        """Give the charm this model's clock and chance until the stack is closed."""
        stack = ExitStack()
        for patch in (
            mock.patch("time.time", self.read_clock),
            mock.patch("secrets.token_hex", lambda size: self.rng.randbytes(size).hex()),
            mock.patch.object(leaving, "SUCCESSOR_TRIES", leaving.LEAVE_TRIES),
        ):
            stack.enter_context(patch)
        return stack

    # --- what machines do ---

    def carry_out(self, actor: Unit, step: Step) -> None:
        """Take a step as `Machines` does, with the claim that the databag holds."""
        self.app = AppBag(claim=bags.decode_claim(self.app_bag))
        self._execute(actor, step, make_facts(unit=actor.name))

    def describe_wanted(self, unit: Unit, app: AppBag) -> str:
        """Return the fingerprint of the files, and whether clients speak TLS."""
        prepared = self.agents[unit.name].machine.prepared
        has_tls = prepared[-1].settings.tls if prepared else True
        return unit.wanted if has_tls else f"{unit.wanted}{PLAIN}"

    def stop(self, actor: Unit) -> None:
        self._stop_engine(actor)

    def start(self, actor: Unit) -> None:
        if actor.cluster is not None:
            self._start(actor)

    def reach(self, actor: Unit) -> Cluster | None:
        """Return the cluster that a machine reaches through any member that runs."""
        doors = [actor, *(self.units[name] for name in actor.doors), *self.present]
        running = (door for door in doors if door.is_running)
        return next((door.cluster for door in running if self.can_ask(actor, door)), None)

    def can_ask(self, actor: Unit, door: Unit) -> bool:
        """Whether a charm and a member that runs take each other's certificates."""
        return True

    def check_rest(self) -> None:
        """Raise a fault for what may not last once all hooks have run."""

    def list_full(self) -> frozenset[str]:
        """Return the names of the members that run and have no room."""
        full = (a.actor for a in self.agents.values() if a.machine.is_full and a.actor.is_running)
        return frozenset(name_member(actor.name) for actor in full)

    def check_spared(self, actor: Unit, *, is_leaving: bool) -> None:
        """No member goes away by the charm's hand while full disks make writes depend on it.

        Before a restart the others have to have told of theirs.
        """
        cluster, own = actor.cluster, name_member(actor.name)
        told = {name_member(name) for name, a in self.agents.items() if a.bag.get(bags.BAD_DISK)}
        full = self.list_full() if is_leaving else self.list_full() & told
        if cluster is None or not cluster.has_quorum() or own in full:
            return
        voters = [member for member in cluster.members.values() if not member.is_learner]
        others = [member for member in voters if member.name != own]
        if others == voters or not any(member.name in full for member in others):
            return
        if is_leaving:  # hooks do not overlap here; on machines, other leavers go at the same time
            going = {name_member(unit.name) for unit in self.present if unit.is_dying} - full
            others = [member for member in others if member.name not in going]
        able = sum(member.is_running and member.name not in full for member in others)
        if able <= len(others if is_leaving else voters) // 2:
            raise Fault(f"{actor.name} goes away, and writes fail: {sorted(full)} have no room")

    def check_caught_up(self, actor: Unit) -> None:
        """Nobody takes a learner's data for the cluster's: it may be far behind."""
        cluster = actor.cluster
        own = cluster.members.get(actor.member_id) if cluster else None
        if cluster and own and own.is_learner and cluster.has_quorum():
            raise Fault(f"{actor.name} takes a snapshot, and has not caught up")

    def keep_users(self, actor: Unit, access: Access) -> None:
        if self.reach(actor) is None:
            raise Retry("no member answers")
        for user in access.users if access.is_enabled else ():
            self.roles.setdefault(user.name, {user.role})
        for name in access.gone:
            self.roles.pop(name, None)

    # --- units and options ---

    def add_unit(self) -> None:
        name = UnitName(f"etcd/{self.next_number}")
        self.next_number += 1
        actor = Unit(name)
        self.units[name] = actor
        machine = self.machine(self, actor, self.folder)
        machine.taken_ports = {8080} if self.rng.random() < 0.3 else set()
        goal_state, open_workload = self.goal_state, self.open_workload

        class CharmUnderTest(self.charm):  # type: ignore[misc,name-defined]
            def make_workload(self) -> Workload:
                return open_workload(machine)

            def make_goal_state(self) -> FakeGoalState:
                return goal_state

        context = testing.Context(
            CharmUnderTest,
            meta=DECLARED["metadata"],
            config=DECLARED["config"],
            actions=DECLARED["actions"],
            unit_id=int(name.partition("/")[2]),
            juju_version="4.0.0",
        )
        self.agents[name] = Agent(actor, machine, context)
        if self.leader is None:
            self.change_leader(name)
        self._tell_goal_state()

    def open_workload(self, machine: WholeMachine) -> Workload:
        """Return what one hook works with."""
        return machine.workload

    def remove_unit(self, name: UnitName) -> None:
        actor, agent = self.units[name], self.agents[name]
        if actor.is_dying:
            return
        self.trace.append(f"{name} is removed")
        actor.is_dying = True
        agent.due = ["stop"]
        self._tell_goal_state()
        self._notify(name, "relation_changed")

    def switch_off(self, agent: Agent) -> None:
        """The others' watches notice it, and Juju lets another unit lead."""
        self.trace.append(f"--- the machine of {agent.actor.name} is off")
        agent.is_down, agent.was_running = True, agent.actor.is_running
        self.stop(agent.actor)
        self._notify(agent.actor.name, "update_status")
        others = [unit for unit in self.staying if not self.agents[unit.name].is_down]
        if self.leader == agent.actor.name and others:
            agent.due = [hook for hook in agent.due if hook != "leader_elected"]
            self.change_leader(others[0].name)

    def switch_on(self, agent: Agent) -> None:
        """The member starts with the files that it has, before any hook."""
        self.trace.append(f"--- the machine of {agent.actor.name} is on")
        agent.is_down, agent.actor.forgets_peers = False, True
        if agent.was_running and not agent.machine.lacks_storage:
            with suppress(Retry):
                self.start(agent.actor)
        if not agent.actor.is_dying:
            agent.due.append("start")

    def note_options(self) -> None:
        """A hook or an action has seen them: if they are right, members may get them later."""
        present, problems = load_settings(self.options)
        if not problems:
            self.right.append(replace(choose_timing(present, 0), tls=True))

    def check_settings(self, settings: Settings, former: Settings | None) -> None:
        """Members get options as somebody has typed them, never a mixture with defaults.

        Beside a wrong one they do not go back to older ones than they have.
        """
        self.note_options()
        newest_first = self.right[::-1]
        told = replace(settings, tls=True)
        if told not in newest_first:
            raise Fault(f"a member is told what nobody has typed: {settings}")
        had = replace(former, tls=True) if former else told
        if told != newest_first[0] and newest_first.index(told) > newest_first.index(had):
            raise Fault(f"a member goes back to former options: {settings}")

    def read_clock(self) -> float:
        return float(self.now_s)

    def write(self) -> None:
        before = self.next_write
        super().write()
        self.written_s.update(dict.fromkeys(range(before + 1, self.next_write + 1), self.now_s))

    def check_age(self, actor: Unit, ordered_s: int) -> None:
        """Whoever restores gives up what was written until then, not what came hours later."""
        former = actor.replaces.writes - actor.snapshot if actor.replaces else set()
        late = [number for number in former if self.written_s[number] > ordered_s + GATHER_S]
        if late:
            raise Fault(f"{len(late)} writes are lost that came long after the restore was typed")

    @contextmanager
    def check_revisions(self, first_revision: int) -> Iterator[None]:
        """A cluster that a restore makes within this block begins above all others."""
        former = list(self.clusters)
        try:
            yield
        finally:
            for cluster in self.clusters[len(former) :]:
                cluster.first_revision = first_revision
                if any(other.revision >= first_revision for other in former):
                    raise Fault(f"revisions go back to {first_revision}")

    def configure(self, option: str, value: Any) -> None:
        """Type `juju config`; `None` resets the option, which Juju 4.0 tells nobody."""
        self.trace.append(f"--- {option}={value!r}")
        self.options.pop(option, None)
        if value is not None:
            self.options[option] = value
            for agent in self.agents.values():
                agent.due.append("config_changed")
        else:
            for agent in self.agents.values():
                if agent.machine.watches_options and agent.machine.options_seen != self.options:
                    agent.machine.options_seen = dict(self.options)
                    self._wake(agent, NOTICE_S)

    def change_leader(self, name: UnitName) -> None:
        self.leader = name
        self.agents[name].due.append("leader_elected")

    def _tell_goal_state(self) -> None:
        self.goal_state.units = {
            unit.name: "dying" if unit.is_dying else "active" for unit in self.present
        }

    def _notify(self, source: UnitName, event: str) -> None:
        for name, agent in self.agents.items():
            if name != source and event not in agent.due and not agent.actor.is_dying:
                agent.due.append(event)

    def _wake(self, agent: Agent, after_s: int) -> None:
        at_s = self.now_s + max(1, after_s)
        agent.wake_at_s = at_s if agent.wake_at_s is None else min(agent.wake_at_s, at_s)

    # --- hooks ---

    def build_state(self, agent: Agent) -> testing.State:
        """Return what Juju shows in a hook of this unit."""
        number = int(agent.actor.name.partition("/")[2])
        address = f"10.0.0.{number}"
        peers = {
            int(name.partition("/")[2]): dict(other.bag)
            for name, other in self.agents.items()
            if name != agent.actor.name and not other.actor.is_dying and other.bag
        }
        leavers = {n: o.bag for n, o in self.agents.items() if o.actor.is_dying}
        self.goal_state.leavers = leavers
        relation = testing.PeerRelation(
            "cluster",
            id=1,
            local_app_data=dict(self.app_bag),
            local_unit_data=dict(agent.bag),
            peers_data=peers,
        )
        networks = {
            testing.Network(
                endpoint,
                bind_addresses=[testing.BindAddress([testing.Address(address)])],
                ingress_addresses=[address],
            )
            for endpoint in ("cluster", "db")
        }
        placeholder = self.folder / "placeholder"
        placeholder.touch()
        known = sorted(self.folder.glob("snapshot-*.db"))
        attached = dict.fromkeys(("raftkv", "etcd", "etcdctl"), placeholder)
        attached["snapshot"] = known[0] if known else placeholder
        resources = {testing.Resource(name=name, path=path) for name, path in attached.items()}
        return testing.State(
            leader=self.leader == agent.actor.name,
            relations=set() if agent.actor.has_broken_peers else {relation},
            secrets=self.secrets,
            config=dict(self.options),
            networks=networks,
            resources=resources,
        )

    def make_event(self, agent: Agent, name: str, state: testing.State) -> Any:
        on = agent.context.on
        for relation in state.get_relations("cluster"):
            if name == BROKEN:
                return on.relation_broken(relation)
            if name == "relation_changed" and relation.peers_data:
                return on.relation_changed(relation, remote_unit=min(relation.peers_data))
        is_plain = name in ("relation_changed", *JOBS)
        return on.update_status() if is_plain else getattr(on, name)()

    def run_hook(self, agent: Agent, name: str) -> None:
        """Run one hook; one that fails for another reason than a teardown's is a fault."""
        self.hooks_run += 1
        agent.machine.wakes.clear()
        actor = agent.actor
        self.may_restart_agent(actor)
        if name == "stop" and actor.forgets_peers and not actor.has_broken_peers:
            name = BROKEN
        state = self.build_state(agent)
        try:
            with agent.context(self.make_event(agent, name, state), state) as manager:
                if name in JOBS:
                    getattr(manager.charm.on, name).emit()
                after = manager.run()
        except testing.errors.UncaughtCharmError as error:
            if name not in (BROKEN, "stop") or "CannotLeave" not in str(error):
                raise Fault(f"{agent.actor.name}: the hook {name} failed: {error}") from error
            agent.repeat_at_s = self.now_s + REPEAT_S
            if agent.machine.wakes:
                self._wake(agent, min(agent.machine.wakes)[0])
            return
        if name == "stop":
            self._bury(agent, after)
            return
        self._absorb(agent, after)
        if name == BROKEN:
            actor.has_broken_peers, agent.due = True, ["stop"]

    def run_action(self, agent: Agent, name: str, params: Mapping[str, Any]) -> str:
        """Type `juju run`; return why it failed, empty for success."""
        self.hooks_run += 1
        agent.machine.wakes.clear()
        self.may_restart_agent(agent.actor)
        state = self.build_state(agent)
        problem = ""
        event = agent.context.on.action(name, params=dict(params))
        try:
            after = agent.context.run(event, state)
        except testing.ActionFailed as error:
            after, problem = error.state or state, error.message or "no reason"
        except testing.errors.UncaughtCharmError as error:
            raise Fault(f"{agent.actor.name}: {name} {params}: {error}") from error
        self._absorb(agent, after)
        agent.outcomes.append((name, dict(params), problem))
        self.trace.append(f"{agent.actor.name}: run {name} {dict(params)}: {problem or 'done'}")
        return problem

    def cut_action(
        self, agent: Agent, name: str, params: Mapping[str, Any], before: str = ""
    ) -> None:
        """Cancel an action: the machine keeps what was done, Juju nothing.

        That happens ``before`` the first call of this method of the machine, or at the very end.
        """
        self.hooks_run += 1
        event = agent.context.on.action(name, params=dict(params))
        with ExitStack() as stack:
            stack.enter_context(suppress(testing.ActionFailed, KeyboardInterrupt))
            if before:
                cut = mock.patch.object(agent.machine, before, side_effect=KeyboardInterrupt)
                stack.enter_context(cut)
            agent.context.run(event, self.build_state(agent))
        agent.due.append("update_status")
        self.trace.append(f"{agent.actor.name}: run {name} {dict(params)}: cut short")

    def _absorb(self, agent: Agent, after: testing.State) -> None:
        """Take over what a hook has written, and give hooks to those who read it."""
        if agent.actor.has_broken_peers:
            agent.status = after.unit_status
            return
        relation = after.get_relations("cluster")[0]
        bag = dict(relation.local_unit_data)
        if bag != agent.bag:
            agent.bag = bag
            self._notify(agent.actor.name, "relation_changed")
        if self.leader == agent.actor.name:
            self.secrets = frozenset(after.secrets)
            content = dict(relation.local_app_data)
            if content != self.app_bag:
                self.app_bag = content
                self._notify(agent.actor.name, "relation_changed")
            self.app_status = after.app_status
        agent.status, agent.version = after.unit_status, after.workload_version or agent.version
        agent.wake_at_s = None
        if agent.machine.wakes:
            self._wake(agent, min(agent.machine.wakes)[0])
        shown = f"{agent.actor.name} shows {agent.status}"
        if not agent.status.message:
            raise Fault(f"{shown}, without a reason")
        # The last cluster counts: a restore may have replaced the one of this unit's data.
        if "or remove the unit" in agent.status.message and not self.clusters[-1].has_quorum():
            raise Fault(f"{shown}, and the cluster has no quorum without it")
        if agent.status.name in ("waiting", "blocked") and not agent.machine.wakes:
            raise Fault(f"{shown}, and nobody wakes it")

    def _bury(self, agent: Agent, after: testing.State) -> None:
        self._absorb(agent, after)
        self.trace.append(f"{agent.actor.name} is gone")
        self.stop(agent.actor)
        agent.actor.is_dead = True
        agent.due, agent.wake_at_s = [], None
        if self.leader == agent.actor.name:
            self.leader = None
            candidates = self.staying or self.present
            candidates = [u for u in candidates if not self.agents[u.name].is_down] or candidates
            if candidates:
                self.change_leader(self.rng.choice(candidates).name)
        del self.agents[agent.actor.name]
        self._tell_goal_state()
        self._notify(agent.actor.name, "relation_changed")

    def pass_time(self, actor: Unit, seconds: float) -> None:
        """Let the others go on while a hook of one unit waits."""
        self.now_s += max(1, round(seconds))
        self.write()
        others = [a for a in self.agents.values() if a.actor is not actor and not a.actor.is_dying]
        with mock.patch.dict("os.environ"):
            os.environ.pop("OPERATOR_DISPATCH", None)  # a hook of another machine
            self._run_one(others)

    def step(self) -> bool:
        """Run one hook that is due, or go on to the next timer; return whether there was any."""
        self.write()
        if self._run_one(list(self.agents.values())):
            return True
        self.check_rest()
        timers = self.list_timers()
        if not timers:
            return False
        self.now_s = max(self.now_s, min(timers))
        return True

    def list_timers(self) -> list[int]:
        agents = (agent for agent in self.agents.values() if not agent.is_down)
        moments = (at_s for a in agents for at_s in (a.wake_at_s, a.repeat_at_s))
        return [at_s for at_s in moments if at_s is not None]

    def _run_one(self, agents: list[Agent]) -> bool:
        agents = [agent for agent in agents if not agent.is_down]
        for agent in agents:
            if agent.repeat_at_s is not None and agent.repeat_at_s <= self.now_s:
                agent.repeat_at_s, agent.due = None, ["stop"]
        ready = [a for a in agents if a.due or (a.wake_at_s or self.now_s + 1) <= self.now_s]
        if not ready:
            return False
        agent = self.rng.choice(ready)
        if agent.due:
            self.run_hook(agent, agent.due.pop(0))
        else:
            agent.wake_at_s = None
            self.run_hook(agent, "update_status")
        return True

    def read_claim(self) -> str:
        """Return the token that an operator would be asked to confirm."""
        with suppress(KeyError, ValueError):
            return str(json.loads(self.app_bag["claim"])["token"])
        return ""

    def is_healthy(self) -> bool:
        """Whether all units that stay are members, and say so."""
        if not self.clusters or not self.staying or len(self.staying) != len(self.present):
            return False
        cluster = self.staying[0].cluster
        count = len(self.staying)
        noun = "member" if count == 1 else "members"
        return (
            cluster is not None
            and all(unit.cluster is cluster for unit in self.staying)
            and {m.name for m in cluster.members.values()}
            == {unit.name.replace("/", "") for unit in self.staying}
            and all(m.is_running and not m.is_learner for m in cluster.members.values())
            and all(
                agent.status is not None
                and agent.status.name == "active"
                and f"cluster is healthy with {count} {noun}" in agent.status.message
                for agent in self.agents.values()
            )
        )


def describe(model: WholeModel) -> str:
    """Return the end of a story, for whoever has to find out."""
    units = "\n".join(
        f"{name}: {agent.status} due={agent.due} wake={agent.wake_at_s} "
        f"{replace(agent.actor, bag=None, last_plan=None, cluster=None)}"
        for name, agent in model.agents.items()
    )
    app = {key: text[:200] for key, text in model.app_bag.items()}
    tail = "\n".join(model.trace[-40:])
    return f"{model.now_s} s, leader {model.leader}\n{tail}\n{units}\n{model.app_status}\n{app}"
