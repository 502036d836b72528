"""Collecting the facts about this machine's engine and its data. Only `record` writes."""

import datetime as dt
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from etcd_charm.cluster.crashes import Kill
from etcd_charm.cluster.facts import EngineFacts
from etcd_charm.cluster.machine_facts import (
    BuildFacts,
    CertificateFacts,
    Counters,
    MembershipFacts,
    ProcessFacts,
    StorageFacts,
)
from etcd_charm.cluster.manual_work import ManualWork
from etcd_charm.workload import member_metrics, moves, rebuild, repair, space, trial
from etcd_charm.workload.backups import restoring
from etcd_charm.workload.engines import compiled, service, sync_times
from etcd_charm.workload.engines.interface import Wanted
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import MetricState, StateStore
from etcd_charm.workload.machine.storage import DATA


def _read_crashes(paths: Paths) -> tuple[int, ...]:
    """Return the Unix times of the last crashes, which the wake script records."""
    with suppress(OSError, ValueError):
        return tuple(map(int, paths.crashes.read_text().split()))
    return ()


def _read_kill(paths: Paths) -> Kill | None:
    """Return what ended the member the last time, by systemd's result and the signal."""
    with suppress(OSError, ValueError):
        match paths.last_stop.read_text().split():
            case ["oom-kill", *_]:
                return Kill.OUT_OF_MEMORY
            case ["signal", "KILL"]:
                return Kill.SIGNAL
    return None


def _is_same_loop(last: MetricState, restarts: int) -> bool:
    """Whether systemd has gone on restarting the member since the last hook, after any kind of exit."""
    return 0 < last.restarts_then <= restarts


def record(store: StateStore, engine: EngineFacts) -> None:
    """Record the readings that the next `read` compares its own with."""
    counters, now_s = engine.counters, int(time.time())
    if not _is_same_loop(store.metrics.load(), counters.restarts):
        since_s = now_s if counters.restarts else 0
        store.metrics.note(crashing_since_s=since_s, restarts_then=counters.restarts)
    if counters.sync_counts:
        store.metrics.note(
            sync_counts=counters.sync_counts,
            sync_p99_ms=engine.disk.sync_p99_ms,
            sync_measured_s=now_s,
        )
    space.record(
        store.space, engine.usage.live_bytes, counters.revision, store.member.load().engine
    )


def _read_process(
    machine: restoring.Machine, store: StateStore, *, is_running: bool, is_ready: bool
) -> tuple[ProcessFacts, int]:
    """Return how the process fares, and systemd's count of its restarts."""
    last = store.metrics.load()
    restarts, is_old = machine.service.count_restarts() if is_running else (0, False)
    is_looping = _is_same_loop(last, restarts) and restarts - last.restarts_then >= service.CRASHES
    process = ProcessFacts(
        is_ready=is_ready,
        is_crashing=not is_ready and restarts >= service.CRASHES,
        crashing_since_s=last.crashing_since_s if is_looping else 0,
        crashes_s=_read_crashes(machine.paths),
        killed_by=_read_kill(machine.paths) if is_running else None,
        is_stuck=is_old and not is_ready,
        start_progress=machine.service.read_start_progress() if is_running else "",
        internal_error=last.internal_error if is_ready else "",
        is_locked=is_ready and machine.admin.is_locked(store.addresses.load().serving_url),
        sandbox_problem=store.sandbox.load().sandbox_problem,
        no_quorum_since_s=store.absence.load().no_quorum_since_s,
    )
    return process, restarts


def _read_certificates(keys: KeyFiles) -> CertificateFacts:
    return CertificateFacts(
        expires_in_days=keys.read_days_left(dt.datetime.now(dt.timezone.utc)),
        has_related_certificate=bool(keys.read_related_authority()),
        server_names=keys.read_server_names(),
    )


def read_membership(store: StateStore, wanted: Wanted | None) -> MembershipFacts:
    """Return what this machine knows of its place in the member list."""
    member, addresses = store.member.load(), store.addresses.load()
    return MembershipFacts(
        founded_token=member.founded_token,
        first_urls=member.first_start.urls if member.first_start else frozenset(),
        has_lost_address=moves.has_lost_address(addresses, wanted),
        is_listed_elsewhere=moves.is_listed_elsewhere(addresses),
        has_left=member.has_left,
    )


def read(
    machine: restoring.Machine,
    store: StateStore,
    token: str,
    storage: Path | None,
    manual: ManualWork,
    *,
    is_running: bool,
    is_ready: bool,
) -> EngineFacts:
    """Return the facts but those of `read_membership`, given the state of the service."""
    member, place, url = (
        store.member.load(),
        store.storage.load(),
        store.addresses.load().serving_url,
    )
    process, restarts = _read_process(machine, store, is_running=is_running, is_ready=is_ready)
    upgrade = trial.read_upgrade(machine, store.trial.load())
    version = upgrade.staged_version if is_running else upgrade.current_version
    data, damage = repair.inspect_data(
        machine, token, storage, manual, is_crashing=process.is_crashing, is_ready=is_ready
    )
    metrics = member_metrics.fetch(url if is_running else "", machine.admin.tls)
    sync_p99_ms, sync_counts = sync_times.measure(store.metrics.load(), metrics)
    return EngineFacts(
        is_running=is_running,
        is_paused=member.paused,
        data=data,
        client_url=url,
        started_with=member.started_with,
        notices=store.report.load().notices,
        manual=manual,
        disk=replace(
            machine.data.read_disk(storage), sync_p99_ms=sync_p99_ms if is_running else 0
        ),
        usage=space.measure(store.space.load(), metrics, member.engine),
        process=process,
        storage=StorageFacts(
            is_homeless=not place.home,
            has_former_copy=bool(place.former_home),
            identity=machine.engine.read_identity(machine.data.choose_home(storage) / DATA),
            damage=damage,
            repairs=repair.read_history(store.repair.load()),
        ),
        certificates=_read_certificates(KeyFiles(machine.paths)),
        build=BuildFacts(
            etcd_version=version if member.engine == "etcd" else "",
            compiled_failure=compiled.read_failure(machine.engine.builds.current),
        ),
        counters=Counters(restarts, sync_counts, space.read_revision(metrics)),
        upgrade=upgrade,
        restore=restoring.read_progress(place.restore, token),
        rebuild=rebuild.read_progress(store.rebuild.load(), machine.data.read_outlived(storage)),
    )
