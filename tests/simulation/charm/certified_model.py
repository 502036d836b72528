"""A model of whole charms whose certificates count, and that may be related to an authority.

A charm reaches a member, and a member another, only if each side takes the other's certificate.
Whenever all hooks have run, everybody has to reach everybody.
"""

from __future__ import annotations

import datetime as dt
import itertools
import random
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from unittest import mock

from ops import testing

from etcd_charm.cluster.facts import UnitName
from etcd_charm.reconcile.relations import credentials
from etcd_charm.workload.certificates import LAST_CALL
from etcd_charm.workload.key_files import KeyFiles
from tests.simulation.charm.actors import Unit
from tests.simulation.charm.authority import Authority, Mood, to_time
from tests.simulation.charm.certified_machine import CertifiedMachine
from tests.simulation.charm.handshakes import NOT_TRUSTED, find_refusal, read_end_s
from tests.simulation.charm.whole_model import Agent, Fault, WholeModel

BEGIN_S = 1_800_000_000
LATE_S = 900
NEAR_S = 3600
"""A model at rest goes on to a certificate's next moment if that is so near; else a story has to."""
HOOKS_AT_ONCE = 400
"""So many hooks in one second are a model that never comes to rest."""
CREATED, CHANGED, BROKEN = "relation_created", "certificates_changed", "relation_broken"


class NeedsForce(Exception):  # noqa: N818 - what the operator has to do
    """A leaver could not go before a former authority's certificate ended: it trusts no member."""


@dataclass
class Side:
    """One unit's side of the relation, from its relation-created to its relation-broken."""

    authority: Authority
    bag: dict[str, str] = field(default_factory=dict)


class CertifiedModel(WholeModel):
    """Units with real files of certificates, and the relation `certificates`."""

    machine = CertifiedMachine
    key_files: type[KeyFiles] = KeyFiles

    def __init__(self, seed: int, folder: Path) -> None:
        super().__init__(seed, folder)
        self.now_s = BEGIN_S
        self.whims = random.Random(f"authority {seed}")
        """Chance for all that concerns certificates."""
        self.authority: Authority | None = None
        self.sides: dict[UnitName, Side] = {}
        self.relation_ids = itertools.count(2)
        self.answer_at_s: int | None = None
        self.outlived: set[UnitName] = set()
        """Units that could trust no new authority when the end of a certificate made another one change."""
        self.second = (self.now_s, 0)
        """The present time, and how many hooks had run before it."""
        if self.whims.random() < 0.25:
            self.options["engine"] = self.engine = "etcd"

    def patch(self) -> ExitStack:
        """Files belong to whoever runs the tests, and no power fails."""
        stack = super().patch()
        stack.enter_context(mock.patch.object(credentials, "now", self.read_time))
        stack.enter_context(mock.patch("os.geteuid", return_value=1000))
        stack.enter_context(mock.patch("os.fsync"))
        return stack

    def read_time(self) -> dt.datetime:
        return to_time(self.now_s)

    def find_machine(self, unit: Unit) -> CertifiedMachine:
        machine = self.agents[unit.name].machine
        assert isinstance(machine, CertifiedMachine)
        return machine

    # --- connections ---

    def can_ask(self, actor: Unit, door: Unit) -> bool:
        return not self._judge_call(actor, door)

    def _judge_call(self, actor: Unit, door: Unit) -> str:
        has_tls = door.cluster is not None and door.cluster.members[door.member_id].has_tls
        return self.find_machine(actor).judge_call(self.find_machine(door)) if has_tls else ""

    def _listen(self, unit: Unit) -> None:
        super()._listen(unit)
        self.find_machine(unit).load_authorities()

    def write(self) -> None:
        """Members that refuse each other would lose the quorum, or their reserve: it never is so."""
        running = [unit for unit in self.present if unit.is_running]
        for one, other in itertools.combinations(running, 2):
            if refusal := self.find_machine(one).judge_link(self.find_machine(other)):
                raise Fault(f"the members of {one.name} and {other.name} part: {refusal}")
        super().write()

    def check_rest(self) -> None:
        """Every charm reaches every member, unless a disk has taken no new certificate."""
        machines = [self.find_machine(a.actor) for a in self.agents.values() if not a.is_down]
        able = [one.actor for one in machines if one.files and not (one.is_full or one.is_behind)]
        for actor, door in itertools.product(able, repeat=2):
            if door.is_running and (refusal := self._judge_call(actor, door)):
                if actor.is_dying and actor.name in self.outlived and refusal == NOT_TRUSTED:
                    raise NeedsForce(actor.name)
                raise Fault(f"{actor.name} cannot ask the member of {door.name}: {refusal}")
        for actor in able:
            status = self.agents[actor.name].status
            if actor.name in self.sides and status.name == "active":
                self._check_status(actor, status.message)

    def _check_status(self, actor: Unit, message: str) -> None:
        """A unit says that it lacks a related certificate, and finds no fault with a good one."""
        machine, side = self.find_machine(actor), self.sides[actor.name]
        if not machine.related_authority and not ("authority" in message or "provider" in message):
            raise Fault(f"{actor.name} has no related certificate, and does not say so")
        answer = side.authority.find_answer(side.bag)
        if answer is not None and "waiting for the TLS provider" in message:
            key = answer.key or machine.files[machine.paths.server_key.name]
            shown = (answer.certificate + answer.between, key, answer.ca)
            moments = (self.now_s - 1, self.now_s + int(LAST_CALL.total_seconds()))
            if not any(find_refusal(*shown, at_s, machine.address) for at_s in moments):
                raise Fault(f"{actor.name} refuses a certificate that clients take")

    # --- the relation ---

    def relate(self, *, is_legacy: bool) -> None:
        """Juju refuses that until every unit has left the former relation."""
        if self.authority is not None or self.sides:
            return
        self.trace.append(f"--- an authority is related, {is_legacy=}")
        self.authority = Authority(next(self.relation_ids), self.now_s, is_legacy=is_legacy)
        for unit in self.staying:
            self.agents[unit.name].due.append(CREATED)

    def unrelate(self) -> None:
        self.trace.append("--- the relation is removed")
        self.authority, self.answer_at_s = None, None
        for name, agent in self.agents.items():
            agent.due = [hook for hook in agent.due if hook not in (CREATED, CHANGED, BROKEN)]
            agent.due += [BROKEN] if name in self.sides else []

    def add_unit(self) -> None:
        super().add_unit()
        self.trace.append(f"--- {self.staying[-1].name} is added")
        if self.authority is not None:
            self.agents[self.staying[-1].name].due.insert(1, CREATED)

    def remove_unit(self, name: UnitName) -> None:
        """A unit leaves its relations before its teardown."""
        super().remove_unit(name)
        if self.sides.pop(name, None):
            self.call_authority()

    def call_authority(self) -> None:
        """Give the authority a hook."""
        if self.authority is not None and self.answer_at_s is None:
            is_late = self.authority.mood is Mood.LATE
            self.answer_at_s = self.now_s + (self.whims.randrange(LATE_S) if is_late else 0)

    def tell_units(self) -> None:
        """Give all units a hook, for what the authority has written."""
        for name in self.sides:
            if CHANGED not in self.agents[name].due:
                self.agents[name].due.append(CHANGED)

    def _let_answer(self) -> None:
        authority, self.answer_at_s = self.authority, None
        if authority is None or authority.mood is Mood.SILENT:
            return
        before = (authority.app_bag, authority.unit_bag)
        authority.answer((side.bag for side in self.sides.values()), self.now_s)
        if (authority.app_bag, authority.unit_bag) != before:
            self.tell_units()

    # --- hooks ---

    def build_state(self, agent: Agent) -> testing.State:
        state = super().build_state(agent)
        side = self.sides.get(agent.actor.name)
        if side is None:
            return state
        relation = testing.Relation(
            "certificates",
            id=side.authority.relation_id,
            local_unit_data=dict(side.bag),
            remote_app_data=dict(side.authority.app_bag),
            remote_units_data={0: dict(side.authority.unit_bag)},
        )
        return replace(state, relations={*state.relations, relation})

    def make_event(self, agent: Agent, name: str, state: testing.State) -> Any:
        if name not in (CREATED, CHANGED, BROKEN):
            return super().make_event(agent, name, state)
        (relation,) = state.get_relations("certificates")
        if name == CHANGED:
            return agent.context.on.relation_changed(relation, remote_unit=0)
        if name == BROKEN:
            del self.sides[agent.actor.name]
        return getattr(agent.context.on, name)(relation)

    def run_hook(self, agent: Agent, name: str) -> None:
        if name == CREATED:
            assert self.authority is not None
            self.sides[agent.actor.name] = Side(self.authority)
        machine = self.find_machine(agent.actor)
        former, authority = machine.files.get("server.crt", ""), machine.related_authority
        super().run_hook(agent, name)
        if authority in ("", machine.related_authority) or agent.actor.name not in self.sides:
            return
        left_s = read_end_s(former) - self.now_s
        if left_s <= LAST_CALL.total_seconds():
            self.outlived |= {
                name
                for name, one in self.agents.items()
                if one.is_down or one.machine.is_full or one.actor.is_dying
            }
        elif not machine.related_authority:
            raise Fault(f"{agent.actor.name} gives up a related certificate {left_s} s early")

    def _absorb(self, agent: Agent, after: testing.State) -> None:
        super()._absorb(agent, after)
        side = self.sides.get(agent.actor.name)
        if side is not None:
            bag = dict(after.get_relation(side.authority.relation_id).local_unit_data)
            if bag != side.bag:
                side.bag = bag
                self.call_authority()

    def list_due(self) -> list[int]:
        """Return when the watches next give hooks for certificates."""
        moments = (self.find_machine(unit).due_s for unit in self.present)
        return [due_s for due_s in moments if due_s is not None]

    def list_timers(self) -> list[int]:
        near = [due_s for due_s in self.list_due() if due_s <= self.now_s + NEAR_S]
        answer = [] if self.answer_at_s is None else [self.answer_at_s]
        return [*super().list_timers(), *near, *answer]

    def _run_one(self, agents: list[Agent]) -> bool:
        if self.second[0] != self.now_s:
            self.second = (self.now_s, self.hooks_run)
        if self.hooks_run - self.second[1] > HOOKS_AT_ONCE:
            raise Fault("the model does not come to rest")
        if self.answer_at_s is not None and self.answer_at_s <= self.now_s:
            is_idle = not any(agent.due and not agent.is_down for agent in agents)
            if is_idle or self.whims.random() < 0.5:
                self._let_answer()
        for agent in agents:
            machine = self.find_machine(agent.actor)
            if machine.due_s is not None and machine.due_s <= self.now_s:
                machine.passed_s = machine.due_s
                agent.due.append("update_status")
        return super()._run_one(agents)
