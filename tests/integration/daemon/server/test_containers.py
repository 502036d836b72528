"""What container runtimes do to a member: they stop reading its log, and make it process 1."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.servers import SOURCES, Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

UNREAD_PIPE = """
import logging, os, signal, sys

if "raftkv" in sys.orig_argv:
    os.dup2(os.pipe()[1], 2)
signal.signal(signal.SIGUSR1, lambda *_: [logging.warning("x" * 10_000) for _ in range(300)])
"""


def test_a_member_serves_and_stops_although_nobody_reads_its_log(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(UNREAD_PIPE)
    sources = f"{tmp_path}:{SOURCES}"
    with Cluster("raftkv", tmp_path, flags=["--workers=1"], sources=sources) as cluster:
        (member,) = cluster.members
        for pid in (member.process.pid, *member.workers()):
            os.kill(pid, signal.SIGUSR1)
        name = "raftkv_stderr_dropped_lines_total"
        wait_for(lambda: member.read_metric(name) > 350, 10, "both processes count their lines")
        with cluster.client() as client:
            client.put("k", "v")
            assert client.get("k") == b"v"
        assert member.stop() == 0


@pytest.mark.skipif(os.geteuid() != 0, reason="a PID namespace needs root")
def test_process_1_heeds_sigterm_while_it_starts(tmp_path):
    settings = tmp_path / "settings"
    os.mkfifo(settings)
    container = ["unshare", "--pid", "--kill-child"]
    command = [*container, sys.executable, "-m", "raftkv", f"--config-file={settings}"]
    environment = {**os.environ, "PYTHONPATH": SOURCES}
    with subprocess.Popen(command, env=environment) as parent, settings.open("w"):
        try:
            child = Path(f"/proc/{parent.pid}/task/{parent.pid}/children").read_text()
            os.kill(int(child), signal.SIGTERM)
            assert parent.wait(60) == 143
        finally:
            parent.kill()
