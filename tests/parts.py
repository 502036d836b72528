"""Which tests run when. Patterns are paths below ``tests/``, without ``.py``.

``./run test`` runs everything except the files in ``LONG_ONLY`` and the tests marked ``long``. It covers
ordinary use and single failures. ``./run test-long PART`` runs all tests of one part, with more seeds and
with time limits.
"""

from fnmatch import fnmatch


def _daemon(names: str) -> tuple[str, ...]:
    return tuple(f"integration/daemon/*/test_{name}" for name in names.split())


def _charm(names: str) -> tuple[str, ...]:
    return tuple(f"integration/etcd/test_{name}" for name in names.split())


SPEED = (
    "integration/localjuju/test_speed",
    *_daemon(
        """
        compaction defragmentation fair_turns freed_space large_ranges logins nothing_blocks
        slow_disks watch_load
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
    "standbys": _daemon("*standby* *promotion* former_primary *_etcd held_commands"),
    "backups": _daemon("*archive* backups* restore *snapshot* lagging_member withheld* undo"),
    "disks": _daemon("*disk* power_cut* failed_syncs file_systems *space large_stores"),
    "faults": _daemon(
        "failover faults histories partitions *voter* transfers clocks diagnose *leases"
    ),
    "engine": ("integration/daemon/*",),
    "clients": ("integration/*", "conformance/*", "differential/*"),
    "kubernetes": ("kubernetes/*",),
    "charm-simulations": ("simulation/charm/*",),
    "simulations": ("simulation/*",),
    "unit": ("*",),
}
"""A file belongs to the first part that matches."""

LONG_ONLY = (
    *SPEED,
    "compatibility/*",
    "conformance/raftkvctl/test_same_as_etcdctl",
    *_charm("cluster_view compiled_engine networks"),
    "integration/clients/test_http_clients",
    "integration/localjuju/plain/test_interleavings",
    "integration/localjuju/plain/test_killed_agent",
    "integration/localjuju/test_faults",
    "integration/localjuju/test_foreign",
    "integration/localjuju/test_jubilant",
    "integration/localjuju/test_machines",
    "integration/localjuju/test_model",
    "integration/kvclient/test_behind_nginx",
    "integration/kvclient/test_cancelled_locks",
    "integration/kvclient/test_forks",
    "integration/kvclient/test_interrupted_waits",
    "integration/stores/*",
    "simulation/charm/test_dead_members",
    "simulation/charm/test_lost_records",
    "simulation/charm/test_troubles",
    "simulation/charm/test_unattended_year",
    "simulation/promotions/test_cases",
    "simulation/test_diagnoses",
    "simulation/test_links",
    "simulation/test_repository_model",
    "simulation/test_restored_locks",
    "simulation/test_shared_clock",
    "integration/etcd/three_units/*",
    *_daemon(
        """
        advertised_urls ages archive_behind_proxies archive_of_standbys archiver audit_files
        backups_under_load clocks dashboard dashboard_pictures diagnose disarmed_etcd disk_full
        empty_first_key ended_archive file_systems flipped_disk_bits force_new_cluster
        forced_etcd former_primary grpc_proxy held_commands ignored_children impossible_states
        interrupted_commands killed_promotions lagging_member large_stores last_voter late_times
        limits metrics mistakes monitoring moved_voter new_voters partitions peer_links power_cut
        power_cut_of_log probes promotions_from_etcd proxy proxy_certificates restart_flags
        rights_of_laggards shared_ports slow_clients slow_snapshots special_requests standby_*
        standbys_in_circles stopped_etcd stopping testing_package transfers twin_standbys
        unix_sockets unknown_alarms unstarted_standby watch_and_stats withheld_deletions workers
        wrong_setups
        """
    ),
)
"""Sweeps, load, rare faults, side features, and what ``test_three_units`` covers in short."""


def find_part(name: str) -> str:
    return next(part for part, patterns in PARTS.items() if _matches(name, patterns))


def find_group(name: str) -> str:
    """Return what must stay on one worker: a file, or the files that share a model or the processors."""
    part = find_part(name)
    return part if part in {"charm-operations", "speed"} else name


def is_long_only(name: str) -> bool:
    return _matches(name, LONG_ONLY)


def _matches(name: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatch(name, pattern) for pattern in patterns)


if __name__ == "__main__":
    print(*PARTS)
