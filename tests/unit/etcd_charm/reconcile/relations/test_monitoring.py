"""What agents of `cos_agent` are told, and the page of the charm's own metrics."""

import base64
import datetime as dt
import json
import lzma
import shutil
import socket
import subprocess

import pytest
import yaml
from ops import testing

from etcd_charm.cluster.backups.records import BackupSummary, SnapshotRecord
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.facts import UnitName
from etcd_charm.cluster.settings import Settings
from etcd_charm.reconcile.relations import bags
from etcd_charm.workload.backups import schedule
from etcd_charm.workload.engines import config_files
from etcd_charm.workload.engines.raftkv import RaftkvEngine
from etcd_charm.workload.machine import charm_metrics, host
from etcd_charm.workload.moves import FormerListeners
from kvbackup.archiver.report import ArchiveReport
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change
from tests.unit.etcd_charm.workload.test_workload_files import (
    Path,
    authorities,
    make_wanted,
    note_commands,
    paths,
)

__all__ = ["authorities", "paths"]

DAY_S = 86_400
SATURDAY_S = 1_766_793_600
"""2025-12-27, 00:00 UTC."""


def related(bench):
    """A founded unit with an agent on its machine."""
    b = bench()
    agent = testing.Relation("cos-agent", remote_app_name="grafana-agent")
    state = b.found()
    state = change(state, relations={*state.relations, agent})
    return b, b.run(b.context.on.relation_created(agent), state)


def told(state: testing.State) -> dict:
    return json.loads(state.get_relations("cos-agent")[0].local_unit_data["config"])


def test_an_agent_is_told_where_the_metrics_are_and_what_to_make_of_them(bench):
    b, state = related(bench)
    data = told(state)
    assert b.engine.metrics_port == 2382
    jobs = {job["job_name"]: job["static_configs"] for job in data["metrics_scrape_jobs"]}
    assert jobs == {
        "etcd_members": [{"targets": ["127.0.0.1:2381"]}],
        "etcd_charm": [{"targets": ["127.0.0.1:2382"]}],
    }
    (dashboard,) = (json.loads(lzma.decompress(base64.b64decode(d))) for d in data["dashboards"])
    assert dashboard["title"] == "etcd"
    assert len(dashboard["uid"]) == 40
    rules = [rule for group in data["metrics_alert_rules"]["groups"] for rule in group["rules"]]
    assert "%%" not in json.dumps(rules)
    assert {rule["labels"]["juju_charm"] for rule in rules} == {"etcd"}
    assert {rule["labels"]["juju_model_uuid"] for rule in rules} == {state.model.uuid}
    assert {"log_slots", "log_alert_rules"} <= set(data)


def test_the_page_goes_with_the_agent(bench):
    b, state = related(bench)
    (agent,) = state.get_relations("cos-agent")
    b.run(b.context.on.relation_broken(agent), state)
    assert b.engine.metrics_port == 0


def test_without_a_port_there_is_nothing_to_scrape(bench):
    b, state = related(bench)
    state = b.run(b.context.on.config_changed(), change(state, config={"metrics-port": 0}))
    assert told(state)["metrics_scrape_jobs"] == []
    assert b.engine.metrics_port == 0


@pytest.mark.parametrize(
    ("options", "ports"),
    [
        ({}, (2381, 2382)),
        ({"client_port": 2381}, (2382, 2383)),
        ({"peer_port": 2382}, (2381, 2383)),
        ({"legacy_port": 2381, "peer_port": 2383}, (2382, 2384)),
        ({"metrics_port": 9100}, (9100, 9101)),
        ({"metrics_port": 0}, (0, 0)),
    ],
)
def test_metrics_take_no_port_from_another_option(options, ports):
    assert Settings(**options).metrics_ports == ports


@pytest.mark.parametrize(
    ("settings", "former", "listener"),
    [
        (Settings(), (0, 0), "http://127.0.0.1:2381"),
        (Settings(), (2381, 2380), None),
        (Settings(metrics_port=0), (0, 0), None),
    ],
)
def test_the_engine_shows_metrics_on_loopback_only(paths, authorities, settings, former, listener):
    wanted = make_wanted(authorities, settings=settings)
    mode = config_files.StartMode(None, FormerListeners(*former))
    files = config_files.render_files(paths, RaftkvEngine(paths), wanted, Path("/d"), mode)
    assert yaml.safe_load(files.config).get("listen-metrics-urls") == listener


def test_a_record_of_an_earlier_charm_says_when_a_snapshot_was_good():
    def read(**fields: str) -> SnapshotRecord | None:
        row = {"unit": "etcd/0", "taken": "7", "problem": "", **fields}
        return bags.decode_snapshot({"snapshot": json.dumps(row)})

    assert read() == SnapshotRecord(UnitName("etcd/0"), 7, "", 7)
    assert read(problem="torn") == SnapshotRecord(UnitName("etcd/0"), 7, "torn", 0)
    kept = SnapshotRecord(UnitName("etcd/0"), 7, "torn", 5)
    assert bags.decode_snapshot({"snapshot": bags.encode_snapshot(kept)}) == kept


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not here")
@pytest.mark.parametrize(
    ("calendar", "after"),
    [("*-*-* 00:00:00 UTC", 1), ("Mon *-*-* 00:00:00 UTC", 2), ("2020-01-01 UTC", None)],
)
def test_systemd_says_when_the_next_snapshot_is_due(calendar, after):
    found = charm_metrics.find_next(calendar, SATURDAY_S + 60)
    assert found == (None if after is None else SATURDAY_S + after * DAY_S)


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not here")
@pytest.mark.parametrize("calendar", ["2020-01-01", "*-02-30", "--help", "dayly"])
def test_a_schedule_that_would_take_no_snapshot_is_a_wrong_option(paths, calendar):
    assert schedule.find_flaw(paths, "etcd/0", "daily") == ()
    (problem,) = schedule.find_flaw(paths, "etcd/0", calendar)
    assert problem.option == "snapshot-schedule"


def test_figures_are_left_out_until_they_are_known(monkeypatch):
    monkeypatch.setattr(charm_metrics, "find_next", lambda _, after_s: after_s + 100)
    end = dt.datetime.fromtimestamp(900, dt.timezone.utc)
    good = SnapshotRecord(UnitName("etcd/0"), 70, "torn", 50)
    taken, due = charm_metrics.SNAPSHOT, charm_metrics.SNAPSHOT_DUE
    off = {charm_metrics.SCHEDULE_ENABLED: 0, charm_metrics.ARCHIVE_ENABLED: 0}
    on = dict.fromkeys(off, 1)

    def list_figures(record, since_s):
        return charm_metrics.list_figures(None, BackupSummary(record, "daily", True), since_s)

    figures = charm_metrics.list_figures(end, BackupSummary(), 0)
    assert figures == {**off, charm_metrics.CERTIFICATE: 900}
    assert list_figures(None, 40) == {**on, due: 140}, "since it is wanted"
    assert list_figures(good, 40) == {**on, taken: 50, due: 150}
    assert list_figures(good, 60) == {**on, taken: 50, due: 160}


def test_the_page_is_made_once_and_taken_away(paths, monkeypatch):
    commands, run = note_commands(paths, "sockets.target")
    monkeypatch.setattr(host, "run_program", run)
    charm_metrics.keep_page(paths, "etcd/0", 2382, {"etcd_charm_snapshot_timestamp_seconds": 5})
    listener = paths.find_unit_file("etcd-charm-metrics").with_suffix(".socket")
    assert "ListenStream=127.0.0.1:2382\n" in listener.read_text()
    count = len(commands)
    charm_metrics.keep_page(paths, "etcd/0", 2382, {"etcd_charm_snapshot_timestamp_seconds": 6})
    assert len(commands) == count, "a new value restarts nothing"
    charm_metrics.keep_page(paths, "etcd/0", 0, {})
    assert not list(paths.var.glob("metrics*"))
    assert not list(listener.parent.iterdir())


def test_a_port_that_another_program_has_is_said_in_each_hook(paths, monkeypatch):
    def run(words):
        if "restart" in words:
            raise host.ProgramFailed("systemctl ended with 1")

    monkeypatch.setattr(host, "run_program", run)
    for _ in range(2):
        with pytest.raises(NeedsOperator, match=r"2382.*choose another metrics-port"):
            charm_metrics.keep_page(paths, "etcd/0", 2382, {})


@pytest.mark.parametrize("archives", [False, True])
def test_the_script_answers_whoever_has_asked(paths, archives):
    host.write_file(paths.metrics, "up 1\n", mode=0o644)
    if archives:
        charm_metrics.show_archive(paths, 7, ArchiveReport())
    script = charm_metrics.render_script(paths)
    ours, its = socket.socketpair()
    with ours, its, subprocess.Popen(["sh", "-c", script], stdin=its, stdout=its) as process:
        its.close()
        ours.sendall(b"GET /metrics HTTP/1.1\r\nHost: here\r\n")
        ours.sendall(b"Accept: */*\r\n\r\n")
        answer = b"".join(iter(lambda: ours.recv(4096), b""))
        assert process.wait() == 0
    head, _, body = answer.partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4")
    assert body.startswith(b"up 1\n")
    assert body.endswith(b"\netcd_charm_archive_timestamp_seconds 7\n") == archives
