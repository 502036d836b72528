"""Kubernetes' own tests of its storage, with a raftkvd in place of each etcd that they embed.

Go fetches them (`go.mod`) and builds them with `embedded/`, which stands in for etcd's package of that
name and starts the program that it is told to.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.go import go, needs_go
from tests.kit.sweeps import weekly_after_first

ENGINE = Path(sys.executable).with_name("raftkvd")
TIME_LIMIT = "30m"
RACY = "TestHistogramCacheReadWait"
"""It uses no server, and fails whenever a goroutine takes over 10 ms to start."""
_OUTCOME = re.compile(r"^--- (PASS|FAIL|SKIP): (\S+)", re.MULTILINE)

pytestmark = [pytest.mark.long, needs_go]


@weekly_after_first(
    ("package", "least"),
    [
        ("storage/etcd3", 70),
        ("storage/cacher", 134),
        ("storage/storagebackend/factory", 6),
        ("registry/generic/registry", 50),
    ],
)
def test_package(package: str, least: int, modules: Path, tmp_path: Path) -> None:
    """All pass, and at least so many are there."""
    name = f"k8s.io/apiserver/pkg/{package}"
    go(modules, "test", "-c", "-vet=off", "-o", str(tmp_path / "tests"), name)
    log = tmp_path / "engine.log"
    with (tmp_path / "output").open("w+") as output:
        process = subprocess.Popen(
            [tmp_path / "tests", "-test.v", f"-test.timeout={TIME_LIMIT}", f"-test.skip={RACY}"],
            cwd=go(modules, "list", "-f", "{{.Dir}}", name),
            env={**os.environ, "ENGINE": str(ENGINE), "ENGINE_LOG": str(log)},
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        finally:  # servers that a test left behind are in its group
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        output.seek(0)
        text = output.read()
    outcomes = _OUTCOME.findall(text)
    failed = [test for outcome, test in outcomes if outcome == "FAIL"]
    assert not failed, f"{failed}\n{text[-4000:]}"
    assert process.returncode == 0, text[-4000:]
    assert sum(outcome == "PASS" for outcome, _ in outcomes) >= least
    assert "Traceback" not in log.read_text()
