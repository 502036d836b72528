"""Trying the staged engine as this unit's member, once it has passed `preflight`.

The member on trial is started by a drop-in below /run, so a reboot at any moment brings back the current
engine with the configuration that it had. The whole trial lies within one hook and one turn to restart.
"""

import logging
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from etcd_charm.cluster.errors import NeedsOperator, Retry
from etcd_charm.cluster.facts import ClusterView
from etcd_charm.cluster.operations.trial import decisions
from etcd_charm.cluster.operations.trial.state import (
    TRANSITIONS,
    Cause,
    Event,
    Phase,
    Upgrade,
    Verdict,
)
from etcd_charm.cluster.settings import Settings
from etcd_charm.workload import manual_work, preflight, probes
from etcd_charm.workload.backups.restoring import Machine
from etcd_charm.workload.engines import compiled, service
from etcd_charm.workload.engines.builds import read_version
from etcd_charm.workload.engines.config_files import Rendered
from etcd_charm.workload.engines.interface import Engine, Supplies
from etcd_charm.workload.engines.service import Start
from etcd_charm.workload.machine import damage_file, host
from etcd_charm.workload.machine.paths import USER
from etcd_charm.workload.machine.state import StatePart, TrialState

logger = logging.getLogger(__name__)

START_S: Final = 90.0
START_S_PER_GIB: Final = 120.0
"""A member reads its data before it serves, maybe from a slow disk."""
SERVE_S: Final = 30.0
"""For a member that is ready to find its leader and catch up."""
ROUNDS: Final = 3
"""So many times in a row it has to answer all probes."""
PAUSE_S: Final = 1.0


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
    if part.load().postponed_build not in ("", engine.builds.staged.name):
        part.change(postponed_build="", postponed_by="", interruptions=0)


def read_upgrade(machine: Machine, last: TrialState) -> Upgrade:
    """Return the current and the staged build, and how the staged one has fared."""
    builds = machine.engine.builds
    has_failed = last.failed_build == builds.staged.name
    is_postponed = last.postponed_build == builds.staged.name != builds.current.name
    return Upgrade(
        builds.current.name,
        read_version(builds.current),
        builds.staged.name,
        read_version(builds.staged),
        is_on_trial=is_under_way(machine),
        failure=last.failure if has_failed else "",
        attempt=last.failed_attempt if has_failed else 0,
        is_rollback=builds.is_rollback,
        postponed_by=Cause.__members__.get(last.postponed_by) if is_postponed else None,
    )


def check_beside(machine: Machine, settings: Settings) -> Verdict:
    """Test the staged engine on a scratch directory, while the member goes on serving."""
    failure = preflight.run_preflight(machine.engine.as_staged(), machine.paths, settings)
    if not failure:
        return Verdict()
    cause = Cause.ROOT_DISK if machine.data.read_disk(None).lacks_scratch_space else None
    return Verdict(f"pre-flight test: {failure}", cause)


def finish(machine: Machine, part: StatePart[TrialState], verdict: Verdict, attempt: int) -> None:
    """Move the staged build to the phase that follows from a verdict.

    Raises:
        Retry: it is to be tried again.
    """
    builds, interruptions = machine.engine.builds, part.load().interruptions
    event = decisions.conclude(verdict, interruptions, is_compiled=compiled.can_fall_back(builds))
    phase, name = TRANSITIONS[Phase.ON_TRIAL][event], builds.staged.name
    if phase is Phase.POSTPONED and verdict.cause is not None:
        logger.warning(
            "postponing the engine %s, as %s: %s", name, verdict.cause.value, verdict.failure
        )
        with machine.store.transaction():
            part.change(failed_build="", failed_attempt=0, failure="")
            part.change(
                postponed_build=name,
                postponed_by=verdict.cause.name,
                interruptions=interruptions + 1,
            )
        raise Retry(f"the new engine is tried again later: {verdict.cause.value}")
    failure = "" if phase is Phase.STAGED else decisions.describe_failure(verdict, event)
    with machine.store.transaction():
        part.change(failed_build=name, failed_attempt=attempt, failure=failure)
        part.change(postponed_build="", postponed_by="", interruptions=0)
    if event is Event.COMPILED_FAILED:
        compiled.fall_back(machine.paths, builds.staged, verdict.failure)
        raise Retry("the compiled engine has failed; trying the interpreted one")
    if phase is Phase.STAGED:
        raise Retry("stopped by hand during the trial of the new engine")
    if failure:
        logger.error("the engine %s has failed: %s", name, verdict.failure)


def can_check_writes(machine: Machine, view: ClusterView | None, url: str) -> bool:
    """Whether writes can show anything: on a standby or on stalled disks, no engine passes them."""
    if view is not None and view.standby is not None:
        return False
    if view is None or not view.has_quorum or is_under_way(machine):
        return True  # there is no control
    fault = probes.check_member(url, machine.admin.tls, takes_writes=True)
    return fault is None or fault.is_internal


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


def judge(
    machine: Machine,
    url: str,
    view: ClusterView | None,
    storage: Path | None,
    *,
    must_serve: bool,
    takes_writes: bool,
    repeat: Callable[[Callable[[], Start]], tuple[Start, bool]],
) -> Verdict:
    """Restart the member with the staged engine and check it. After a failure, go back.

    The current engine is the control: if that finds no quorum either, the staged one is not to blame.
    Nor is it if ``repeat`` finds that the sandbox has made it crash: see `sandbox_check.repeat_start`.
    """
    wait_s = _estimate_start_s(machine.paths.data) if must_serve else service.START_WAIT_S
    start = _restart(machine, wait_s)
    failure = _describe_start(machine, start, wait_s, must_serve=must_serve)
    if start is Start.CRASHED and not machine.service.was_stopped():
        start, is_excused = repeat(lambda: _restart(machine, wait_s))
        if is_excused:
            failure = _describe_start(machine, start, wait_s, must_serve=must_serve)
    if must_serve and not failure:
        failure = _check_serving(machine, url, takes_writes=takes_writes)
    if not failure:
        return Verdict()
    if machine.service.was_stopped():
        end(machine)
        return Verdict(failure, is_stopped_by_hand=True)
    cause = _find_cause(machine, view if must_serve else None, storage)
    end(machine)
    control = _restart(machine, _estimate_start_s(machine.paths.data))
    if control is Start.STUCK and must_serve:
        cause = cause or Cause.NETWORK
    is_refused = control is Start.CRASHED and start is not Start.CRASHED
    has_full_disk = cause in (Cause.DATA_DISK, Cause.ROOT_DISK)
    return Verdict(failure, cause, is_irreversible=is_refused and not has_full_disk)


def _describe_start(machine: Machine, start: Start, wait_s: float, *, must_serve: bool) -> str:
    if start is Start.CRASHED:
        return f"it does not start: {machine.service.read_last_words()}"
    return f"it is not ready within {wait_s:.0f} s" if start is Start.STUCK and must_serve else ""


def _check_serving(machine: Machine, url: str, *, takes_writes: bool) -> str:
    """Return why the member does not stay up and serve at a URL; empty if it does."""
    deadline_s, passed = time.monotonic() + SERVE_S, 0
    while passed < ROUNDS:
        time.sleep(PAUSE_S)
        fault = probes.check_member(url, machine.admin.tls, takes_writes=takes_writes)
        if machine.service.read_first_start() is Start.CRASHED:
            return f"it crashed: {machine.service.read_last_words()}"
        if fault is not None and (fault.is_internal or time.monotonic() >= deadline_s):
            return str(fault)
        passed = 0 if fault else passed + 1
    return ""


def _find_cause(machine: Machine, view: ClusterView | None, storage: Path | None) -> Cause | None:
    """Return what would fail any build at this moment. Without a view, the network does not count."""
    disk = machine.data.read_disk(storage)
    if disk.is_bad:
        return Cause.DATA_DISK
    if disk.is_root_full:
        return Cause.ROOT_DISK
    if view is None:
        return None
    own = machine.engine.read_identity(machine.paths.data)
    others = [one for one in view.voters if own is None or one.member_id != own.member_id]
    reached = machine.admin.list_reachable([url for one in others for url in one.peer_urls])
    running = 1 + sum(not reached.isdisjoint(one.peer_urls) for one in others)
    return Cause.NETWORK if running <= len(view.voters) // 2 else None


def _restart(machine: Machine, wait_s: float) -> Start:
    manual_work.take_charge(machine.paths)
    host.stop_service(machine.engine.service)
    damage_file.forget(machine.paths.data)
    start = machine.service.restart_once(wait_s)
    manual_work.stand_back(machine.paths)  # the checks take long, and the hook may die in them
    return start


def _estimate_start_s(data: Path) -> float:
    size_bytes = 0
    for path in data.resolve().rglob("*"):
        with suppress(OSError):  # the member deletes old segments of its log
            size_bytes += path.stat().st_size
    return START_S + START_S_PER_GIB * size_bytes / (1 << 30)
