"""Trying the staged engine as this unit's member, once it has passed `preflight`.

The member on trial is started by a drop-in below /run, so a reboot at any moment brings back the current
engine with the configuration that it had. The whole trial lies within one hook and one turn to restart.
"""

import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.facts import Upgrade
from etcd_charm.workload import probes
from etcd_charm.workload.backups.restoring import Machine
from etcd_charm.workload.engines import service
from etcd_charm.workload.engines.builds import read_version
from etcd_charm.workload.engines.config_files import Rendered
from etcd_charm.workload.engines.interface import Engine, Supplies
from etcd_charm.workload.engines.service import Start
from etcd_charm.workload.machine import damage_file, host
from etcd_charm.workload.machine.paths import USER
from etcd_charm.workload.machine.state import StatePart, TrialState
from etcdwire.data_classes import frozen

START_S: Final = 90.0
START_S_PER_GIB: Final = 120.0
"""A member reads its data before it serves, maybe from a slow disk."""
SERVE_S: Final = 30.0
"""For a member that is ready to find its leader and catch up."""
ROUNDS: Final = 3
"""So many times in a row it has to answer all probes."""
PAUSE_S: Final = 1.0


@frozen
class Verdict:
    """What a trial has shown."""

    failure: str = ""
    has_started: bool = True


def stage(engine: Engine, supplies: Supplies, part: StatePart[TrialState]) -> None:
    """Install an engine beside the current one.

    Raises:
        NeedsOperator: it cannot be installed. What was staged before is not asked for any more.
    """
    try:
        engine.install(supplies)
    except NeedsOperator:
        engine.builds.unstage()
        raise
    if part.load().failed_build not in ("", engine.builds.staged.name):
        part.change(failed_build="", failed_attempt=0, failure="")


def read_upgrade(machine: Machine, last: TrialState) -> Upgrade:
    """Return the current and the staged build, and how the staged one has fared."""
    builds = machine.engine.builds
    has_failed = last.failed_build == builds.staged.name
    return Upgrade(
        builds.current.name,
        read_version(builds.current),
        builds.staged.name,
        read_version(builds.staged),
        is_on_trial=is_under_way(machine),
        failure=last.failure if has_failed else "",
        attempt=last.failed_attempt if has_failed else 0,
        is_rollback=builds.is_rollback,
    )


def begin(machine: Machine, files: Rendered, staged_config: str) -> None:
    """Let the member's next start use the staged engine, until `end` or a reboot."""
    paths, name = machine.paths, machine.engine.service
    host.ensure_directory(paths.trial_config.parent, mode=0o755)
    host.write_file(paths.trial_config, staged_config, mode=0o640, group=USER)
    command = f"{machine.engine.as_staged().program} --config-file {paths.trial_config}"
    units = {
        paths.find_trial_file(name): (f"[Service]\nExecStart=\nExecStart={command}\n", 0o644),
        paths.find_unit_file(name): (files.unit_file, 0o644),
    }
    service.keep_files(paths, "engine", units, service.reload_units)


def is_under_way(machine: Machine) -> bool:
    """Whether the staged engine is the one that systemd starts."""
    return machine.paths.find_trial_file(machine.engine.service).exists()


def end(machine: Machine) -> None:
    """Let the member's next start use the current engine."""
    if is_under_way(machine):
        service.note_change(machine.paths, "engine")
        machine.paths.find_trial_file(machine.engine.service).unlink()
        service.keep_files(machine.paths, "engine", {}, service.reload_units)


def judge(machine: Machine, url: str, *, must_serve: bool, takes_writes: bool) -> Verdict:
    """Restart the member, and see whether it stays up and serves at a URL."""
    wait_s = _estimate_start_s(machine.paths.data) if must_serve else service.START_WAIT_S
    start = _restart(machine, wait_s)
    if start is Start.CRASHED:
        return Verdict(
            f"it does not start: {machine.service.read_last_words()}", has_started=False
        )
    if not must_serve:
        return Verdict()
    if start is Start.STUCK:
        return Verdict(f"it is not ready within {wait_s:.0f} s")
    deadline_s, passed = time.monotonic() + SERVE_S, 0
    while passed < ROUNDS:
        time.sleep(PAUSE_S)
        fault = probes.check_member(url, machine.admin.tls, takes_writes=takes_writes)
        if machine.service.read_first_start() is Start.CRASHED:
            return Verdict(f"it crashed: {machine.service.read_last_words()}")
        if fault is not None and (fault.is_internal or time.monotonic() >= deadline_s):
            return Verdict(str(fault))
        passed = 0 if fault else passed + 1
    return Verdict()


def go_back(machine: Machine) -> bool:
    """Restart the member with the current engine; return whether that takes the data."""
    end(machine)
    return _restart(machine, _estimate_start_s(machine.paths.data)) is not Start.CRASHED


def _restart(machine: Machine, wait_s: float) -> Start:
    host.stop_service(machine.engine.service)
    damage_file.forget(machine.paths.data)
    return machine.service.restart_once(wait_s)


def _estimate_start_s(data: Path) -> float:
    size_bytes = 0
    for path in data.resolve().rglob("*"):
        with suppress(OSError):  # the member deletes old segments of its log
            size_bytes += path.stat().st_size
    return START_S + START_S_PER_GIB * size_bytes / (1 << 30)
