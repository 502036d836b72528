"""The support bundle. It contains no secrets.

Nothing below the directories of keys is read. The engine's configuration names files, never their
content; the log of the engine holds no values.
"""

import io
import json
import tarfile
from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path

from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import KEYS, StateStore

LOG_LINES = 5000
COMMANDS: Mapping[str, tuple[str, ...]] = {
    "systemctl-status.txt": ("systemctl", "status", "--no-pager", "--full", "{service}"),
    "journal.txt": ("journalctl", "--no-pager", "-n", str(LOG_LINES), "-u", "{service}"),
    "disks.txt": ("df", "-h"),
    "mounts.txt": ("findmnt", "--df"),
    "addresses.txt": ("ip", "-brief", "address"),
    "listeners.txt": ("ss", "-ltn"),
    "memory.txt": ("free", "-m"),
    "kernel.txt": ("dmesg", "--level", "err,warn"),
}


def pack_bundle(paths: Paths, service: str, texts: Mapping[str, str], target: Path) -> None:
    """Write the archive: the given texts, the configuration, and what the commands print."""
    state = StateStore(paths.memory).load() | {"restore": None, "bucket_asked": ""}
    state = {KEYS.get(name, name): value for name, value in state.items()}
    state["errors"] = [asdict(error) for error in state["errors"]]
    state["first_start"] = state["first_start"] and asdict(state["first_start"])
    files = {**texts, "memory.json": json.dumps(state, indent=1, default=str)}
    for name, command in COMMANDS.items():
        files[name] = _run([word.format(service=service) for word in command])
    for path in (paths.config, paths.find_unit_file(service)):
        if path.is_file():
            files[path.name] = path.read_text()
    with tarfile.open(target, "w:gz") as archive:
        for name, text in sorted(files.items()):
            data = text.encode()
            info = tarfile.TarInfo(f"etcd-debug/{name}")
            info.size, info.mode = len(data), 0o600
            archive.addfile(info, io.BytesIO(data))


def _run(command: list[str]) -> str:
    try:
        return host.run_program(command, timeout_s=20.0)
    except host.ProgramFailed as error:
        return f"{error}\n"
