"""Events that run through `juju-exec`: their failures, their time limit, and their children."""

import os
import signal
import subprocess
import sys

import pytest

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.reconcile.own_events import limiting_time
from etcd_charm.workload.engines.service import WAKE_EVENT, list_dispatch_command


def dispatch(folder, event, code):
    """Run code in the place of the charm, from a script as Juju does; wait for all its children too."""
    imports = "import os, pathlib, signal\nfrom etcd_charm.reconcile import own_events\n"
    (folder / "dispatch").write_text(f"#!{sys.executable}\n{imports}{code}\n")
    (folder / "dispatch").chmod(0o755)
    (folder / "script.sh").write_text(list_dispatch_command("etcd/0", folder, event)[-1])
    environment = {**os.environ, "PYTHONPATH": ":".join(sys.path)}
    command = ["bash", folder / "script.sh"]
    return subprocess.run(command, env=environment, capture_output=True, check=False, timeout=100)


@pytest.mark.parametrize(("event", "status"), [(WAKE_EVENT, -signal.SIGKILL), ("start", 1)])
def test_only_a_failed_own_event_kills_its_shell(tmp_path, event, status):
    done = dispatch(tmp_path, event, "with own_events.discarding_writes_on_error(): 1 / 0")
    assert done.returncode == status
    assert b"ZeroDivisionError" in done.stderr


def test_a_job_that_is_out_of_time_fails():
    with pytest.raises(NeedsOperator, match="did not finish within 1 s"), limiting_time(1):
        subprocess.run(["sleep", "100"], check=True)


def test_a_job_that_ignores_its_limit_is_killed_with_its_temporary_member(tmp_path):
    code = """
from etcd_charm.workload.machine import host
own_events.GRACE_S = 0
with own_events.limiting_time(1), host.run_beside(["sleep", "1000"], pathlib.Path("/dev/stdout"), {}):
    signal.signal(signal.SIGALRM, signal.SIG_IGN)
    signal.pause()"""
    assert dispatch(tmp_path, "weekly_drill", code).returncode == -signal.SIGKILL
