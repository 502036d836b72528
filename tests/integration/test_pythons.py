"""The unit tests and the conformance cases pass on the Python of each supported Ubuntu."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.kit.releases import ROOT
from tests.runner.programs import PYTHONS, is_installed

pytestmark = pytest.mark.long

TESTS = ("tests/unit", "tests/conformance/api/test_api.py", "tests/conformance/hooktools")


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


@pytest.mark.parametrize("name", PYTHONS)
def test_the_suites_pass(name):
    if not is_installed(name):
        pytest.skip(f"needs {name} with venv in PATH")
    programs = make_environment(name)
    environment = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}", "SWEEP": "1"}
    with tempfile.TemporaryDirectory() as scratch:  # a short path, for Unix sockets
        options = ["-q", "-n3", "--dist=loadgroup", "--durations=10", f"--basetemp={scratch}/t"]
        command = [programs / "python", "-m", "pytest", *options, *TESTS]
        assert subprocess.call(command, cwd=ROOT, env=environment) == 0
