"""The files in a data directory that say why its member cannot use it.

raftkvd writes them; see `docs/reference/raftkvd.md`. The charm writes one for faults that it finds itself.
"""

import json
from pathlib import Path
from typing import Final

from etcd_charm.cluster.damage import Cause, Damage
from etcd_charm.workload.machine import host
from etcd_charm.workload.machine.paths import USER

NEEDS_REPAIR: Final = Path("member/needs-repair")
DIVERGED: Final = Path("member/diverged")
"""The only such file before 0.3.0. No raftkvd starts while it exists."""
VERSION: Final = 1


def read(data: Path) -> Damage | None:
    """Return the recorded damage. A reason that this charm does not know counts as none."""
    try:
        record = json.loads((data / NEEDS_REPAIR).read_bytes())
        if record["version"] == VERSION:
            return Damage(Cause(record["reason"]), str(record["detail"]))
    except (OSError, ValueError, KeyError, TypeError):
        pass
    return Damage(Cause.DIVERGED) if (data / DIVERGED).exists() else None


def write(data: Path, damage: Damage) -> None:
    """Record damage, unless the engine has."""
    if read(data) is None:
        record = {"version": VERSION, "reason": damage.cause.value, "detail": damage.detail}
        host.write_file(data / NEEDS_REPAIR, json.dumps(record), mode=0o600, user=USER, group=USER)


def forget(data: Path) -> None:
    """Let another engine judge the data for itself: older ones never remove the file."""
    (data / NEEDS_REPAIR).unlink(missing_ok=True)


def is_record(file: Path) -> bool:
    """Whether a file is such a record, or a half-written one."""
    return file.name.startswith(NEEDS_REPAIR.name)
