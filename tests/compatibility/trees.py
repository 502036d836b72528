"""Source trees of releases, and pytest runs inside them."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.releases import ROOT, unpack_release

HERE = Path(__file__).parent


def check_out(commit: str, folder: Path) -> Path:
    """Return the tree of a commit, or the working tree for an empty name."""
    if not commit:
        return ROOT
    folder.mkdir()
    if not unpack_release(commit, folder):
        pytest.fail(f"this clone has no commit {commit}: run git fetch --unshallow")
    return folder


def run_python(tree: Path, *arguments: str, **variables: str) -> int:
    """Run Python on a tree's sources, in a network namespace that has only loopback."""
    dropped = ("AWS_", "PYTEST_", "FIRST_SEED", "SWEEP")
    environment = {name: text for name, text in os.environ.items() if not name.startswith(dropped)}
    environment |= {
        "AWS_EC2_METADATA_DISABLED": "true",
        "PYTHONPATH": f"{tree / 'src'}:{HERE / 'injected'}",
        **variables,
    }
    unshare = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() else [])]
    # A background job ignores SIGINT, and so would the commands that the tests interrupt.
    shell = ["env", "--default-signal=INT", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    command = [*unshare, *shell, sys.executable, *arguments]
    return subprocess.run(command, cwd=tree, env=environment, check=False).returncode
