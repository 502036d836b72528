"""Running our tests on another Python."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.kit.releases import ROOT


def make_environment(name: str) -> Path:
    """Return the programs of an environment like ``.venv``, which later runs reuse."""
    folder = ROOT / ".cache/pythons" / name
    install = ["pip", "install", f"--python={folder}/bin/python"]
    for words in (
        ["venv", "--seed", "--allow-existing", f"--python={shutil.which(name)}", folder],
        [*install, "--require-hashes", "-r", "requirements/dev.txt"],
        [*install, "--no-deps", "--no-build-isolation", "-e", "."],
    ):
        subprocess.run([sys.executable, "-m", "uv", "--quiet", *words], cwd=ROOT, check=True)
    return folder / "bin"


def run_tests(name: str, *tests: str, **variables: str) -> int:
    """Return pytest's exit code."""
    programs = make_environment(name)
    path = f"{programs}:{os.environ['PATH']}"
    environment = {**os.environ, "PATH": path, "SWEEP": "1", **variables}
    with tempfile.TemporaryDirectory() as scratch:  # a short path, for Unix sockets
        options = ["-q", "-n3", "--dist=loadgroup", "--durations=10", f"--basetemp={scratch}/t"]
        command = [programs / "python", "-m", "pytest", "--must-run", *options, *tests]
        return subprocess.call(command, cwd=ROOT, env=environment)
