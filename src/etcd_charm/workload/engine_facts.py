"""Collecting the facts about this machine's engine and its data."""

import datetime as dt
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from etcd_charm.cluster.facts import EngineFacts, LogPosition, RebuildState
from etcd_charm.cluster.manual_work import ManualWork
from etcd_charm.workload import member_metrics, moves, repair, space, trial
from etcd_charm.workload.backups import restoring
from etcd_charm.workload.engines import service, sync_times
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import MetricState, StatePart, StateStore
from etcd_charm.workload.machine.storage import DATA


def _read_crashes(paths: Paths) -> tuple[int, ...]:
    """Return the Unix times of the last crashes, which the wake script records."""
    with suppress(OSError, ValueError):
        return tuple(map(int, paths.crashes.read_text().split()))
    return ()


def _track_restarts(part: StatePart[MetricState], restarts: int) -> int:
    """Return since when systemd keeps restarting the member, after any kind of exit; else 0."""
    last = part.load()
    if not 0 < last.restarts_then <= restarts:
        part.note(crashing_since_s=int(time.time()) if restarts else 0, restarts_then=restarts)
        return 0
    return last.crashing_since_s if restarts - last.restarts_then >= service.CRASHES else 0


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
    """Return the facts, given the state of the service."""
    keys, report = KeyFiles(machine.paths), restoring.read_report(store.storage.load().restore)
    member, addresses = store.member.load(), store.addresses.load()
    place, rebuild = store.storage.load(), store.rebuild.load()
    restarts, is_old = machine.service.count_restarts() if is_running else (0, False)
    upgrade = trial.read_upgrade(machine, store.trial.load())
    version = upgrade.staged_version if is_running else upgrade.current_version
    is_crashing = not is_ready and restarts >= service.CRASHES
    data, damage = repair.inspect_data(
        machine, token, storage, manual, is_crashing=is_crashing, is_ready=is_ready
    )
    metrics = member_metrics.fetch(addresses.serving_url if is_running else "", machine.admin.tls)
    return EngineFacts(
        is_running=is_running,
        is_ready=is_ready,
        is_crashing=is_crashing,
        crashing_since_s=_track_restarts(store.metrics, restarts),
        crashes_s=_read_crashes(machine.paths),
        manual=manual,
        notices=store.report.load().notices,
        is_listed_elsewhere=moves.is_listed_elsewhere(addresses),
        is_stuck=is_old and not is_ready,
        internal_error=store.metrics.load().internal_error if is_ready else "",
        upgrade=upgrade,
        no_quorum_since_s=store.absence.load().no_quorum_since_s,
        start_progress=machine.service.read_start_progress() if is_running else "",
        is_locked=is_ready and machine.admin.is_locked(addresses.serving_url),
        is_paused=member.paused,
        client_url=addresses.serving_url,
        etcd_version=version if member.engine == "etcd" else "",
        has_former_copy=bool(place.former_home),
        is_homeless=not place.home,
        outlived=machine.data.read_outlived(storage),
        disk=replace(
            machine.data.read_disk(storage),
            sync_p99_ms=sync_times.measure(store.metrics, metrics) if is_running else 0,
        ),
        usage=space.measure(store.space, metrics, member.engine),
        expires_in_days=keys.read_days_left(dt.datetime.now(dt.timezone.utc)),
        has_related_certificate=bool(keys.read_related_authority()),
        server_names=keys.read_server_names(),
        data=data,
        identity=machine.engine.read_identity(machine.data.choose_home(storage) / DATA),
        damage=damage,
        repairs=repair.read_history(store.repair.load()),
        started_with=member.started_with,
        first_urls=member.first_start.urls if member.first_start else frozenset(),
        founded_token=member.founded_token,
        has_left=member.has_left,
        restore_id=place.restore.restore_id if place.restore else "",
        restore_state=report.state,
        restore_problem=report.problem,
        has_swapped=restoring.has_swapped(place.restore),
        is_swap_unrecorded=restoring.is_swap_unrecorded(place.restore, token),
        rebuild_id=rebuild.rebuild_id,
        rebuild_state=RebuildState(rebuild.rebuild_state),
        position=LogPosition(rebuild.log_term, rebuild.log_index),
        stopped_for=rebuild.stopped_for,
    )
