"""A charm with fakes at its two borders: the engine, and the names of the units."""

import dataclasses
import inspect
import itertools
import marshal
import os
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any

import pytest
import yaml
from cryptography.hazmat.primitives.asymmetric import rsa
from ops import CharmMeta, framework, testing
from ops._private import yaml as ops_yaml
from scenario import _runtime

from charm import EtcdCharm
from etcd_charm.cluster.errors import Retry
from etcd_charm.cluster.facts import UnitName
from etcd_charm.workload.interfaces import Workload
from tests.unit.etcd_charm.fake_engine import FakeEngine

ROOT = Path(__file__).resolve().parents[3]
ADDRESS = "10.0.0.0"

DECLARED = {
    name: yaml.safe_load((ROOT / f"{name}.yaml").read_text())
    for name in ("metadata", "config", "actions")
}
for _action in DECLARED["actions"].values():
    for _schema in _action.get("params", {}).values():
        if isinstance(
            _schema["type"], list
        ):  # valid JSON schema, but Scenario knows one type only
            _schema["type"] = _schema["type"][0]


def done_once(work: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Remember what came of equal data; each caller has its own copy."""
    known: dict[bytes, bytes] = {}

    def call(given: Any) -> Any:
        key = marshal.dumps(given, 2)
        if key not in known:
            known[key] = marshal.dumps(work(given))
        return marshal.loads(known[key])

    return call


# Scenario writes them and ops reads them anew for every hook: most of a hook's time.
_runtime.yaml = SimpleNamespace(safe_dump=done_once(partial(yaml.dump, Dumper=yaml.CSafeDumper)))
ops_yaml.safe_load = done_once(ops_yaml.safe_load)
CharmMeta.from_yaml = staticmethod(cache(CharmMeta.from_yaml))
if os.access("/dev/shm", os.W_OK):
    _runtime.tempfile = SimpleNamespace(
        TemporaryDirectory=partial(TemporaryDirectory, dir="/dev/shm")
    )
# ops checks the signature of each of sixty observers for every hook: a third of the rest.
_ANY_CALL = SimpleNamespace(bind=lambda _event: None)
framework.inspect = SimpleNamespace(**{**vars(inspect), "signature": lambda *_, **__: _ANY_CALL})

RSA_KEYS = 8
_generate_rsa_key = rsa.generate_private_key


@cache
def _pooled_rsa_key(_number: int, public_exponent: int, key_size: int) -> rsa.RSAPrivateKey:
    return _generate_rsa_key(public_exponent, key_size)


@pytest.fixture(autouse=True)
def rsa_pool(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let all tests share a few RSA keys, because each takes a tenth of a second to generate."""
    numbers = itertools.cycle(range(RSA_KEYS))

    def draw(public_exponent: int, key_size: int) -> rsa.RSAPrivateKey:
        return _pooled_rsa_key(next(numbers), public_exponent, key_size)

    monkeypatch.setattr(rsa, "generate_private_key", draw)


class FakeGoalState:
    def __init__(self, units: dict[str, str]) -> None:
        self.units = units
        self.leavers: dict[str, dict[str, str]] = {}
        """Databags of units that left the peer relation."""
        self.problem = ""
        """Why Juju cannot say which units there are."""
        self.public_address = ""

    def read_units(self) -> dict[UnitName, str]:
        if self.problem:
            raise Retry(self.problem)
        return {UnitName(name): status for name, status in self.units.items()}

    def read_leaver(self, relation_id: int, unit: UnitName) -> dict[str, str]:
        return self.leavers.get(unit, {})

    def read_public_address(self) -> str:
        return self.public_address


@dataclasses.dataclass
class Bench:
    """Everything that a test of the whole charm touches."""

    engine: FakeEngine
    goal_state: FakeGoalState
    context: testing.Context[EtcdCharm]
    placeholder: Path

    def run(self, event: Any, state: testing.State) -> testing.State:
        """Run one hook."""
        return self.context.run(event, self.complete(state))

    def wake(self, state: testing.State) -> testing.State:
        """Run the hook of this unit's timer."""
        with self.context(self.context.on.collect_unit_status(), self.complete(state)) as frame:
            frame.charm.on.cluster_wake.emit()
            return frame.run()

    def complete(self, state: testing.State) -> testing.State:
        """Return the state with a placeholder for each resource that is not attached."""
        given = {resource.name for resource in state.resources}
        missing = {
            testing.Resource(name=name, path=self.placeholder)
            for name in ("raftkv", "etcd", "etcdctl")
            if name not in given
        }
        return dataclasses.replace(state, resources={*state.resources, *missing})

    def found(self, **changes: Any) -> testing.State:
        """Run the hooks of a first unit until it is the cluster's only member."""
        on = self.context.on
        changes.setdefault("relations", {testing.PeerRelation("cluster")})
        state = testing.State(leader=True, **changes)
        for event in (on.leader_elected(), on.config_changed(), on.start()):
            state = self.run(event, state)
        for _ in range(2):  # the second one switches auth on
            state = self.run(on.update_status(), state)
        return state


@pytest.fixture
def bench(tmp_path: Path) -> Callable[..., Bench]:
    def make(unit_id: int = 0, units: dict[str, str] | None = None) -> Bench:
        engine = FakeEngine(f"etcd/{unit_id}")
        engine.scratch = tmp_path
        goal_state = FakeGoalState(units or {f"etcd/{unit_id}": "active"})

        class CharmUnderTest(EtcdCharm):
            def make_workload(self) -> Workload:
                return engine.workload

            def make_goal_state(self) -> FakeGoalState:
                return goal_state

        context = testing.Context(
            CharmUnderTest,
            meta=DECLARED["metadata"],
            config=DECLARED["config"],
            actions=DECLARED["actions"],
            unit_id=unit_id,
        )
        placeholder = tmp_path / "raftkv.tar.gz"
        placeholder.touch()
        return Bench(engine, goal_state, context, placeholder)

    return make


def peer_bag(state: testing.State) -> dict[str, str]:
    return dict(state.get_relations("cluster")[0].local_unit_data)


def app_bag(state: testing.State) -> dict[str, str]:
    return dict(state.get_relations("cluster")[0].local_app_data)
