"""Earlier releases, from this repository's history."""

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
RELEASES = (
    "2601019b",
    "c1ab5204",
    "47ef7f05",
    "a9408a65",
    "6cec0a17",
    "50802e05",
    "bbfb904e",
    "d66394c6",
)
LAST_RELEASE = RELEASES[-1]
LAST_VERSION = "0.5.0"


def unpack_release(commit: str, folder: Path, *paths: str) -> bool:
    """Write the files of a commit into a folder; return False in a clone without that commit."""
    command = ["git", "archive", commit, *paths]
    try:
        sources = subprocess.run(command, cwd=ROOT, capture_output=True, check=True).stdout
    except (FileNotFoundError, subprocess.CalledProcessError):
        return False
    subprocess.run(["tar", "x"], input=sources, cwd=folder, check=True)
    return True


def pack_release(commit: str = LAST_RELEASE, *, for_all_bases: bool = False) -> Path | None:
    """Return the charm, by default for this machine's Python; None in a clone without that commit."""
    folder = ROOT / ".cache/releases" / commit
    charm = folder / ("dist/etcd.charm" if for_all_bases else "dist/here/etcd.charm")
    if charm.exists():
        return charm
    (folder / ".cache").mkdir(parents=True, exist_ok=True)
    if not unpack_release(commit, folder):
        return None
    wheels = folder / ".cache/pack"
    if not wheels.is_symlink():
        wheels.symlink_to(ROOT / ".cache/pack")
    group = "offered" if for_all_bases else "here"
    subprocess.run([sys.executable, "tools/pack.py", "--only", group], cwd=folder, check=True)
    return charm
