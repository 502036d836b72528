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
    "compatibility-charm": ("compatibility/test_actions",),
    "compatibility": ("compatibility/*",),
    "compiled": _charm("compiled_engine"),
    "charm-life": _charm("life consumers authorities lone_members three_units turns"),
    "charm-operations": ("integration/etcd/three_units/*",),
    "charm-storage": _charm("*storage btrfs buckets foreign_snapshot"),
    "charm-upgrades": _charm("upgrades first_release adoption"),
    "charm-healing": _charm("self_healing dead_machines"),
    "charm-by-hand": _charm("runbooks_* users_by_hand changed_machines"),
    "charm-sweep-alone": _charm("sweep_alone"),
    "charm-sweep-paused": _charm("sweep_paused"),
    "charm-etcd": _charm("engine_* cluster_view"),
    "manual-recovery": ("integration/etcd/manual/test_pages_of_recovery",),
    "manual-charmhub": ("integration/etcd/manual/test_pages_of_charmhub",),
    "manual": ("integration/etcd/manual/*",),
    "charm-options": ("integration/etcd/*",),
    "localjuju": ("integration/localjuju/*",),
    "standbys": ("integration/daemon/replication/*",),
    "backups": ("integration/daemon/kvbackup/*", "integration/daemon/snapshot/*"),
    "disks": _daemon("*disk* power_cut* failed_syncs file_systems *space large_stores"),
    "faults": _daemon("failover faults histories partitions *voter* transfers clocks *leases"),
    "engine": ("integration/daemon/*",),
    "conformance": ("conformance/api/*", "conformance/raftkvctl/*", "differential/*"),
    "pythons": ("integration/test_pythons",),
    "clients": ("integration/*", "conformance/*"),
    "kubernetes": ("kubernetes/*",),
    "charm-simulations": ("simulation/charm/*",),
    "simulations": ("simulation/*",),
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


_SIMULATIONS = ("simulations", "charm-simulations")
_BOTH = ("default", "long")
GATE = {
    "default": Selection(
        tuple(one for one in PARTS if one not in _SIMULATIONS), ("default",), 4, "interpreted"
    ),
    "simulations": Selection(_SIMULATIONS, _BOTH, 2, "interpreted"),
    "pythons": Selection(("pythons",), workers=1, build="interpreted"),
    "engine": Selection(("engine", "faults", "disks", "conformance"), _BOTH),
    "backups": Selection(("backups", "standbys"), _BOTH, workers=4),
    "speed": Selection(("speed",), _BOTH, workers=1),
    "clients": Selection(("clients", "kubernetes", "unit"), workers=4),
    "compiled": Selection(("compiled",), workers=1),
    "compatibility": Selection(("compatibility", "compatibility-charm"), build="interpreted"),
    "localjuju": Selection(("localjuju",), build="interpreted"),
    "manual": Selection(("manual", "manual-recovery", "manual-charmhub"), workers=2),
    "charm-life": Selection(
        tuple(
            f"charm-{one}"
            for one in ("life", "operations", "storage", "upgrades", "etcd", "options")
        )
    ),
    "charm-healing": Selection(
        ("charm-healing", "charm-by-hand", "charm-sweep-alone", "charm-sweep-paused")
    ),
}
"""The parts of ``./run test-release``. Each has enough files to keep two cores busy."""


def select_part(name: str) -> Selection:
    return Selection((name,), TIERS, workers=2, build="interpreted")


def find_part(name: str) -> str:
    return next(part for part, patterns in PARTS.items() if _matches(name, patterns))


def find_group(name: str) -> str:
    """Return what must stay on one worker: a file, or the files that share a model or the processors."""
    part = find_part(name)
    return part if part in {"charm-operations", "speed"} else name


def _matches(name: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatch(name, pattern) for pattern in patterns)
