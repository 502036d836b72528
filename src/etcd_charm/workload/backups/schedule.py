"""The systemd timer for scheduled snapshots, and the other backup jobs.

Every unit has the timer, and the one that leads when it fires takes the snapshot: so it goes on whoever
leads. The calendar is systemd's, and systemd judges it.
"""

import contextlib
from pathlib import Path

from etcd_charm.cluster.backups.jobs import Job
from etcd_charm.cluster.settings import Problem
from etcd_charm.workload.engines.service import (
    is_in_service,
    keep_files,
    list_dispatch_command,
    reload_units,
)
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths

JOB_S = 3600
"""The time limit of a job's `juju-exec`, which can hang for good if it is called during a refresh (LP 2055184),
and systemd starts no job again while it is still running."""
SPREAD_S = 30
"""Timers of all models on a cloud that say `daily` need not fire in the same second."""


def _find_timer(paths: Paths, unit: str) -> Path:
    return paths.find_unit_file(f"etcd-snapshot-{unit.replace('/', '-')}").with_suffix(".timer")


def read_since(paths: Paths, unit: str) -> int:
    """Return when the present calendar was made the unit's, 0 without one."""
    timer = _find_timer(paths, unit)
    return round(timer.stat().st_mtime) if timer.is_file() else 0


def start_job(paths: Paths, unit: str, job: Job) -> None:
    """Start a job in the background; once, however often it is asked before the unit gets to it."""
    if job is Job.SCHEDULED_SNAPSHOT:
        service = _find_timer(paths, unit).with_suffix(".service")
        command = ["systemctl", "start", "--no-block", service.name]
    else:
        name = f"etcd-{job.value}-{unit}".replace("/", "-").replace("_", "-")
        command = ["systemd-run", "--no-block", "--collect", "--quiet", f"--unit={name}"]
        command += ["--property=Type=oneshot", f"--property=TimeoutStartSec={JOB_S}"]
        command += list_dispatch_command(unit, paths.charm, job.value)
    with contextlib.suppress(host.ProgramFailed):  # it runs already, or the next hook asks again
        host.run_program(command)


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
    command = list_dispatch_command(unit, paths.charm, Job.SCHEDULED_SNAPSHOT.value)
    words = " ".join(host.quote_for_systemd(word) for word in command)
    job = (
        f"[Unit]\nDescription=A snapshot by {unit}\n\n[Service]\nType=oneshot\nExecStart={words}\n"
        f"TimeoutStartSec={JOB_S}\n"
    )

    def restart() -> None:
        reload_units()
        host.run_program(["systemctl", "enable", "--quiet", "--now", timer.name])
        host.run_program(["systemctl", "restart", timer.name])

    files = {service: (job, 0o644), timer: (text, 0o644)}
    keep_files(paths, timer.name, files, restart, is_due=not is_in_service(timer, "timers.target"))
