"""A model whose units run the whole charm with its real executor, on directories.

Two borders are fakes: systemd with the other programs of the machine, and the cluster's client API.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from time import gmtime
from types import SimpleNamespace
from typing import Any
from unittest import mock

from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import Access, ClusterView, MemberId, MemberView
from etcd_charm.cluster.interfaces.access_changes import BUILT_IN, AuthState
from etcd_charm.workload import internal_errors, local, probes
from etcd_charm.workload.engines.interface import Fingerprint
from etcd_charm.workload.interfaces import Workload
from tests.simulation.charm.cluster_model import Cluster
from tests.simulation.charm.fake_systemd import WRONG_VALUE, FakeSystemd, read_defect
from tests.simulation.charm.whole_model import Agent, Fault, WholeModel, describe
from tests.unit.etcd_charm.workload.test_workload_files import write_wheel

GOOD = "0.2.0"
REST_S = 30
"""A unit whose next timer is further off only looks again whether anything has changed."""
FAULTS = {
    "fails": probes.Fault("put", "raftkv: KeyError", is_internal=True),
    "crashes": probes.Fault("get", "no answer"),
    "hangs": probes.Fault("get", "no answer"),
}


class PowerLoss(BaseException):
    """Nothing in the charm catches it."""


class FakeApi:
    """The cluster as `Admin` and `Upkeep` reach it."""

    tls = None

    def __init__(self, model: ExecutorModel) -> None:
        self._model = model

    def _reach(self, urls: Sequence[str]) -> Cluster:
        for unit in self._model.present:
            if unit.client_url in urls and unit.is_running and unit.cluster is not None:
                return unit.cluster
        raise Retry("no member answers")

    def probe(self, own_url: str, peer_urls: Sequence[str], marks: object) -> ClusterView | None:
        try:
            return self._reach((own_url, *peer_urls)).view()
        except Retry:
            return None

    def list_members(self, urls: Sequence[str]) -> tuple[MemberView, ...]:
        return self._reach(urls).view().members

    def add_learner(self, urls: Sequence[str], peer_url: str) -> None:
        self._reach(urls).add_learner(peer_url, 0)

    def promote_within(self, urls: Sequence[str], member_id: MemberId, wait_s: int) -> None:
        self._reach(urls).promote(member_id)

    def remove_member(self, urls: Sequence[str], member_id: MemberId) -> None:
        self._reach(urls).remove(member_id)

    def read_revision(self, urls: str | Sequence[str]) -> int:
        """`Upkeep` names one member, and `Admin` several."""
        return self._reach([urls] if isinstance(urls, str) else urls).revision

    def hash_data(self, url: str, revision: int) -> Fingerprint:
        (machine,) = (one for one in self._model.machines if one.actor.client_url == url)
        return Fingerprint(revision + (machine.paths.data / WRONG_VALUE).exists(), 0)

    def keep_access(self, urls: Sequence[str], access: Access) -> None:
        self._reach(urls).keep_auth(enabled=access.is_enabled)

    def transfer_leadership(self, url: str, transferee: MemberId) -> None:
        """The model's leader is the oldest member that runs."""

    def find_internal_errors(self, view: ClusterView) -> Mapping[str, str]:
        return internal_errors.check_all(view, self.tls)

    def read_auth(self, view: ClusterView, expected: Access) -> AuthState:
        users = {"root": ("root",), **{user.name: (user.role,) for user in expected.users}}
        roles = {role: frozenset([permission]) for role, permission in BUILT_IN.items()}
        return AuthState(self._model.clusters[-1].has_auth, users, roles)

    def list_disconnected(self, view: ClusterView, *_: float) -> frozenset[MemberId]:
        members = self._model.clusters[-1].members.values()
        return frozenset(member.member_id for member in members if not member.is_found)

    def list_untimely(self, urls: Sequence[str]) -> frozenset[str]:
        return frozenset()

    def list_reachable(self, urls: Sequence[str]) -> frozenset[str]:
        running = {unit.peer_url for unit in self._model.present if unit.is_running}
        return frozenset(running.intersection(urls))

    def reserve_pause(self, urls: Sequence[str]) -> ExitStack:
        return ExitStack()

    def is_locked(self, url: str) -> bool:
        return False


class ExecutorModel(WholeModel):
    """Units, the version in their charm, and what clients notice."""

    machine = FakeSystemd
    api = FakeApi
    packages: tuple[str, ...] = ("etcd_charm",)
    """The charms whose borders are fakes."""

    def __init__(self, seed: int, folder: Path) -> None:
        super().__init__(seed, folder)
        self.now_s = 1_700_000_000  # a wheel cannot be older than 1980
        self.version = GOOD
        self.here: FakeSystemd | None = None
        """The machine whose hook runs."""
        self.scratch_defect = ""
        self.free_bytes = 1 << 39
        self.loses_power: Callable[[], bool] = lambda: False
        """Asked whenever a hook waits."""

    @property
    def machines(self) -> list[FakeSystemd]:
        return [agent.machine for agent in self.agents.values()]

    def patch(self) -> ExitStack:
        stack = super().patch()
        fakes = {
            "machine.host.run_program": lambda words, **_: self.here.run(words),
            "machine.host.stop_service": self._stop_service,
            "machine.host.run_beside": self._run_scratch,
            "machine.host.ensure_system_user": lambda *_: None,
            "machine.host.has_account": lambda _: True,
            "machine.host.maps_replaced_code": lambda pid: pid == "1",
            "machine.host.runs_from": lambda _: False,
            "machine.listeners.list_taken": frozenset,
            "machine.listeners._list_strangers": lambda *_: (),
            "local.Admin": lambda _: self.api(self),
            "local.Upkeep": lambda *_: self.api(self),
            "member_metrics.fetch": lambda *_: b"",
            "probes.has_leader": lambda *_: self.scratch_defect not in ("crashes", "hangs"),
            "probes.exercise": lambda *_: FAULTS.get(self.scratch_defect),
            "probes.read_back": lambda *_: None,
            "probes.check_member": self._check_member,
            "probes.count_internal_errors": lambda *_: self.here.internal_errors,
        }
        for package, (name, fake) in itertools.product(self.packages, fakes.items()):
            stack.enter_context(mock.patch(f"{package}.workload.{name}", fake))
        for name, fake in (
            ("shutil.disk_usage", lambda _: SimpleNamespace(total=1 << 40, free=self.free_bytes)),
            ("time.monotonic", self.read_clock),
            ("time.gmtime", lambda at_s=None: gmtime(self.now_s if at_s is None else at_s)),
            ("time.sleep", self._sleep),
            ("os.geteuid", lambda: 1000),
            ("os.fsync", lambda _: None),
        ):
            stack.enter_context(mock.patch(name, fake))
        return stack

    def open_workload(self, machine: FakeSystemd) -> Workload:
        self.here = machine
        return local.open_workload(machine.paths)

    def _stop_service(self, name: str) -> None:
        cluster = self.here.actor.cluster
        had_quorum = cluster is not None and cluster.has_quorum() and len(cluster.members) > 2
        self.here.stop()
        if had_quorum and not cluster.has_quorum():
            raise Fault(f"{self.here.actor.name} stops {name}, and the quorum is lost")

    @contextmanager
    def _run_scratch(self, command: Sequence[str], log: Path, *_: Any, **__: Any) -> Iterator[Any]:
        self.scratch_defect = read_defect(command[0], is_member=False)
        data = log.with_name("data") / "member"
        if self.scratch_defect == "forgets" and data.exists():
            self.scratch_defect = "crashes"
        data.mkdir(parents=True, exist_ok=True)
        log.write_text("out of order")
        yield lambda: self.scratch_defect != "crashes"

    def _check_member(self, url: str, *_: Any, **__: Any) -> probes.Fault | None:
        (machine,) = (one for one in self.machines if one.actor.client_url == url)
        machine.internal_errors += machine.defect == "fails"
        return FAULTS.get(machine.defect)

    def _sleep(self, seconds: float) -> None:
        self.now_s += math.ceil(seconds)
        self.write()
        if self.loses_power():
            raise PowerLoss

    # --- what the operator and the world do ---

    def add_unit(self) -> None:
        super().add_unit()
        self._put_wheel(self.machines[-1])

    def refresh(self, version: str) -> None:
        """Type `juju refresh`."""
        self.trace.append(f"--- refresh to {version}")
        self.version = version
        for agent in self.agents.values():
            self._put_wheel(agent.machine)
            agent.due.append("upgrade_charm")

    def _put_wheel(self, machine: FakeSystemd) -> None:
        wheelhouse = machine.paths.wheelhouse
        for wheel in wheelhouse.glob("*.whl"):
            wheel.unlink()
        write_wheel(wheelhouse, self.version)
        (wheelhouse / "digest").write_text(self.version)

    def run_hook(self, agent: Agent, name: str) -> None:
        try:
            super().run_hook(agent, name)
        except PowerLoss:
            self.loses_power = lambda: False
            agent.due.insert(0, name)
            self.reboot()

    def reboot(self) -> None:
        """Cut the power of all machines. Each runs its first hook before the next one is up."""
        self.trace.append("--- all machines reboot")
        for machine in self.machines:
            machine.stop()
        for agent in self.rng.sample(list(self.agents.values()), len(self.agents)):
            agent.machine.boot()
            self.run_hook(agent, "start")
            self.now_s += 20

    def reboot_one(self, agent: Agent) -> None:
        """Cut the power of one machine; the others' watches notice."""
        agent.machine.stop()
        agent.machine.boot()
        agent.due.append("start")
        self._notify(agent.actor.name, "update_status")

    def rest(self) -> None:
        """Run hooks until nothing is due, and no timer is near."""
        for _ in range(300):
            is_near = any(at_s <= self.now_s + REST_S for at_s in self.list_timers())
            if not is_near and not any(agent.due for agent in self.agents.values()):
                return
            self.step()
        raise Fault(f"the units do not come to rest\n{describe(self)}")

    def run_on_leader(self, action: str, params: Mapping[str, Any] | None = None) -> str:
        """Type an action; return why it failed."""
        return self.run_action(self.agents[self.leader], action, params or {})

    def list_versions(self) -> list[str]:
        """Return the engine of each member that serves."""
        return [one.version for one in self.machines if one.actor.is_running]
