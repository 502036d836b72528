"""The systemd timer for scheduled snapshots.

Every unit has it, and the one that leads when it fires takes the snapshot: so it goes on whoever
leads. The calendar is systemd's, and systemd judges it.
"""

import contextlib
from pathlib import Path

from etcd_charm.cluster.settings import Problem
from etcd_charm.workload.engines.service import (
    is_enabled,
    keep_files,
    list_dispatch_command,
    reload_units,
)
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths

EVENT = "scheduled_snapshot"
"""Name of the charm's own event that the timer dispatches."""
SPREAD_S = 30
"""Timers of all models on a cloud that say `daily` need not fire in the same second."""


def _find_timer(paths: Paths, unit: str) -> Path:
    return paths.find_unit_file(f"etcd-snapshot-{unit.replace('/', '-')}").with_suffix(".timer")


def read_since(paths: Paths, unit: str) -> int:
    """Return when the present calendar was made the unit's, 0 without one."""
    timer = _find_timer(paths, unit)
    return round(timer.stat().st_mtime) if timer.is_file() else 0


def start_now(paths: Paths, unit: str) -> None:
    """Do what the timer does; once, however often it is asked before the unit gets to it."""
    service = _find_timer(paths, unit).with_suffix(".service")
    with contextlib.suppress(host.ProgramFailed):  # the next hook asks again
        host.run_program(["systemctl", "start", "--no-block", service.name])


def find_flaw(paths: Paths, unit: str, calendar: str) -> tuple[Problem, ...]:
    """Return what systemd says against a calendar event; it is asked once for each."""
    if not calendar or _is_kept(_find_timer(paths, unit), calendar):
        return ()
    try:
        command = ["systemd-analyze", "calendar", "--", calendar]
        said = host.run_program(command, environment={"LC_ALL": "C"})
    except host.ProgramFailed as error:
        return (Problem("snapshot-schedule", str(error)),)
    if "Next elapse: never" in said:
        return (Problem("snapshot-schedule", f"{calendar!r} is past, or never comes"),)
    return ()


def _is_kept(timer: Path, calendar: str) -> bool:
    return timer.is_file() and f"OnCalendar={calendar}\n" in timer.read_text()


def keep_timer(paths: Paths, unit: str, calendar: str) -> None:
    """Make the timer what the option says; cheap when it is."""
    timer = _find_timer(paths, unit)
    service = timer.with_suffix(".service")
    if not calendar:
        if timer.exists():
            with contextlib.suppress(host.ProgramFailed):
                host.run_program(["systemctl", "disable", "--quiet", "--now", timer.name])
            timer.unlink()
            service.unlink(missing_ok=True)
            reload_units()
        return
    text = (
        f"[Unit]\nDescription=Snapshots of {unit}\n\n[Timer]\nOnCalendar={calendar}\n"
        f"RandomizedDelaySec={SPREAD_S}\n\n[Install]\nWantedBy=timers.target\n"
    )
    command = list_dispatch_command(unit, paths.charm, EVENT)
    words = " ".join(host.quote_for_systemd(word) for word in command)
    job = (
        f"[Unit]\nDescription=A snapshot by {unit}\n\n[Service]\nType=oneshot\nExecStart={words}\n"
    )

    def restart() -> None:
        reload_units()
        host.run_program(["systemctl", "enable", "--quiet", "--now", timer.name])
        host.run_program(["systemctl", "restart", timer.name])

    files = {service: (job, 0o644), timer: (text, 0o644)}
    keep_files(paths, timer.name, files, restart, is_due=not is_enabled(timer, "timers.target"))
