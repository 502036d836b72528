"""Which tests run together. Patterns are paths below ``tests/``, without ``.py``.

A test's mark alone decides its tier. ``./run test`` runs the unmarked tests, ``./run test-release`` adds
those marked ``long``, and ``./run test-long`` adds those marked ``weekly``.
"""

from fnmatch import fnmatch
from typing import NamedTuple

TIERS = ("default", "long", "weekly")


def _daemon(names: str) -> tuple[str, ...]:
    return tuple(f"integration/daemon/*/test_{name}" for name in names.split())


def _charm(names: str) -> tuple[str, ...]:
    return tuple(f"integration/etcd/test_{name}" for name in names.split())


SPEED = (
    "integration/localjuju/test_speed",
    *_daemon(
        """
        compaction defragmentation diagnose fair_turns freed_space large_ranges logins
        list_overload nothing_blocks silent_clients slow_disks watch_load
        """
    ),
)
"""Tests with time limits. They run one after the other, and need an otherwise idle machine."""

PARTS = {
    "speed": SPEED,
    "fault-matrix": ("fault_matrix/*",),
    "compatibility-charm": ("compatibility/test_actions",),
    "compatibility-engine": ("compatibility/*",),
    "compiled": _charm("compiled_engine"),
    "charm-stories": _charm("life consumers authorities lone_members three_units turns"),
    "charm-operations": ("integration/etcd/three_units/*",),
    "charm-storage": _charm("*storage btrfs buckets foreign_snapshot"),
    "charm-upgrades": _charm("upgrades first_release adoption"),
    "charm-repairs": _charm("self_healing dead_machines unreachable"),
    "charm-by-hand": _charm("runbooks_* users_by_hand changed_machines"),
    "charm-sweep-alone": _charm("sweep_alone"),
    "charm-sweep-paused": _charm("sweep_paused"),
    "charm-privileges": ("integration/etcd/privileges/*",),
    "charm-etcd": _charm("engine_* cluster_view temporary_member"),
    "manual-recovery": ("integration/etcd/manual/test_pages_of_recovery",),
    "manual-charmhub": ("integration/etcd/manual/test_pages_of_charmhub",),
    "manual-pages": ("integration/etcd/manual/*",),
    "charm-options": ("integration/etcd/*",),
    "localjuju": ("integration/localjuju/*",),
    "standbys": ("integration/daemon/replication/*",),
    "repositories": ("integration/daemon/kvbackup/*", "integration/daemon/snapshot/*"),
    "disks": _daemon("*disk* power_cut* failed_syncs file_systems *space large_stores"),
    "faults": _daemon("failover faults histories partitions *voter* transfers clocks *leases"),
    "daemon": ("integration/daemon/*",),
    "conformance": ("conformance/api/*", "conformance/raftkvctl/*", "differential/*"),
    "pythons": ("integration/test_pythons",),
    "client-programs": ("integration/*", "conformance/*"),
    "kubernetes": ("kubernetes/*",),
    "charm-simulations": ("simulation/charm/*",),
    "engine-simulations": ("simulation/*",),
    "unit": ("*",),
}
"""The parts of ``./run test-long``. A file belongs to the first part that matches."""


class Selection(NamedTuple):
    """What one run of pytest takes."""

    parts: tuple[str, ...]
    tiers: tuple[str, ...] = ("long",)
    workers: int = 3
    build: str = "compiled"
    """The engine that members and units run; see ``tests/kit/builds.py``."""
    cores: int = 2
    """How many a member believes it has. With more than two, it starts workers."""


_SIMULATIONS = ("engine-simulations", "charm-simulations")
_BOTH = ("default", "long")
GATE = {
    "default": Selection(
        tuple(one for one in PARTS if one not in _SIMULATIONS), ("default",), 4, "interpreted", 4
    ),
    "simulations": Selection(_SIMULATIONS, _BOTH, 2, "interpreted"),
    "pythons": Selection(("pythons",), workers=1, build="interpreted"),
    "engine": Selection(("daemon", "faults", "disks", "conformance"), _BOTH),
    "backups": Selection(("repositories", "standbys"), _BOTH, workers=4),
    "speed": Selection(("speed",), _BOTH, workers=1),
    "fault-matrix": Selection(("fault-matrix",), workers=1),
    "clients": Selection(("client-programs", "kubernetes", "unit"), workers=4),
    "compiled": Selection(("compiled",), workers=1),
    "compatibility": Selection(
        ("compatibility-engine", "compatibility-charm"), build="interpreted"
    ),
    "localjuju": Selection(("localjuju",), build="interpreted"),
    "manual": Selection(("manual-pages", "manual-recovery", "manual-charmhub"), workers=2),
    "charm-life": Selection(
        tuple(
            f"charm-{one}"
            for one in ("stories", "operations", "storage", "upgrades", "etcd", "options")
        )
    ),
    "charm-healing": Selection(
        tuple(
            f"charm-{one}"
            for one in ("repairs", "by-hand", "sweep-alone", "sweep-paused", "privileges")
        )
    ),
}
"""The parts of ``./run test-release``. Each has enough files to keep two cores busy."""

LONG = {
    name: Selection(GATE[name].parts if name in GATE else (name,), TIERS, 2, "interpreted")
    for name in (*PARTS, *GATE)
    if name != "default"
}
"""What ``./run test-long`` takes. A name of the gate stands for the same files, in all tiers."""


def find_part(name: str) -> str:
    return next(part for part, patterns in PARTS.items() if _matches(name, patterns))


def find_group(name: str) -> str:
    """Return what must stay on one worker: a file, or the files that share a model or the processors."""
    part = find_part(name)
    return part if part in {"charm-operations", "speed"} else name


def _matches(name: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatch(name, pattern) for pattern in patterns)
