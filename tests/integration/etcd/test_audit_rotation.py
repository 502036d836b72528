"""The charm's rule for the audit log, carried out by the real logrotate."""

import gzip
import os
import pwd
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from etcd_charm.workload.machine.paths import USER, Paths
from raftkvctl.__main__ import run
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for
from tests.unit.etcd_charm.reconcile.test_options import render
from tests.unit.etcd_charm.workload.test_workload_files import ROOT, authorities

__all__ = ["authorities"]

pytestmark = pytest.mark.skipif(
    shutil.which("logrotate") is None, reason="no logrotate here: sudo ./run test installs it"
)

DEFAULTS = "weekly\nrotate 4\ncreate\n"
"""What Debian and Ubuntu say before they include the rules of packages."""
SIGNAL = "kill --kill-who=main --signal=HUP raftkvd.service"


@dataclass(frozen=True)
class Machine:
    """A folder with the rule, the logs, and a script in the place of systemctl."""

    paths: Paths

    def give_logs_to(self, rule: str, user: pwd.struct_passwd) -> None:
        """Write the rule for a user that exists here, and make the folder as systemd does."""
        assert f"su {USER} {USER}\n" in rule
        rule = rule.replace(f"su {USER} {USER}\n", f"su {user.pw_uid} {user.pw_gid}\n")
        config = self.paths.root / "logrotate.conf"
        config.write_text(DEFAULTS + rule)
        config.chmod(0o644)
        folder = self.paths.audit_log.parent
        folder.mkdir(mode=0o750, parents=True)
        os.chown(folder, user.pw_uid, user.pw_gid)

    def pass_day(self, systemctl: str = "exit 0") -> list[str]:
        """Run logrotate, a day after its last time; return who asked systemctl for what."""
        root = self.paths.root
        asked, script, state = root / "asked", root / "systemctl", root / "state"
        asked.write_text("")
        script.write_text(f'#!/bin/sh\necho "$(id -u) $*" >>{asked}\n{systemctl}\n')
        script.chmod(0o755)
        date = subprocess.check_output(["date", "-d", "yesterday", "+%F-12:0:0"], text=True)
        state.write_text(f'logrotate state -- version 2\n"{self.paths.audit_log}" {date}')
        state.chmod(0o640)
        done = subprocess.run(
            ["logrotate", f"--state={state}", str(root / "logrotate.conf")],
            env={**os.environ, "PATH": f"{root}:{os.environ['PATH']}"},
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
        )
        assert (done.returncode, done.stderr) == (0, "")
        return asked.read_text().splitlines()

    def write_log(self, text: str, suffix: str = "") -> None:
        """Write a file as the member does."""
        file = Path(f"{self.paths.audit_log}{suffix}")
        file.write_text(text)
        file.chmod(0o600)
        folder = file.parent.stat()
        os.chown(file, folder.st_uid, folder.st_gid)

    def list_logs(self) -> set[str]:
        return {file.name for file in self.paths.audit_log.parent.iterdir()}


@pytest.fixture
def machine(authorities) -> Iterator[Machine]:
    """Under root the logs are another user's, who cannot enter the folders of pytest."""
    user = pwd.getpwuid(os.geteuid()) if os.geteuid() else pwd.getpwnam("nobody")
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)
        made = Machine(Paths(charm=ROOT, root=Path(folder)))
        files = render(made.paths, authorities, **{"audit-log": "changes"})
        made.give_logs_to(files.audit_rotation, user)
        yield made


def test_fourteen_days_stay_and_only_their_owner_reads_them(machine):
    for day in range(1, 17):
        machine.write_log(f"day {day}\n")
        assert machine.pass_day() == [f"{os.geteuid()} {SIGNAL}"], "the logs' user may not do that"
    assert machine.list_logs() == {"audit.log.1", *(f"audit.log.{n}.gz" for n in range(2, 15))}
    folder = machine.paths.audit_log.parent
    assert (folder / "audit.log.1").read_text() == "day 16\n"
    assert gzip.decompress((folder / "audit.log.14.gz").read_bytes()) == b"day 3\n"
    rights = {(file.stat().st_uid, file.stat().st_mode & 0o777) for file in folder.iterdir()}
    assert rights == {(folder.stat().st_uid, 0o600)}


def test_a_day_without_requests_pushes_no_other_out(machine):
    machine.write_log("")
    assert machine.pass_day() == []
    assert machine.list_logs() == {"audit.log"}


def test_a_member_that_is_stopped_or_has_never_run_is_no_error(machine):
    machine.write_log("a line\n")
    assert machine.pass_day(systemctl="exit 1")
    assert machine.pass_day() == []
    assert machine.list_logs() == {"audit.log.1"}
    shutil.rmtree(machine.paths.audit_log.parent)
    assert machine.pass_day() == []


def test_files_that_the_member_has_set_aside_are_left_to_it(machine):
    machine.write_log("a full file\n", "-20260102T120000Z-000")
    for _ in range(2):
        machine.write_log("a line\n")
        machine.pass_day()
    names = {"audit.log-20260102T120000Z-000", "audit.log.1", "audit.log.2.gz"}
    assert machine.list_logs() == names


def test_a_running_member_loses_no_line_and_finds_them_all(machine, tmp_path, capsys):
    file, keys = machine.paths.audit_log, [f"day/{day}" for day in range(4)]
    owner = file.parent.stat()
    flags = (f"--audit-log={file}",)
    with Cluster("raftkv", tmp_path, flags=flags) as cluster, cluster.client() as client:
        process = cluster.members[0].process
        assert process is not None
        for key in keys:
            client.put(key, "")
            wait_for(file.read_text, 20, "the change has its line")
            os.chown(file, owner.st_uid, owner.st_gid)  # this member runs as the tests do
            machine.pass_day(systemctl=f"kill -HUP {process.pid}")
            wait_for(file.exists, 20, "the member has begun a new file")
        assert run(["--endpoints", cluster.endpoints[0], "audit", "--prefix", "day/"]) == 0
    assert "audit.log.4.gz" in machine.list_logs()
    assert [line.split('"')[1] for line in capsys.readouterr().out.splitlines()[1:]] == keys
