"""The watcher requests a hook for each change that Juju does not announce, and for nothing else."""

import json
import os
import shlex
import subprocess
import sys
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from etcd_charm.cluster.settings import Settings
from etcd_charm.cluster.watching import Sample
from etcd_charm.workload import member_metrics, watcher
from etcd_charm.workload.engines import config_files
from etcd_charm.workload.executor import choose_engine
from etcd_charm.workload.local import open_workload
from etcd_charm.workload.machine import host
from tests.unit.etcd_charm.workload.test_workload_files import (
    ROOT,
    authorities,
    make_wanted,
    paths,
)

__all__ = ["authorities", "paths"]

TABLE = """  sl  local_address rem_address   st tx_queue rx_queue
   0: 0100000A:094C 00000000:0000 0A 00000000:00000000 00:00000000
   1: 0100000A:9C40 0200000A:094C 01 00000000:00000000 00:00000000
   2: 0100000A:9C41 0300000A:094C {state} 00000000:00000000 00:00000000
   3: 0100000A:094C 0900000A:9C42 01 00000000:00000000 00:00000000
"""


ON_ETCD = pytest.mark.parametrize("unit", ["etcd"], indirect=True)


class Unit:
    """A watcher with the arguments that the charm writes, and fakes of the programs that it runs."""

    def __init__(self, paths, wanted, name):
        engine = choose_engine(paths, name)
        files = config_files.render_files(paths, engine, wanted, paths.var, config_files.STEADY)
        self.watcher = watcher.Watcher(paths, **json.loads(shlex.split(files.watch)[-1]))
        self.wanted, self.last, self.hooks, self.pages = wanted, Sample(), 0, {}
        self.status_text = self.options = ""
        self.is_wake_pending, self.pid = False, 0

    def run_program(self, words, environment=None, timeout_s=0):
        if words[0] == "systemctl":
            return f"StatusText={self.status_text}\nMainPID={self.pid}"
        if words == ["/usr/bin/juju-exec", "-u", "etcd/0", "config-get --format=json"]:
            return self.options
        assert words == [str(self.watcher.paths.wake)]
        assert environment == {"SERVICE_RESULT": "success"}
        if self.is_wake_pending:
            raise host.ProgramFailed("unit already exists")
        self.hooks += 1
        return ""

    def fetch(self, url, tls, path="/metrics", timeout_s=0):
        assert url == "http://127.0.0.1:22381"
        return self.pages[path].encode()

    def count_hooks(self, probe="sample_machine", rounds=3):
        self.hooks = 0
        for _ in range(rounds):
            self.last = self.watcher.check(getattr(self.watcher, probe), self.last)
        return self.hooks


@pytest.fixture
def unit(request, paths, authorities, monkeypatch):
    wanted = make_wanted(authorities, settings=Settings(metrics_port=22_381, quota_bytes=100))
    made = Unit(paths, wanted, getattr(request, "param", "raftkv"))
    monkeypatch.setattr(host, "run_program", made.run_program)
    monkeypatch.setattr(member_metrics, "fetch", made.fetch)
    monkeypatch.setattr(watcher, "TABLES", paths.root)
    return made


def test_the_watcher_needs_only_the_sources_and_the_standard_library():
    words = [sys.executable, "-S", "-c", f"import {watcher.__name__}"]
    subprocess.run(words, env={"PYTHONPATH": str(ROOT / "src")}, check=True)


def test_a_member_that_is_gone_gives_the_charm_a_hook(unit, paths):
    for state, hooks in (("01", 0), ("06", 0), ("01", 0), ("06", 0), ("06", 1), ("06", 0)):
        (paths.root / "tcp").write_text(TABLE.format(state=state))
        assert unit.count_hooks(rounds=1) == hooks
    assert unit.last.peers == {"0200000A"}, "an incoming connection is no peer"


def test_a_cluster_that_ends_to_take_writes_gives_the_charm_a_hook(unit):
    for text in ("loading: 5 %", "serving", "loading: 7 %", "serving"):
        unit.status_text = text
        assert unit.count_hooks() == 0
    unit.status_text = "serving, retired for https://other:2379"
    assert unit.count_hooks() == 1


def test_a_refused_request_for_a_hook_is_repeated(unit):
    unit.status_text, unit.is_wake_pending = "files moved: member/wal", True
    assert unit.count_hooks() == 0
    unit.is_wake_pending = False
    assert unit.count_hooks() == 1


def test_a_disk_that_is_full_or_has_room_again_gives_the_charm_a_hook(unit, paths, monkeypatch):
    paths.data.mkdir(parents=True)
    for kib, inodes, free, hooks in (
        (70_000, 99, 50, 0),
        (60_000, 99, 50, 1),
        (50_000, 99, 50, 0),
        (70_000, 99, 50, 1),
        (70_000, 99, 1, 1),
        (70_000, 0, 0, 1),
    ):
        system = os.statvfs_result((1024, 1024, 1 << 20, kib, kib, inodes, free, free, 0, 255))
        monkeypatch.setattr(os, "statvfs", {paths.data: system}.get)
        assert unit.count_hooks() == hooks, system
    read_only = os.statvfs_result((*system[:8], os.ST_RDONLY, 255))
    monkeypatch.setattr(os, "statvfs", {paths.data: read_only}.get)
    assert unit.count_hooks() == 0


def test_options_that_change_without_a_hook_are_noticed_by_the_unit_that_leads(unit, paths):
    machine = open_workload(paths).host
    for leads, quota, hooks in ((True, "4G", 1), (True, "", 1), (False, "8G", 0), (True, "8G", 1)):
        machine.watch_options(is_wanted=leads)
        unit.options = json.dumps({"quota": quota})
        assert unit.count_hooks("check_options") == hooks
    machine.watch_options(is_wanted=True, has_changed=True)
    assert unit.count_hooks("check_options") == 1, "a change and its reset between two rounds"


def test_an_alarm_that_is_raised_or_ends_gives_the_charm_a_hook(unit):
    well, full = '{"health":"true"}', '{"health":"false","reason":"ALARM NOSPACE"}'
    for page, hooks in ((well, 0), ("", 0), (full, 1), ("", 0), ("busy", 0), (full, 0), (well, 1)):
        unit.pages["/health"] = page
        assert unit.count_hooks("sample_health") == hooks, page


@pytest.mark.parametrize(
    ("metric", "values", "hooks"),
    [
        ('grpc_server_handled_total{grpc_code="Internal"}', (0, 2, 0, 1), (0, 1, 0, 1)),
        ("raftkv_live_data_bytes", (79, 80, 90, 79), (0, 1, 0, 1)),
        ("raftkv_history_shortened", (0, 1, 0), (0, 1, 1)),
        ("etcd_debugging_auth_revision", (5, 6, 4), (1, 1, 1)),
    ],
)
def test_metrics_trigger_hooks(unit, metric, values, hooks):
    for value, expected in zip(values, hooks, strict=True):
        unit.pages["/metrics"] = f"{metric} {value}\n"
        assert unit.count_hooks("sample_metrics") == expected, value


def test_a_certificate_that_is_due_gives_the_charm_one_hook(unit, paths, monkeypatch):
    for due_s, now_s, hooks in ((9, 8, 0), (9, 9, 1), (9, 10, 0), (20, 11, 0), (20, 30, 1)):
        host.write_file(paths.server_due, f"{due_s}\n", mode=0o644)
        monkeypatch.setattr("time.time", lambda now_s=now_s: now_s)
        assert unit.count_hooks() == hooks, (due_s, now_s)


@ON_ETCD
def test_an_etcd_is_asked_for_alarms_without_a_request_of_version_2(unit, monkeypatch):
    status = SimpleNamespace()

    def connect(urls, **_):
        assert urls == [unit.wanted.client_url]
        if status.errors is None:
            raise ConnectionRefusedError
        return nullcontext(SimpleNamespace(status=lambda: status))

    monkeypatch.setattr(watcher, "Client", connect)
    growth = ((69, (), 0), (70, (), 1), (74, (), 0), (75, (), 1), (70, (), 0))
    for used, errors, hooks in (*growth, (70, ("NOSPACE",), 1), (0, None, 0), (70, (), 1)):
        status.db_size_in_use_bytes, status.errors = used, errors
        assert unit.count_hooks("sample_health") == hooks, status


@ON_ETCD
def test_moving_the_open_files_of_an_etcd_triggers_a_hook(unit, paths):
    (paths.data / "member/snap").mkdir(parents=True)
    command = ["sleep", "600"]
    with (
        (paths.data / "member/snap/db").open("w") as db,
        subprocess.Popen(command, stdout=db) as etcd,
    ):
        try:
            unit.pid = etcd.pid
            unit.count_hooks()
            (paths.data / "member").rename(paths.data / "moved")
            assert unit.count_hooks() == 1
        finally:
            etcd.kill()
