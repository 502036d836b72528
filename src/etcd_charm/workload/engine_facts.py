"""Collecting the facts about this machine's engine and its data."""

import datetime as dt
from dataclasses import replace
from pathlib import Path

from etcd_charm.cluster.facts import EngineFacts, LogPosition, RebuildState
from etcd_charm.cluster.manual_work import ManualWork
from etcd_charm.workload import crashes, member_metrics, moves, repair, space, trial
from etcd_charm.workload.backups import restoring
from etcd_charm.workload.engines import service, sync_times
from etcd_charm.workload.key_files import KeyFiles
from etcd_charm.workload.machine.storage import DATA


def read(
    machine: restoring.Machine,
    token: str,
    storage: Path | None,
    manual: ManualWork,
    *,
    is_running: bool,
    is_ready: bool,
) -> EngineFacts:
    """Return the facts, given the state of the service."""
    memory, keys = machine.store.load(), KeyFiles(machine.paths)
    start = machine.service.judge_start() if is_running and not is_ready else None
    report, upgrade = restoring.read_report(memory), trial.read_upgrade(machine)
    version = upgrade.staged_version if is_running else upgrade.current_version
    is_crashing = start is service.Start.CRASHED
    data, damage = repair.inspect_data(
        machine, token, storage, manual, is_crashing=is_crashing, is_ready=is_ready
    )
    metrics = member_metrics.fetch(memory.serving_url if is_running else "", machine.admin.tls)
    return EngineFacts(
        is_running=is_running,
        is_ready=is_ready,
        is_crashing=is_crashing,
        crashing_since_s=crashes.track_loop(machine, is_running=is_running),
        crashes_s=crashes.read_times(machine),
        manual=manual,
        notices=memory.notices,
        is_listed_elsewhere=moves.is_listed_elsewhere(memory),
        is_stuck=start is service.Start.STUCK,
        internal_error=memory.internal_error if is_ready else "",
        upgrade=upgrade,
        no_quorum_since_s=memory.no_quorum_since_s,
        start_progress=machine.service.read_start_progress() if is_running else "",
        is_locked=is_ready and machine.admin.is_locked(memory.serving_url),
        is_paused=memory.paused,
        client_url=memory.serving_url,
        etcd_version=version if memory.engine == "etcd" else "",
        has_former_copy=bool(memory.former_home),
        is_homeless=not memory.home,
        outlived=machine.data.read_outlived(storage),
        disk=replace(
            machine.data.read_disk(storage),
            sync_p99_ms=sync_times.measure(machine.store, metrics) if is_running else 0,
        ),
        usage=space.measure(machine.store, metrics),
        expires_in_days=keys.read_days_left(dt.datetime.now(dt.timezone.utc)),
        has_related_certificate=bool(keys.read_related_authority()),
        server_names=keys.read_server_names(),
        data=data,
        identity=machine.engine.read_identity(machine.data.choose_home(storage) / DATA),
        damage=damage,
        repairs=repair.read_history(memory),
        started_with=memory.started_with,
        first_urls=memory.first_start.urls if memory.first_start else frozenset(),
        founded_token=memory.founded_token,
        has_left=memory.has_left,
        restore_id=memory.restore.restore_id if memory.restore else "",
        restore_state=report.state,
        restore_problem=report.problem,
        has_swapped=restoring.has_swapped(memory),
        is_swap_unrecorded=restoring.is_swap_unrecorded(memory, token),
        rebuild_id=memory.rebuild_id,
        rebuild_state=RebuildState(memory.rebuild_state),
        position=LogPosition(memory.log_term, memory.log_index),
        stopped_for=memory.stopped_for,
    )
