"""The programs that ``./run test-release`` needs, and how to get each."""

import shutil
import subprocess
import sysconfig
from pathlib import Path

from tests.kit.releases import RELEASES, ROOT

_CONDA = "micromamba create -p DIR -c conda-forge {}, and add DIR/bin to the end of PATH"
INSTALLED_BY_HAND = {
    "go": "install Go 1.26 or later from https://go.dev/dl",
    "npm": "apt-get install npm",
    "gcc": "apt-get install gcc",
    "terraform": "install it from https://developer.hashicorp.com/terraform/install",
    "rclone": _CONDA.format("rclone"),
    "weed": _CONDA.format("seaweedfs"),
}
INSTALLED_BY_RUN = {
    "etcd": "etcd",
    "promtool": "prometheus",
    "nginx": "nginx",
    "chromium": "chromium",
    "logrotate": "logrotate",
    "mkfs.btrfs": "mkfs.btrfs",
    "mkfs.xfs": "mkfs.xfs",
    str(ROOT / ".cache/newest/etcdctl"): "newest",
    str(ROOT / ".cache/clients/bin/python"): "clients",
}
"""Each with the name of its installation's log."""


def _succeeds(*command: str) -> bool:
    try:
        return subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode == 0
    except OSError:
        return False


def list_missing() -> list[str]:
    """Return a line for each thing that the user has to install."""
    missing = {name: how for name, how in INSTALLED_BY_HAND.items() if not shutil.which(name)}
    if not Path(sysconfig.get_path("include"), "Python.h").exists():
        missing["Python.h"] = "apt-get install python3-dev"
    if not _succeeds("python3.12", "-c", "import ensurepip"):
        missing["python3.12"] = (
            f"apt-get install python3.12-venv, or {_CONDA.format('python=3.12')}"
        )
    if not _succeeds("git", "cat-file", "-e", RELEASES[0]):
        missing["earlier releases"] = "git fetch --unshallow"
    return [f"{name}: {how}" for name, how in missing.items()]


def list_failed_installations() -> list[str]:
    return [
        f"{name}: ./run could not install it; see .cache/{log}.log"
        for name, log in INSTALLED_BY_RUN.items()
        if not shutil.which(name)
    ]
