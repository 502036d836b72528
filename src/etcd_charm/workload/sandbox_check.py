"""Finding out whether the sandbox keeps the engine from starting on this machine.

The control is always the same start without the sandbox. An empty temporary member shows what the machine
allows, before the sandbox reaches the serving one. That member is tried too if it fails to start, because
its data or an operator's drop-in may need more.
"""

import hashlib
import logging
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from etcd_charm.cluster.settings import Settings
from etcd_charm.workload import temporary_member
from etcd_charm.workload.backups.restoring import Machine, open_scratch_folder
from etcd_charm.workload.engines.interface import Engine
from etcd_charm.workload.engines.service import Service, Start
from etcd_charm.workload.machine import damage_file, host, sandbox
from etcd_charm.workload.machine.paths import USER, Paths
from etcd_charm.workload.machine.state import SandboxState, StatePart

logger = logging.getLogger(__name__)

SERVICE: Final = "etcd-sandbox-check"
BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")
PREVENTS_START: Final = "the engine does not start in it"
STOPS_MEMBER: Final = "the member does not start in it"
UNCHECKED: Final = "the check did not run"
FAILS_S: Final = 10.0
"""A member that its sandbox stops ends within this time, systemd's pause included."""
LASTS_S: Final = 20.0
_PROPERTIES: Final = (
    "Type=notify",
    "TimeoutStartSec=60",
    "RuntimeMaxSec=5",  # it ends even if the hook is killed
    "TimeoutStopSec=5",
    f"User={USER}",
    f"Group={USER}",
    "UMask=0077",
    "NoNewPrivileges=true",
    "PrivateTmp=true",
    "ProtectHome=true",
    "ProtectSystem=strict",
)
"""With what the member's service has in any case."""


def keep_checked(engine: Engine, paths: Paths, part: StatePart[SandboxState]) -> None:
    """Check again after a reboot, with another build, and while the member fails to start.

    Both the current and the staged build have to start in the sandbox, so that it decides no trial.
    """
    if not engine.mark.is_file() or part.load().sandbox_stopped_build == engine.builds.staged.name:
        return
    if part.load().sandbox_stopped_build:
        part.note(sandbox_checked="", sandbox_stopped_build="")
    builds = {one.identify(): one for one in (engine, engine.as_staged())}
    facts = (*sandbox.list_settings(sandbox.LOW_PORTS), *builds, BOOT_ID.read_text())
    subject, last = hashlib.sha256("\n".join(facts).encode()).hexdigest(), part.load()
    if subject == last.sandbox_checked and (last.sandbox_problem or not _fails(engine, paths)):
        return
    verdicts = [_is_prevented(build, paths) for build in builds.values()]
    if any(verdicts):
        logger.warning(
            "dropping the sandbox, as %s: see journalctl -u %s", PREVENTS_START, SERVICE
        )
        part.note(sandbox_checked=subject, sandbox_problem=PREVENTS_START)
    elif verdicts[0] is not None:
        part.note(sandbox_checked=subject, sandbox_problem="")
    elif not last.sandbox_checked:
        part.note(sandbox_problem=UNCHECKED)


def rescue(machine: Machine, part: StatePart[SandboxState], write: Callable[[], None]) -> bool:
    """Drop the sandbox if a member keeps failing in it, and lasts without; return whether it did.

    ``write`` writes the member's unit file. systemd does all the starting, so its count goes on.
    """
    member, paths = machine.service, machine.paths
    if part.load().sandbox_problem or not _fails(machine.engine, paths):
        return False
    if damage_file.read(paths.data) or not member.ends_again(FAILS_S):
        return False
    if member.show("Result")["Result"] not in ("exit-code", "core-dump"):
        return False  # the sandbox kills nothing
    is_dropped = _drop_if(
        lambda: not member.ends_again(LASTS_S) and member.is_running(), machine, part, write
    )
    if is_dropped and _is_prevented(machine.engine, paths):
        # The machine has changed since this hook's check, so a reboot may bring the sandbox back.
        part.change(sandbox_problem=PREVENTS_START, sandbox_stopped_build="")
    return is_dropped


def repeat_start(
    machine: Machine,
    part: StatePart[SandboxState],
    write: Callable[[], None],
    restart: Callable[[], Start],
) -> tuple[Start, bool]:
    """After a crash on trial, return how the last start went, and whether the sandbox was the cause."""
    if part.load().sandbox_problem:
        return Start.CRASHED, False
    if not _drop_if(lambda: restart() is not Start.CRASHED, machine, part, write):
        return Start.CRASHED, False
    _put_back(part, write)  # a build that fails only now and then must not pass
    if (start := restart()) is not Start.CRASHED or machine.service.was_stopped():
        return start, False
    _drop(machine, part, write)
    return restart(), True


def _drop_if(
    starts: Callable[[], bool],
    machine: Machine,
    part: StatePart[SandboxState],
    write: Callable[[], None],
) -> bool:
    has_started = False
    try:
        _drop(machine, part, write)
        has_started = starts()
    finally:
        if not has_started:
            _put_back(part, write)
    return has_started


def _drop(machine: Machine, part: StatePart[SandboxState], write: Callable[[], None]) -> None:
    build = machine.engine.builds.staged.name
    part.change(sandbox_problem=STOPS_MEMBER, sandbox_stopped_build=build)
    write()


def _put_back(part: StatePart[SandboxState], write: Callable[[], None]) -> None:
    part.change(sandbox_problem="", sandbox_stopped_build="")
    write()


def _fails(engine: Engine, paths: Paths) -> bool:
    member = Service(engine.service)
    return paths.crashes.exists() and member.count_restarts()[0] > 0 and not member.is_ready()


def _is_prevented(engine: Engine, paths: Paths) -> bool | None:
    """Whether the sandbox keeps a build from starting; `None` if it does not start without it either."""
    settings = sandbox.list_settings(sandbox.LOW_PORTS)
    if _starts(engine, paths, settings):
        return False
    if not _starts(engine, paths, ()):
        return None
    return not _starts(engine, paths, settings)  # one failure may be chance


def _starts(engine: Engine, paths: Paths, settings: tuple[str, ...]) -> bool:
    with suppress(host.ProgramFailed, OSError), open_scratch_folder(paths.var) as folder:
        data = folder / "data"
        member = temporary_member.configure(engine, Settings(), folder, data, "sandbox-check")
        properties = (*_PROPERTIES, f"ReadWritePaths={data}", *settings)
        command = ["systemd-run", "--quiet", "--collect", f"--unit={SERVICE}"]
        command += [f"--property={one}" for one in properties]
        command += [f"--setenv={name}={value}" for name, value in member.environment.items()]
        _stop()  # that of a hook that was killed
        try:
            host.run_program([*command, *member.command])
        finally:
            _stop()
        return True
    return False


def _stop() -> None:
    with suppress(host.ProgramFailed):  # it does not run
        host.run_program(["systemctl", "stop", SERVICE])
