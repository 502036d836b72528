"""The systemd service of the archiver.

The order has the bucket's keys and the proxy's password, so only root can read it.
"""

import contextlib
import errno
import hashlib
import json
import os
import shutil
import sys
import tarfile
from collections.abc import Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import Final

from etcd_charm.cluster.conditions import Code
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.workload.backups import room, snapshots
from etcd_charm.workload.engines import install
from etcd_charm.workload.engines.interface import Archiving
from etcd_charm.workload.engines.service import is_enabled, is_stopped, keep_files, reload_units
from etcd_charm.workload.machine import charm_metrics, host
from etcd_charm.workload.machine.http_proxy import find_proxy
from etcd_charm.workload.machine.paths import Paths
from etcdwire.changes.segments import SUFFIX
from kvbackup.archiver.report import SPOOL, ArchiveReport, read_report
from kvbackup.snapshot_files import DATABASE, V2_KEYS
from kvbackup.storage.bucket import Bucket

SERVICE: Final = "etcd-archive"
ORDER: Final = "order.json"
LATER_FIELDS: Final = ("branch", "cluster_id", "window_s")
"""They stand in the order's `reads`: after a rollback, an earlier charm fails on any other new key."""
REPLAY_S: Final = 1800.0
UNCHECKED: Final = "are of the same history could not be checked"
"""From a warning of `snapshot replay`."""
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
        f"Restart={restart}\nRestartSec=10\nNice=10\nNoNewPrivileges=true\n\n"
        "[Install]\nWantedBy=multi-user.target\n"
    )


def replay(
    paths: Paths, archive: Path, changes: Path, arguments: Sequence[str]
) -> tuple[Path, bool]:
    """Make a later snapshot from one and the changes after it; see `Workload.replay_changes`.

    Raises:
        NeedsOperator: the changes do not reach that far, something is damaged, or there is no room.
    """
    tool = paths.engine / "bin/raftkvctl"
    if not tool.exists():  # the engine is etcd
        install.install_engine(paths, None)
    content = snapshots.unpack_content(archive, changes.parent, copies=1)
    later = changes.parent / f"later-{DATABASE}"
    command = [str(tool), "snapshot", "replay", str(content.database), str(later)]
    command += ["--changes", str(changes), *arguments]
    # Changes may be far larger than their segments, and than the snapshot.
    room_bytes = max(0, shutil.disk_usage(changes).free - room.MEMBER_BYTES)
    try:
        said = host.run_program(
            ["prlimit", f"--fsize={room_bytes}", *command],
            timeout_s=REPLAY_S,
            includes_stderr=True,
        )
    except host.ProgramFailed as error:
        if os.strerror(errno.EFBIG) in str(error):
            raise NeedsOperator(
                Code.BACKUP_FAILING,
                f"the snapshot with its changes needs more than {room_bytes >> 20} MiB on the disk of "
                f"the data, where {room.MEMBER_BYTES >> 20} MiB have to stay for the member",
            ) from error
        raise NeedsOperator(
            Code.BACKUP_FAILING, str(error).partition("Error: ")[2] or str(error)
        ) from error
    if content.database != archive:
        content.database.unlink()  # a member is made from the result, and needs the room
    if content.v2_keys is None:
        return later, UNCHECKED in said
    room.demand_room(changes, later.stat().st_size + content.v2_keys.stat().st_size)
    joined = changes.parent / "later.tar"
    with tarfile.open(joined, "w") as target:
        target.add(later, arcname=DATABASE)
        target.add(content.v2_keys, arcname=V2_KEYS)
    return joined, UNCHECKED in said
