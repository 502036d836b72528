"""The programs name the remedy after ``pip uninstall kvclient``."""

import subprocess
import sys
from pathlib import Path

import pytest

SOURCES = Path(__file__).resolve().parents[3] / "src"


@pytest.mark.parametrize(("package", "program"), [("raftkv", "raftkvd"), ("raftkvctl",) * 2])
def test_missing_client_files_are_explained(tmp_path, package, program):
    for name in ("raftkv", "raftkvctl"):
        (tmp_path / name).symlink_to(SOURCES / name)
    (tmp_path / "etcdwire").mkdir()  # pip leaves a folder in which it finds unknown files
    command = [sys.executable, "-S", "-E", "-m", package, "--version"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr.startswith(f"{program}: the package etcdwire is missing")
    assert "--force-reinstall" in done.stderr
