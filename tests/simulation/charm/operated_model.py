"""An `ExecutorModel` in which restores and rebuilds run, and in which one machine can fail or be cut off.

Each cluster has users. A snapshot is a file with those, and stands for an engine's tools too.
"""

from __future__ import annotations

import errno
import json
import shutil
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from copy import deepcopy
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import NO_MEMBER, MemberId
from etcd_charm.cluster.interfaces.access_changes import AuthState, list_role_assignment
from etcd_charm.workload.engines import log_heads
from etcd_charm.workload.engines.interface import Proof
from tests.simulation.charm.cluster_model import Cluster
from tests.simulation.charm.executor_model import FAULTS, ExecutorModel, FakeApi, PowerLoss
from tests.simulation.charm.fake_systemd import FakeSystemd, write_log
from tests.simulation.charm.whole_model import Agent, Fault, WholeModel

MEMBER = "member/store/data.mdb"
RESTORED = "member/restored"
"""In data that has never started: the number of its users in `OperatedModel.prepared`."""
READ_S = 40
"""Restored data takes longer to read than one hook waits."""


@dataclass
class Users:
    """The Auth service of one set of data."""

    is_enabled: bool = False
    users: dict[str, tuple[str, ...]] = field(default_factory=dict)
    roles: dict[str, frozenset] = field(default_factory=dict)
    revision: int = 1

    def read(self) -> AuthState:
        return AuthState(self.is_enabled, dict(self.users), dict(self.roles), self.revision)

    def keep(self, access) -> None:
        """The rules are those of the charm that asks, which may be a released one."""
        package = type(access).__module__.partition(".")[0]
        rules = sys.modules[f"{package}.cluster.interfaces.access_changes"]
        self.apply(rules.list_changes(self.read(), access))

    def apply(self, changes) -> None:
        for change in list(changes):
            self.revision += 1
            match change.verb:
                case "auth enable" | "auth disable":
                    self.is_enabled = change.verb == "auth enable"
                case "user add":
                    self.users[change.name] = ()
                case "user grant-role":
                    self.users[change.name] += (change.target,)
                case "role add":
                    self.roles[change.name] = frozenset()
                case "role grant-permission":
                    self.roles[change.name] |= {change.target}
                case _:
                    raise Fault(f"the charm takes access away: {change}")

    def delete(self, name: str) -> None:
        del self.users[name]
        self.revision += 1


class OperatedMachine(FakeSystemd):
    """It starts restored data, and continues alone if its configuration says so."""

    def __init__(self, model, actor, folder) -> None:
        super().__init__(model, actor, folder)
        self.is_full = self.is_cut_off = False
        self.has_own_root = False
        """If so, only the disk of the data can be full."""
        self.ready_at_s = 0
        """When the restored data will have been read."""

    def run(self, words: Sequence[str]) -> str:
        if "inspect" in words:  # the higher the unit's number, the longer its log
            return json.dumps({"lastTerm": 2, "lastIndex": 10 + int(self.actor.name[-1])})
        return super().run(words)

    def _show(self):
        self.catch_up()
        was_ready, found = self.was_ready, super()._show()
        if self.is_cut_off and not was_ready and not self.model.has_quorum(self.actor):
            self.was_ready = False
            found["ActiveState"] = "activating" if self.version else "inactive"
        return found

    def catch_up(self) -> None:
        if self.ready_at_s and self.model.now_s >= self.ready_at_s and self.version:
            self._serve()

    def _serve(self) -> None:
        data, model, actor = self.paths.data, self.model, self.actor
        is_forced, is_restored = self.config.get("force-new-cluster"), (data / RESTORED).exists()
        if self.is_full or ((is_forced or is_restored) and model.refuses_data):
            self.defect = "crashes"
        elif is_restored and model.now_s < self.started_s + READ_S:
            self.ready_at_s = self.started_s + READ_S
        elif not (data / MEMBER).exists():
            super()._serve()
        else:
            if is_restored:
                self._found_restored()
            (identity,) = map(log_heads.decode_raftkv, log_heads.read_all(data))
            actor.cluster = model.clusters[identity.cluster_id - 1]
            actor.member_id = MemberId(identity.member_id)
            if member := actor.cluster.members.get(actor.member_id):
                member.is_running = True
                if is_forced:
                    actor.cluster.members, member.is_learner = {member.member_id: member}, False
                    actor.cluster.forced_starts += 1
        model.apply_partition()

    def _found_restored(self) -> None:
        model, data = self.model, self.paths.data
        cluster = Cluster(cluster_id=len(model.clusters) + 1)
        model.clusters.append(cluster)
        model.users[cluster.cluster_id] = model.prepared[int((data / RESTORED).read_text())]
        member_id = cluster.found(str(self.config["name"]), self.actor.peer_url)
        write_log(data, cluster.cluster_id, member_id)
        (data / RESTORED).unlink()
        self.ready_at_s = 0

    def stop(self) -> None:
        self.ready_at_s = 0
        super().stop()

    def make_room(self) -> None:
        self.is_full = False
        if self.defect == "crashes":  # systemd keeps restarting it
            self._start()


class OperatedApi(FakeApi):
    """A machine that is cut off reaches only its own member, and no other machine reaches that."""

    def _list_doors(self, urls):
        units = {unit.client_url: unit for unit in self._model.present if unit.is_running}
        doors = [units[url] for url in urls if url in units]
        return [door for door in doors if self._model.is_connected(door)]

    def _reach(self, urls):
        for door in self._list_doors(urls):
            if self._model.has_quorum(door):
                return door.cluster
        raise Retry("no quorum answers")

    def probe(self, own_url, peer_urls, marks):
        model, doors = self._model, self._list_doors((own_url, *peer_urls))
        if not doors:
            return None
        door = max(doors, key=model.has_quorum)
        view = door.cluster.view()
        hidden = {unit.member_id for unit in model.present if not model.is_connected(unit)}
        members = tuple(
            replace(one, is_reachable=False, is_cut_off=False) if one.member_id in hidden else one
            for one in view.members
        )
        if not model.has_quorum(door):
            members = tuple(replace(one, is_cut_off=False) for one in members)
            return replace(view, members=members, has_quorum=False, leader_id=NO_MEMBER)
        return replace(view, members=members)

    def list_reachable(self, urls):
        running = (unit for unit in self._model.present if unit.is_running)
        reached = {unit.peer_url for unit in running if self._model.is_connected(unit)}
        return frozenset(reached.intersection(urls))

    def list_full(self, view):
        return self._model.list_full()

    def read_member_lists(self, urls):
        doors = {door.client_url: door for door in self._list_doors(urls)}
        return {
            url: frozenset(doors[url].cluster.members) if url in doors else None for url in urls
        }

    def read_revision(self, urls):
        doors = self._list_doors([urls] if isinstance(urls, str) else urls)
        return doors[0].cluster.revision if doors else 0

    def _find_users(self, urls) -> Users:
        return self._model.find_users(self._reach(urls))

    def keep_access(self, urls, access):
        self._find_users(urls).keep(access)

    def set_role(self, urls, name, role):
        users = self._find_users(urls)
        users.apply(list_role_assignment(users.read(), name, role))

    def list_users(self, urls):
        return sorted(self._find_users(urls).users)

    def read_roles(self, urls, names):
        return {name: held for name, held in self._find_users(urls).users.items() if name in names}

    def read_auth(self, view, expected):
        return self._model.find_users(self._model.clusters[view.cluster_id - 1]).read()


class OperatedModel(ExecutorModel):
    """Units, their clusters' users, and what a person is waiting to do."""

    machine = OperatedMachine
    api = OperatedApi

    def __init__(self, seed: int, folder: Path) -> None:
        super().__init__(seed, folder)
        self.users: dict[int, Users] = {}
        self.prepared: list[Users] = []
        self.snapshot = Users()
        self.refuses_data = False
        """Neither restored data nor a survivor starts."""
        self.unwanted = ""
        """A user that a person deletes from each cluster, as soon as that answers."""
        self.deleted_in: set[int] = set()
        self.guards_majority = True
        self.scratch_bytes = 0
        """If not 0, the free space of the root disks: too little for a member beside the real one."""
        self.in_trial = None
        """What happens once, while the staged engine is being checked as a member."""

    def patch(self) -> ExitStack:
        stack, mkstemp = super().patch(), tempfile.mkstemp

        def create_file(*arguments, **options):
            if self._is_full(options.get("dir")):
                raise OSError(errno.ENOSPC, "No space left on device")
            return mkstemp(*arguments, **options)

        def measure(path):
            free = self.scratch_bytes if path == self.here.paths.root else 0
            return SimpleNamespace(
                total=1 << 40, free=0 if self._is_full(path) else free or 1 << 39
            )

        fakes = {"tempfile.mkstemp": create_file, "shutil.disk_usage": measure}
        for package in self.packages:
            fakes[f"{package}.workload.backups.restoring._make_and_prove"] = self._restore
            fakes[f"{package}.workload.local_host.LocalHost.write_private"] = lambda *_: None
        for target, fake in fakes.items():
            stack.enter_context(mock.patch(target, fake))
        return stack

    def _is_full(self, path) -> bool:
        """Whether a path is on a full disk. /run is in memory."""
        full = (machine for machine in self.machines if machine.is_full)
        roots = [str(one.paths.local if one.has_own_root else one.paths.root) for one in full]
        return str(path).startswith(tuple(roots)) and not any(
            f"{one}/run" in str(path) for one in roots
        )

    def _restore(self, machine, wanted, making, v2_target, access) -> Proof:
        """Stand for the engine's tool, and for the temporary member that gets the users."""
        users = deepcopy(self.snapshot)
        users.keep(access)
        (making.target / MEMBER).parent.mkdir(parents=True)
        (making.target / MEMBER).write_text("restored")
        (making.target / RESTORED).write_text(str(len(self.prepared)))
        write_log(making.target, 99, 99)
        self.prepared.append(users)
        return Proof(10**7, roles=dict(users.users))

    @contextmanager
    def _run_scratch(self, *arguments, **options) -> Iterator:
        with super()._run_scratch(*arguments, **options) as is_alive:
            self.scratch_defect = (
                "crashes"
                if self._is_full(self.here.paths.var) or self.scratch_bytes
                else self.scratch_defect
            )
            yield is_alive

    def _check_member(self, url, *arguments, **options):
        if self.in_trial and self.here.paths.find_trial_file("raftkvd").exists():
            happening, self.in_trial = self.in_trial, None
            happening(self.agents[self.here.actor.name])
        (machine,) = (one for one in self.machines if one.actor.client_url == url)
        if machine.is_full or not self.has_quorum(machine.actor):
            return FAULTS["hangs"]
        return super()._check_member(url, *arguments, **options)

    def _stop_service(self, name: str) -> None:
        if self.guards_majority and "restore" not in self.app_bag:
            super()._stop_service(name)
        else:
            self.here.stop()

    # --- the network, and clients ---

    def is_connected(self, unit) -> bool:
        """Whether the machine whose hook runs reaches a unit."""
        there = self.agents[unit.name].machine
        return there is self.here or not (there.is_cut_off or self.here.is_cut_off)

    def has_quorum(self, unit) -> bool:
        """Whether a unit's member runs and is part of a quorum."""
        if not unit.is_running:
            return False
        return unit.cluster.has_quorum() and not unit.cluster.members[unit.member_id].is_cut_off

    def apply_partition(self) -> None:
        """Mark the members that other members do not reach. A sole voter needs none."""
        cut_off = {one.actor.peer_url for one in self.machines if one.is_cut_off}
        for cluster in self.clusters:
            voters = [one for one in cluster.members.values() if not one.is_learner]
            for member in cluster.members.values():
                member.is_cut_off = member.peer_url in cut_off and voters != [member]

    def find_users(self, cluster: Cluster) -> Users:
        return self.users.setdefault(cluster.cluster_id, Users())

    def write(self) -> None:
        for machine in self.machines:
            machine.catch_up()
        self.apply_partition()
        serving = [cluster for cluster in self.clusters if cluster.accepts_writes()]
        if any(cluster is not self.clusters[-1] for cluster in serving):
            raise Fault("a cluster takes writes after a restore has replaced it")
        for cluster in serving:
            if self.unwanted and cluster.cluster_id not in self.deleted_in:
                self.find_users(cluster).delete(self.unwanted)
                self.deleted_in.add(cluster.cluster_id)
                self._notify(None, "update_status")  # the watchers see the auth revision
        super().write()

    # --- faults ---

    def run_hook(self, agent: Agent, name: str) -> None:
        """`PowerLoss` ends only this hook, as when Juju's agent is killed."""
        try:
            WholeModel.run_hook(self, agent, name)
        except PowerLoss:
            agent.due.insert(0, name)

    def cut_off(self, agent: Agent) -> None:
        self.trace.append(f"--- {agent.actor.name} is cut off")
        agent.machine.is_cut_off = True
        self.apply_partition()
        self._notify(None, "update_status")

    def fill_disk(self, agent: Agent) -> None:
        self.trace.append(f"--- the disk of {agent.actor.name} is full")
        agent.machine.is_full = True
        agent.due.append("update_status")

    def crash(self, agent: Agent) -> None:
        self.switch_off(agent)
        agent.machine.stop()

    def stop_by_hand(self, agent: Agent) -> None:
        self.trace.append(f"--- systemctl stop on {agent.actor.name}")
        agent.machine.stop()
        self._notify(None, "update_status")

    def remove_by_force(self, agent: Agent) -> None:
        self.crash(agent)
        agent.actor.is_dying = agent.actor.is_dead = True
        del self.agents[agent.actor.name]
        self._tell_goal_state()

    def heal(self) -> None:
        """End every fault of a machine."""
        self.trace.append("--- the faults end")
        for agent in self.agents.values():
            agent.machine.is_cut_off = False
            if agent.machine.is_full:
                agent.machine.make_room()
            if agent.is_down:
                agent.is_down = False
                self.reboot_one(agent)
        self.apply_partition()

    @contextmanager
    def branch(self) -> Iterator[None]:
        """Go back to the present state after the block, files included."""
        objects = [self, self.goal_state, *self.machines]
        shared = [*objects, self.secrets, *(agent.context for agent in self.agents.values())]
        saved = deepcopy(list(map(vars, objects)), {id(one): one for one in shared})
        copy = self.folder.with_name(f"{self.folder.name}-saved")
        if not copy.exists():
            shutil.copytree(self.folder, copy, symlinks=True)
        try:
            yield
        finally:
            shutil.rmtree(self.folder)
            copy.rename(self.folder)
            for one, state in zip(objects, saved, strict=True):
                vars(one).clear()
                vars(one).update(state)
