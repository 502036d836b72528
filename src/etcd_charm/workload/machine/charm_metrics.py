"""Metrics of the charm itself, for Prometheus.

Systemd listens, and starts a script for each scrape that answers with a file: between scrapes
nothing runs. No value is an age, so the page is right however long ago it was written.
"""

import contextlib
import datetime as dt
import json
import re
from collections.abc import Collection, Mapping
from itertools import groupby

from etcd_charm.cluster.backups.records import BackupSummary, DrillResult
from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.workload.engines.service import is_in_service, keep_files, reload_units
from etcd_charm.workload.machine import host, sandbox
from etcd_charm.workload.machine.paths import USER, Paths
from kvbackup.archiver.report import ArchiveReport

NAME = "etcd-charm-metrics"
ANSWER_S = 10
"""A scraper has sent its request by then."""
CERTIFICATE = "etcd_charm_certificate_expiry_timestamp_seconds"
CLIENT_CERTIFICATE = "etcd_charm_client_certificate_expiry_timestamp_seconds"
DEAD_UNIT = "etcd_charm_dead_unit"
DISK_FREE = "etcd_charm_data_disk_free_bytes"
DISK_SIZE = "etcd_charm_data_disk_size_bytes"
SNAPSHOT = "etcd_charm_snapshot_timestamp_seconds"
SNAPSHOT_DUE = "etcd_charm_snapshot_due_timestamp_seconds"
SCHEDULE_ENABLED = "etcd_charm_snapshot_schedule_enabled"
ARCHIVE_ENABLED = "etcd_charm_archive_enabled"
ARCHIVE_RESTORABLE = "etcd_charm_archive_restorable"
ARCHIVE_GAP = "etcd_charm_archive_gap_timestamp_seconds"
ARCHIVE = "etcd_charm_archive_timestamp_seconds"
DRILL_FAILED = "etcd_charm_restore_drill_failed"
DRILL_DUE = "etcd_charm_restore_drill_due_timestamp_seconds"
DRILL_DURATION = "etcd_charm_restore_drill_duration_seconds"
TEXTS: Mapping[str, str] = {
    CERTIFICATE: "When this unit's first certificate ends.",
    CLIENT_CERTIFICATE: "When the last client certificate of a `user` expires.",
    DEAD_UNIT: "1 for each `unit` whose member the charm has removed as dead.",
    DISK_FREE: "Free space on the data disk.",
    DISK_SIZE: "Size of the data disk.",
    SNAPSHOT: "When the last good scheduled snapshot was taken.",
    SNAPSHOT_DUE: "When the next one has to be there.",
    SCHEDULE_ENABLED: "1 if the charm takes snapshots on a schedule.",
    ARCHIVE_ENABLED: "1 if the Juju leader should archive changes.",
    ARCHIVE_RESTORABLE: "1 if the bucket has a snapshot that the archived changes continue.",
    ARCHIVE_GAP: "When the archiver last found that changes are missing.",
    ARCHIVE: "Until then every change is in the bucket.",
    DRILL_FAILED: "1 from a restore drill that failed until one passes.",
    DRILL_DUE: "When a restore drill has to pass next.",
    DRILL_DURATION: "How long the restore took in the last drill that passed.",
}
_PORT = re.compile(r"^ListenStream=127\.0\.0\.1:(\d+)$", re.MULTILINE)
_NEXT = re.compile(r"^ *(?:Next elapse|\(in UTC\)): \w+ (\S+ \S+) UTC$", re.MULTILINE)


def list_figures(
    certificate_end: dt.datetime | None,
    backups: BackupSummary,
    scheduled_since_s: int,
) -> dict[str, int]:
    """Return the figures by name; what is not known or not wanted is left out.

    The next snapshot is due after the last good one, or after the schedule was made.
    """
    calendar = backups.calendar
    verified_s = backups.snapshot.verified_s if backups.snapshot else 0
    figures = {SCHEDULE_ENABLED: int(bool(calendar)), ARCHIVE_ENABLED: int(backups.is_archiving)}
    if certificate_end is not None:
        figures[CERTIFICATE] = round(certificate_end.timestamp())
    if calendar and verified_s:
        figures[SNAPSHOT] = verified_s
    next_s = find_next(calendar, max(verified_s, scheduled_since_s)) if calendar else None
    if next_s is not None:
        figures[SNAPSHOT_DUE] = next_s
    if drill := backups.drill:
        figures[DRILL_FAILED] = int(drill.outcome.result is DrillResult.FAILED)
        if backups.is_archiving:  # otherwise drills wait for the calendar
            figures[DRILL_DUE] = drill.pass_due_s
        if drill.restore_s:
            figures[DRILL_DURATION] = drill.restore_s
    return figures


def list_user_figures(ends_s: Mapping[str, int]) -> dict[str, int]:
    """Return one labelled series for each user's certificate."""
    return {
        f"{CLIENT_CERTIFICATE}{{user={json.dumps(user, ensure_ascii=False)}}}": end_s
        for user, end_s in ends_s.items()
    }


def list_dead_figures(units: Collection[str]) -> dict[str, int]:
    """Return one labelled series for each dead unit."""
    return {f'{DEAD_UNIT}{{unit="{unit}"}}': 1 for unit in units}


def find_next(calendar: str, after_s: int) -> int | None:
    """Return when a calendar event of systemd comes next after a point in time."""
    command = ["systemd-analyze", "calendar", f"--base-time=@{after_s}", calendar]
    try:
        found = _NEXT.findall(host.run_program(command, environment={"LC_ALL": "C"}))
    except host.ProgramFailed:
        return None
    if not found:
        return None
    moment = dt.datetime.fromisoformat(found[-1]).replace(tzinfo=dt.timezone.utc)
    return round(moment.timestamp())


def render_page(figures: Mapping[str, int | str]) -> str:
    """Return the figures in Prometheus' text form."""
    lines = []
    for name, family in groupby(figures, key=lambda series: series.partition("{")[0]):
        lines += [f"# HELP {name} {TEXTS[name]}", f"# TYPE {name} gauge"]
        lines += [f"{series} {figures[series]}" for series in family]
    return "".join(f"{line}\n" for line in lines)


def show_archive(paths: Paths, until_s: int, report: ArchiveReport) -> None:
    """Show the archiver's report, and until when every change is in the bucket."""
    figures = {ARCHIVE_RESTORABLE: int(not report.lacks_snapshot)}
    if report.gap_s:
        figures[ARCHIVE_GAP] = report.gap_s
    page = render_page({**figures, ARCHIVE: until_s})  # last: see `read_archive`
    host.write_file(paths.archive_metrics, page, mode=0o644)


def read_archive(paths: Paths) -> int:
    """Return the second that `show_archive` was given last; 0 if none is shown."""
    try:
        return int(paths.archive_metrics.read_text().split()[-1])
    except (OSError, ValueError, IndexError):
        return 0


def render_script(paths: Paths) -> str:
    """Return the script that answers one request: it reads the head, whatever it asks for.

    It measures the disk itself, because hooks may write nothing once that is full.
    """
    disk = render_page({DISK_FREE: "%s", DISK_SIZE: "%s"}).replace("\n", "\\n")
    return (
        "#!/bin/sh\n"
        'while IFS= read -r line && [ "${#line}" -gt 1 ]; do :; done\n'
        "printf 'HTTP/1.1 200 OK\\r\\nContent-Type: text/plain; version=0.0.4\\r\\n'\n"
        "printf 'Connection: close\\r\\n\\r\\n'\n"
        f"set -- $(stat --file-system --format='%a %b %S' {paths.data} 2>/dev/null)\n"
        f"[ $# -eq 0 ] || printf '{disk}' $(($1 * $3)) $(($2 * $3))\n"
        f"exec cat {paths.metrics} $(ls {paths.archive_metrics} 2>/dev/null)\n"
    )


def read_port(paths: Paths) -> int:
    """Return the port where the page is, 0 for nowhere."""
    listener = paths.find_unit_file(NAME).with_suffix(".socket")
    found = _PORT.search(listener.read_text()) if listener.is_file() else None
    return int(found[1]) if found else 0


def make_way(paths: Paths, unit: str, ports: Collection[int]) -> None:
    """Take the page away from a port that the engine is about to have; a hook shows it elsewhere."""
    if read_port(paths) in ports:
        keep_page(paths, unit, 0, {})


def keep_page(paths: Paths, unit: str, port: int, figures: Mapping[str, int]) -> None:
    """Show the figures at a port of the loopback address, 0 for nowhere; cheap when it is so.

    Raises:
        NeedsOperator: another program of the machine has the port.
    """
    listener = paths.find_unit_file(NAME).with_suffix(".socket")
    service = paths.find_unit_file(f"{NAME}@")
    script = paths.metrics.with_suffix(".sh")
    if not port:
        if listener.exists():
            with contextlib.suppress(host.ProgramFailed):
                host.run_program(["systemctl", "disable", "--quiet", "--now", listener.name])
            for file in (listener, service, script, paths.metrics):
                file.unlink(missing_ok=True)
            reload_units()
        return
    host.write_file(paths.metrics, render_page(figures), mode=0o644)
    host.write_file(script, render_script(paths), mode=0o755)
    socket = (
        f"[Unit]\nDescription=Metrics of the charm of unit {unit}\n\n[Socket]\n"
        f"ListenStream=127.0.0.1:{port}\nAccept=yes\nMaxConnections=16\n\n"
        "[Install]\nWantedBy=sockets.target\n"
    )
    scrape = (
        f"[Unit]\nDescription=A scrape of the charm of unit {unit}\n"
        f"CollectMode=inactive-or-failed\n\n[Service]\nExecStart=-{script}\nUser={USER}\n"
        f"StandardInput=socket\nStandardError=journal\nRuntimeMaxSec={ANSWER_S}\n"
        f"LogLevelMax=warning\nNoNewPrivileges=true\nProtectSystem=strict\n{sandbox.render(paths)}"
    )

    def restart() -> None:
        reload_units()
        try:
            host.run_program(["systemctl", "enable", "--quiet", listener.name])
            host.run_program(["systemctl", "restart", listener.name])
        except host.ProgramFailed as error:
            listener.unlink()  # the port is not ours: see `read_port`
            raise NeedsOperator(
                Code.METRICS_UNAVAILABLE,
                f"no metrics at port {port} of the loopback address, which another program may "
                "have",
            ) from error

    files = {listener: (socket, 0o644), service: (scrape, 0o644)}
    keep_files(paths, NAME, files, restart, is_due=not is_in_service(listener, "sockets.target"))
