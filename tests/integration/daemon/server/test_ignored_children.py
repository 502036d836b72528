"""Whoever starts a program may ignore SIGCHLD. That is inherited, and hides how children end."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.daemon.snapshot.test_restore import run_control
from tests.kit.servers import SOURCES, Cluster

pytestmark = pytest.mark.long

IGNORE_AND_RUN = """
import os, signal, sys

signal.signal(signal.SIGCHLD, signal.SIG_IGN)
os.execv(sys.argv[1], sys.argv[1:])
"""
IGNORING = [sys.executable, "-c", IGNORE_AND_RUN]
LIMIT_WRITERS = """
import resource, sys

if "raftkv.snapshot" in sys.orig_argv:
    resource.setrlimit(resource.RLIMIT_FSIZE, (20_000, 20_000))
"""


def test_a_snapshot_whose_writer_has_failed_is_not_saved(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(LIMIT_WRITERS)
    with Cluster("raftkv", tmp_path, sources=f"{tmp_path}:{SOURCES}") as cluster:
        member = cluster.members[0]
        member.stop()
        member.arguments[:0] = IGNORING
        member.start()
        cluster.wait_healthy()
        saved = tmp_path / "saved.db"
        done = run_control("--endpoints", member.client_url, "snapshot", "save", str(saved))
    assert "cannot write a snapshot" in done.stderr
    assert not saved.exists()


def test_a_command_of_raftkvctl_does_not_inherit_it(tmp_path: Path) -> None:
    """So raftkvctl hears of the command's end, however soon that comes."""
    tell = "import signal; raise SystemExit(3 + (signal.getsignal(signal.SIGCHLD) != 0))"
    with Cluster("raftkv", tmp_path) as cluster:
        control = [sys.executable, "-m", "raftkvctl", "--endpoints", cluster.endpoints[0]]
        done = subprocess.run(
            [*IGNORING, *control, "lock", "name", sys.executable, "-c", tell],
            env={**os.environ, "PYTHONPATH": SOURCES},
            capture_output=True,
            timeout=30,
            check=False,
        )
    assert done.returncode == 3, done.stderr
