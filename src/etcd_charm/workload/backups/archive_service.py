"""The systemd service of the archiver.

The order has the bucket's keys and the proxy's password, so only root can read it.
"""

import contextlib
import hashlib
import json
import shutil
import sys
from dataclasses import asdict, replace
from pathlib import Path
from typing import Final

from etcd_charm.workload.engines.interface import Archiving
from etcd_charm.workload.engines.service import is_enabled, is_stopped, keep_files, reload_units
from etcd_charm.workload.machine import charm_metrics, host, sandbox
from etcd_charm.workload.machine.http_proxy import find_proxy
from etcd_charm.workload.machine.paths import Paths
from etcdwire.changes.segments import SUFFIX
from kvbackup.archiver.report import SPOOL, ArchiveReport, read_report
from kvbackup.storage.bucket import Bucket

SERVICE: Final = "etcd-archive"
ORDER: Final = "order.json"
LATER_FIELDS: Final = ("branch", "cluster_id", "window_s")
"""They stand in the order's `reads`: after a rollback, an earlier charm fails on any other new key."""
SILENT_S: Final = 180
"""Beyond the age of a segment. An archiver that works shows its progress each minute."""


def read_order(path: Path) -> Archiving:
    """Return what the archiver is to do."""
    found = json.loads(path.read_text())
    bucket = found["bucket"]
    bucket["headers"] = tuple(tuple(header) for header in bucket["headers"])
    if isinstance(reads := found.pop("reads"), dict):
        found |= {name: reads[name] for name in LATER_FIELDS if name in reads}
    return Archiving(**{**found, "bucket": Bucket(**bucket), "urls": tuple(found["urls"])})


def _find_order(paths: Paths) -> Archiving | None:
    with contextlib.suppress(FileNotFoundError, ValueError):
        return read_order(paths.archive / ORDER)
    return None


def read_proxy(path: Path) -> str:
    """Return the URL of the proxy in an order, or an empty string if it has none."""
    reads = json.loads(path.read_text())["reads"]
    return str(reads.get("proxy", "")) if isinstance(reads, dict) else ""


def judge_report(paths: Paths, now_s: int) -> ArchiveReport:
    """Return how the archiver is. One that is stopped, hangs or keeps crashing says nothing itself."""
    report, file = read_report(paths.archive), paths.archive / ORDER
    if report.problem or not (order := _find_order(paths)):
        return report
    since_s = max(charm_metrics.read_archive(paths), int(file.stat().st_mtime))
    if not order.collects or now_s - since_s < order.age_s + SILENT_S:
        return report
    problem = f"the archiver is behind, or does not run: see journalctl -u {SERVICE}"
    return replace(report, since_s=since_s, problem=problem)


def keep(paths: Paths, unit: str, wanted: Archiving) -> None:
    """Have the service do what is wanted; it restarts when that, its certificate or its code changes."""
    fields = asdict(wanted)
    later = {name: fields.pop(name) for name in LATER_FIELDS}
    later["proxy"] = find_proxy(wanted.bucket.endpoint)
    order = json.dumps(fields | {"reads": {"files": _hash_files(paths), **later}})
    file, text = paths.find_unit_file(SERVICE), _render(paths, unit, collects=wanted.collects)
    host.ensure_directory(paths.archive, mode=0o700)

    def restart() -> None:
        reload_units()
        host.run_program(["systemctl", "enable", "--quiet", file.name])
        host.run_program(["systemctl", "restart", "--no-block", SERVICE])

    files = {paths.archive / ORDER: (order, 0o600), file: (text, 0o644)}
    is_due = not is_enabled(file, "multi-user.target") or (wanted.collects and is_stopped(SERVICE))
    keep_files(paths, SERVICE, files, restart, is_due=is_due)


def end(paths: Paths, unit: str, *, brings_rest: bool) -> None:
    """Take no more changes. The service goes on with the rest that is here, or is dropped."""
    paths.archive_metrics.unlink(missing_ok=True)
    has_rest = next(paths.archive.glob(f"{SPOOL}/*/*{SUFFIX}"), None) is not None
    order = _find_order(paths) if brings_rest else None
    if order and (order.collects or has_rest):  # one that runs may still have some in memory
        keep(paths, unit, replace(order, collects=False))
        return
    file = paths.find_unit_file(SERVICE)
    if file.exists():
        with contextlib.suppress(host.ProgramFailed):
            host.run_program(["systemctl", "disable", "--quiet", "--now", SERVICE])
        file.unlink()
        reload_units()
    paths.archive_metrics.unlink(missing_ok=True)  # it may have been written once more
    shutil.rmtree(paths.archive, ignore_errors=True)


def _hash_files(paths: Paths) -> str:
    """Identify what a process has read when it started."""
    digest = hashlib.sha256()
    for file in (paths.admin / "root.crt", paths.admin / "servers.crt"):
        digest.update(file.read_bytes() if file.is_file() else b"")
    digest.update(f"{Path(__file__).stat().st_ctime_ns}".encode())  # another with each refresh
    return digest.hexdigest()


def _render(paths: Paths, unit: str, *, collects: bool) -> str:
    """Return the unit file. One that collects ends well only on a signal, which may be anybody's.

    Starts have no limit: those of hooks count, too, and no later hook repeats a refused one.
    """
    restart = "always" if collects else "on-failure"
    own = [path for path in sys.path if Path(path).is_relative_to(paths.charm)]
    words = [sys.executable, "-S", "-m", "etcd_charm.workload.archiver", str(paths.charm)]
    command = " ".join(host.quote_for_systemd(word) for word in (*words, unit))
    path = host.quote_for_systemd(f"PYTHONPATH={':'.join(own)}")
    return (
        f"[Unit]\nDescription=Archives the changes of the cluster for unit {unit}\n"
        "After=network-online.target\nStartLimitIntervalSec=0\n\n"
        f"[Service]\nExecStart={command}\nEnvironment={path}\n"
        f"Restart={restart}\nRestartSec=10\nNice=10\nNoNewPrivileges=true\n"
        f"{sandbox.render(paths)}\n"
        "[Install]\nWantedBy=multi-user.target\n"
    )
