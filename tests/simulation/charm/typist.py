"""What people type: every option and every parameter, with values that are right, wrong and odd."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Any

from tests.simulation.charm.cluster_model import CLOSED_PORT
from tests.unit.etcd_charm.conftest import DECLARED

if TYPE_CHECKING:
    from tests.simulation.charm.whole_model import Agent, WholeModel

NUMBERS = (-1, 0, 1, 99, 150, 2379, 2380, 4001, 8080, 65_536, 10**12)
WORDS = ("", " ", "auto", "0", "1", "8T", "4G", "512M", "much", "1h", "10.0.0.300", "{unit}.org")
WORDS += ("9" * 5000,)  # a key that was stuck
RIGHT = {
    "engine": ("raftkv", "etcd"),
    "log-level": ("debug", "info"),
    "audit-log": ("off", "changes"),
    "auto-compaction-mode": ("periodic", "revision"),
    "network-profile": ("lan", "wan", "measured"),
    "leader-zone": ("north", "south"),
    "tls_cipher_suites": ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",),
    "quota": ("4G", "auto"),
    "snapshot-schedule": ("daily",),
    "recovery-window": ("30d",),
    "follow": ("secret:d57v0dnmp25c762e5vpg",),
    "old-snapshot-keys": ("secret:d57v0dnmp25c762e5vpg",),
    "snapshot-key": ("secret:d57v0dnmp25c762e5vpg",),
}
"""Values of options that few would hit upon by chance."""
UNITS = ("etcd0", "etcd/1", "etcd/9", "7d2", "")
PARAMETERS: dict[str, tuple[Any, ...]] = {
    "cn": ("bob", "eve", "root", "db-x-1", "", "ä"),
    "role": ("readers", "all-keys", "none-such", ""),
    "serial": ("ab", "no", ""),
    "member": UNITS,
    "to": UNITS,
    "time": ("2026-12-18 14:03:20", "noon", ""),
    "id": ("m/a/b.tar.gz", ""),
    "prefix": ("app/", ""),
    "since": ("2h", ""),
    "at": ("noon", ""),
    "plane": ("peer", "client", "server", "all"),
}
LONG_S = 3 * 3600
"""As long as an operator is at lunch."""


def choose_option(rng: random.Random) -> tuple[str, Any]:
    """Return an option with a value; `None` resets it."""
    options = DECLARED["config"]["options"]
    name = rng.choice(sorted(options))
    kind = options[name]["type"]
    if rng.random() < 0.2:
        return name, None
    if kind == "boolean":
        return name, rng.random() < 0.5
    if kind == "int":
        return name, rng.choice(NUMBERS)
    return name, rng.choice(
        RIGHT[name] * 3 if kind == "secret" else (*RIGHT.get(name, ()), *WORDS)
    )


def choose_parameters(model: WholeModel, agent: Agent, action: str) -> dict[str, Any]:
    """Return some of an action's parameters."""
    rng = model.rng
    declared = DECLARED["actions"][action].get("params", {})
    required = DECLARED["actions"][action].get("required", ())
    names = {
        *required,
        *rng.sample(sorted(declared), min(len(declared), rng.choice([0, 1, 1, 2]))),
    }
    if "path" in declared and rng.random() < 0.6:
        names = {"path"}
    chosen = {name: _choose_value(model, name, declared[name]["type"]) for name in sorted(names)}
    if "confirm" in chosen and declared["confirm"]["type"] != "boolean" and rng.random() < 0.7:
        last = next(
            (p for n, _, p in reversed(agent.outcomes) if n == action and "confirm=" in p), ""
        )
        word = last.rpartition("confirm=")[2].split(",")[0]
        chosen["confirm"] = word or model.read_claim() or "x"
    return chosen


def choose_recovery(model: WholeModel) -> tuple[str, dict[str, Any]]:
    """Return what an operator types in an outage, with the parameters that get it accepted."""
    lines: list[tuple[str, dict[str, Any]]] = [
        ("pause", {"force": True}),
        ("resume", {}),
        ("restore", {"path": str(min(model.folder.glob("snapshot-*.db")))}),
        ("rebuild-cluster", {"confirm": model.app_bag.get("cluster-id", "none")}),
    ]
    return model.rng.choices(lines, weights=(3, 3, 1, 2))[0]


def choose_peer_port(rng: random.Random) -> int | None:
    """Return a value of `management_port`, which a firewall may not let through."""
    return rng.choice([CLOSED_PORT, CLOSED_PORT, 3380, None])


def choose_absences(rng: random.Random) -> list[str]:
    """Return some of the lines that take a member away for a while or for good, in any order."""
    return rng.sample(["config", "remove-unit", "pause", "defrag"], 3)


def _choose_value(model: WholeModel, name: str, kind: str) -> Any:
    rng = model.rng
    if name in ("path", "target"):
        return rng.choice(_list_paths(model))
    if kind == "boolean":
        return rng.random() < 0.5
    if kind == "integer":
        return rng.choice(NUMBERS)
    return rng.choice(PARAMETERS.get(name, WORDS))


def _list_paths(model: WholeModel) -> list[str]:
    """Return snapshots that there are, and what may be taken for one: all below one folder."""
    truncated = model.folder / "truncated.db"
    truncated.write_text("[1, 2")
    known = [str(path) for path in sorted(model.folder.glob("snapshot-*.db"))[-3:]]
    others = [truncated, model.folder, truncated / "below", model.folder / "missing"]
    return [*known * 4, *map(str, others), "relative", ""]
