"""Builds the load generators that use etcd's Go client."""

from __future__ import annotations

import functools
import shutil
import subprocess
import sys

from tests.kit.servers import ROOT


@functools.cache
def build_program(name: str) -> str:
    """Build ``benchmarks/NAME.go`` with the newest etcd's client; return the program's path."""
    if shutil.which("go") is None:
        sys.exit("bench: install Go, which builds etcd and its client")
    program, source = ROOT / ".cache" / name, ROOT / "benchmarks" / f"{name}.go"
    subprocess.run(["go", "build", "-o", program, source], cwd=ROOT / "tests/newest", check=True)
    return str(program)
