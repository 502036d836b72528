"""What a unit concludes from the starts of a temporary member, and what its services get then."""

import re
import shutil
import subprocess

import pytest

from etcd_charm.workload import archiver, sandbox_check
from etcd_charm.workload.engines import config_files
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcd_charm.workload.engines.service import Service, Start
from etcd_charm.workload.executor import open_machine
from etcd_charm.workload.machine import host, sandbox
from etcd_charm.workload.machine.state import StateStore
from tests.unit.etcd_charm.conftest import ROOT
from tests.unit.etcd_charm.workload.test_workload_files import authorities, make_wanted, paths

__all__ = ["authorities", "paths"]


class Systemd:
    """Starts a build unless `fails` says otherwise, given its name and whether it has the sandbox."""

    def __init__(self, paths, monkeypatch):
        self.paths, self.engine = paths, RaftkvEngine(paths)
        self.fails = lambda *_: False
        self.starts_count = 0
        self.member = "ActiveState=active\nNRestarts=0"
        monkeypatch.setattr(host, "run_program", self._run)
        self.stage("first")

    def stage(self, name):
        host.write_file(self.paths.engines / name / "complete", '{"version": "0.6.0"}', mode=0o644)
        self.engine.builds.stage(self.paths.engines / name)

    def _run(self, words, **_):
        if words[0] == "systemd-run":
            self.starts_count += 1
            build = words[-3].split("/")[-3].replace("current", self.engine.builds.current.name)
            if self.fails(build, any("SystemCallFilter" in word for word in words)):
                raise host.ProgramFailed("systemd-run ended with 1")
        return self.member

    def check(self):
        part = StateStore(self.paths.memory).sandbox
        sandbox_check.keep_checked(self.engine, self.paths, part)
        assert bool(sandbox.render(self.paths)) is not bool(part.load().sandbox_problem)
        return part.load().sandbox_problem


@pytest.fixture
def systemd(paths, monkeypatch):
    return Systemd(paths, monkeypatch)


def test_one_start_proves_the_sandbox_for_later_hooks(systemd):
    assert (systemd.check(), systemd.check(), systemd.starts_count) == ("", "", 1)


def test_one_failure_by_chance_costs_no_sandbox(systemd):
    systemd.fails = lambda *_: systemd.starts_count == 1
    assert systemd.check() == ""


@pytest.mark.parametrize("stopped", ["first", "next"])
def test_the_sandbox_goes_if_it_stops_either_build_of_a_trial(systemd, stopped):
    systemd.check()
    systemd.stage("next")
    systemd.fails = lambda build, is_sandboxed: is_sandboxed and build == stopped
    assert systemd.check() == sandbox_check.PREVENTS_START


def test_a_broken_build_costs_no_sandbox_and_is_started_in_one_hook_only(systemd):
    systemd.stage("next")
    systemd.fails = lambda build, _: build == "next"
    assert (systemd.check(), systemd.check(), systemd.starts_count) == ("", "", 3)


def test_a_sandbox_waits_for_its_first_check_and_outlasts_one_that_cannot_run(systemd):
    systemd.fails = lambda *_: True
    assert systemd.check() == sandbox_check.UNCHECKED
    systemd.fails = lambda *_: False
    assert systemd.check() == ""
    systemd.stage("next")
    systemd.fails = lambda *_: True
    assert systemd.check() == ""


@pytest.mark.parametrize("is_the_cause", [False, True])
def test_a_member_that_keeps_crashing_loses_its_sandbox_only_if_that_is_why(systemd, is_the_cause):
    systemd.check()
    host.write_file(systemd.paths.crashes, "1\n", mode=0o644)
    systemd.member = "ActiveState=activating\nNRestarts=3"
    systemd.fails = lambda _, is_sandboxed: is_sandboxed and is_the_cause
    assert bool(systemd.check()) is is_the_cause


@pytest.mark.parametrize("is_the_machine", [False, True])
def test_a_reboot_brings_back_a_sandbox_that_the_machine_refused_during_a_hook(
    systemd, monkeypatch, tmp_path, is_the_machine
):
    systemd.check()
    host.write_file(systemd.paths.crashes, "1\n", mode=0o644)
    systemd.member = "ActiveState=activating\nNRestarts=3\nResult=exit-code"
    systemd.fails = lambda _, is_sandboxed: is_sandboxed and is_the_machine
    monkeypatch.setattr(Service, "ends_again", lambda *_: bool(sandbox.render(systemd.paths)))
    store = StateStore(systemd.paths.memory)
    assert sandbox_check.rescue(open_machine(systemd.paths, store, None), store.sandbox, list)
    assert systemd.check()
    systemd.fails = lambda *_: False
    (tmp_path / "boot_id").write_text("another")
    monkeypatch.setattr(sandbox_check, "BOOT_ID", tmp_path / "boot_id")
    assert systemd.check() == ("" if is_the_machine else sandbox_check.STOPS_MEMBER)


@pytest.mark.parametrize(
    ("starts", "is_excused"),
    [
        ([Start.CRASHED], False),
        ([Start.READY, Start.READY], False),
        ([Start.READY, Start.CRASHED, Start.READY], True),
    ],
)
def test_a_crash_on_trial_is_the_sandbox_s_only_if_it_comes_and_goes_with_that(
    systemd, starts, is_excused
):
    store, written, confined = StateStore(systemd.paths.memory), [], []
    machine = open_machine(systemd.paths, store, None)

    def write():
        written.append(bool(sandbox.render(systemd.paths)))

    def restart():
        confined.append(written[-1])
        return starts[len(confined) - 1]

    outcome = sandbox_check.repeat_start(machine, store.sandbox, write, restart)
    assert outcome == (starts[-1], is_excused)
    assert confined == [False, True, False][: len(starts)]
    assert written[-1] is not is_excused
    assert bool(systemd.check()) is is_excused
    systemd.stage("next")
    assert systemd.check() == ""


def test_the_unit_file_for_machines_without_juju_has_the_same_sandbox():
    lines = (ROOT / "systemd/raftkvd.service").read_text().splitlines()
    assert set(sandbox.list_settings(sandbox.LOW_PORTS)) <= set(lines)


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
def test_systemd_finds_both_unit_files_of_a_member_well_guarded(paths, authorities, tmp_path):
    wanted, engine = make_wanted(authorities), RaftkvEngine(paths)
    files = config_files.render_files(paths, engine, wanted, paths.local, config_files.STEADY)
    (tmp_path / "member.service").write_text(files.unit_file)
    for file in (tmp_path / "member.service", ROOT / "systemd/raftkvd.service"):
        command = ["systemd-analyze", "security", "--offline=true", file]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if "--offline" in done.stderr:
            pytest.skip("systemd-analyze reads files from version 250 on")
        assert float(re.search(r"Overall exposure level for \S+ (\S+)", done.stdout)[1]) <= 3.5


def test_the_archiver_logs_a_hook_that_it_cannot_trigger(paths, monkeypatch, capsys):
    def refuse(words, **_):
        raise host.ProgramFailed(f"{words[0]} ended with 1: Access denied")

    monkeypatch.setattr(host, "run_program", refuse)
    archiver.request_hook(paths, "etcd/0")
    assert "systemd-run ended with 1: Access denied" in capsys.readouterr().err
