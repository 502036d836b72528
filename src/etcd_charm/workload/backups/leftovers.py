"""Deleting the temporary folders of an action or a job that was killed.

Hooks, actions and jobs hold the machine's lock. So no such folder is in use when a hook starts.
"""

import shutil
from contextlib import suppress
from pathlib import Path

from etcd_charm.workload.backups.restoring import PROOF, SCRATCH, UNPACKED, name_fresh
from etcd_charm.workload.machine.paths import Paths
from etcd_charm.workload.machine.state import StorageState


def drop(paths: Paths, state: StorageState) -> None:
    """Delete them all. A restore that is prepared and recorded stays."""
    home = Path(state.home or paths.local)
    prepared = name_fresh(home, state.restore.restore_id) if state.restore else None
    for pattern in (
        home / f"{UNPACKED}*",
        home / f"{SCRATCH}*",
        name_fresh(home, "[0-9a-f]" * 8),
        paths.var / f"{SCRATCH}*",
        paths.root / f"tmp/{PROOF}*",
    ):
        with suppress(OSError):
            for folder in set(pattern.parent.glob(pattern.name)) - {prepared}:
                shutil.rmtree(folder, ignore_errors=True)
