"""The charm of an earlier release, packed from this repository's history."""

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LAST_RELEASE = "a9408a65"


def pack_release(commit: str = LAST_RELEASE) -> Path | None:
    """Return the charm for this machine's Python; None in a clone without that commit."""
    folder = ROOT / ".cache/releases" / commit
    charm = folder / "dist/here/etcd.charm"
    if charm.exists():
        return charm
    sources = subprocess.run(
        ["git", "archive", commit], cwd=ROOT, capture_output=True, check=False
    )
    if sources.returncode != 0:
        return None
    (folder / ".cache").mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "x"], input=sources.stdout, cwd=folder, check=True)
    wheels = folder / ".cache/pack"
    if not wheels.is_symlink():
        wheels.symlink_to(ROOT / ".cache/pack")
    subprocess.run([sys.executable, "tools/pack.py", "--only", "here"], cwd=folder, check=True)
    return charm
