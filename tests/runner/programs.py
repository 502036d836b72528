"""The programs that ``./run test-release`` needs, and how to get each."""

import shutil
import subprocess
import sysconfig
from collections.abc import Collection
from pathlib import Path

from tests.kit.releases import RELEASES, ROOT

PYTHONS = ("python3.10", "python3.12", "python3.14")
"""Those of the supported Ubuntu releases."""
_CONDA = "micromamba create -p DIR -c conda-forge {}; PATH=$PATH:DIR/bin"
INSTALLED_BY_HAND = {
    "go": "install Go 1.26 or later from https://go.dev/dl",
    "npm": "apt-get install npm",
    "terraform": "install it from https://developer.hashicorp.com/terraform/install",
    "gcc": "apt-get install gcc",
    "Python.h": "apt-get install python3-dev",
    "earlier releases": "git fetch --unshallow",
    **dict.fromkeys(("rclone", "weed"), _CONDA.format("rclone seaweedfs")),
    **{name: _CONDA.format(name.replace("python", "python=")) for name in PYTHONS},
}
ONLY_FOR = {
    "rclone": {"backups"},
    "weed": {"backups"},
    **{name: {"pythons"} for name in PYTHONS},
    "python3.12": {"pythons", "clients"},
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


def is_installed(name: str) -> bool:
    match name:
        case "Python.h":
            return Path(sysconfig.get_path("include"), name).exists()
        case _ if name in PYTHONS:
            return _succeeds(name, "-c", "import ensurepip")
        case "earlier releases":
            return _succeeds("git", "cat-file", "-e", RELEASES[0])
    return shutil.which(name) is not None


def list_missing(parts: Collection[str]) -> list[str]:
    """Return a line for each installation that these parts need."""
    missing: dict[str, list[str]] = {}
    for name, remedy in INSTALLED_BY_HAND.items():
        if (name not in ONLY_FOR or ONLY_FOR[name] & set(parts)) and not is_installed(name):
            missing.setdefault(remedy, []).append(name)
    return [f"{', '.join(names)}: {remedy}" for remedy, names in missing.items()]


def list_failed_installations() -> list[str]:
    return [
        f"{name}: ./run could not install it; see .cache/{log}.log"
        for name, log in INSTALLED_BY_RUN.items()
        if not shutil.which(name)
    ]
