"""A related bucket gets snapshots without being asked, and they shorten nobody's recovery range."""

import json
import time

import pytest
from ops import testing

from etcd_charm.cluster.backups.jobs import Job, decide_snapshot, record_snapshot
from etcd_charm.cluster.backups.records import BackupSummary, SnapshotRecord
from etcd_charm.reconcile.relations import bags
from etcd_charm.workload.backups import schedule
from etcd_charm.workload.machine import charm_metrics, host
from etcdwire.changes.segments import name_segment
from kvbackup.archiver.report import ArchiveReport
from kvbackup.repository.layout import format_place
from kvbackup.repository.repository import Repository
from kvbackup.repository.retention import Retention, parse_window
from tests.kit.charm_facts import change_facts
from tests.kit.memory_storage import FakeStore
from tests.unit.etcd_charm.conftest import app_bag
from tests.unit.etcd_charm.reconcile.actions.test_buckets import name_own_folder, related
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change
from tests.unit.etcd_charm.workload.backups.test_schedule import fire
from tests.unit.etcd_charm.workload.test_workload_files import note_commands, paths

__all__ = ["paths"]

DAY_S = 86_400
TRIGGERED = ("triggered_snapshot", "etcd/0", True)


def request(b):
    b.engine.archive_report = ArchiveReport(lacks_snapshot=True, requested_s=int(time.time()))


def name(kind, day):
    return f"{kind}/etcd-snapshot-2025-01-{day:02}-00.00.00.tar.gz".lstrip("/")


@pytest.mark.parametrize("option", ["", "never", "hourly"])
def test_a_bucket_without_a_base_gets_one(bench, option):
    b, state = related(bench)
    state = change(state, config={"snapshot-schedule": option})
    request(b)
    state = b.wake(state)
    assert TRIGGERED in b.engine.cared
    state = fire(b, state, Job.TRIGGERED_SNAPSHOT)
    (snapshot_id,) = b.engine.bucket_store.objects
    assert snapshot_id.startswith(f"{name_own_folder(state)}/triggered/")
    assert b.engine.bucket_store.places[snapshot_id]
    b.engine.cared.clear()
    state = b.wake(fire(b, state, Job.TRIGGERED_SNAPSHOT))
    assert not b.engine.cared, "the archiver has not seen the snapshot yet"
    assert "needs a snapshot" not in state.app_status.message


@pytest.mark.parametrize(("option", "calendar"), [("", "daily"), ("never", ""), ("weekly",) * 2])
def test_a_bucket_brings_a_daily_schedule(bench, option, calendar):
    b, state = related(bench)
    state = b.wake(change(state, config={"snapshot-schedule": option}))
    assert isinstance(state.app_status, testing.ActiveStatus)
    summary = b.engine.backup_summary
    assert (summary.calendar, summary.is_archiving) == (calendar, True)
    b.wake(change(state, relations=set(state.get_relations("cluster")), config={}))
    assert b.engine.backup_summary == BackupSummary()


@pytest.mark.parametrize(("option", "is_taken"), [("", True), ("never", False)])
def test_the_first_snapshot_needs_no_archiver(bench, option, is_taken):
    b, state = related(bench)
    b.wake(change(state, config={"archive-age": 0, "snapshot-schedule": option}))
    assert (TRIGGERED in b.engine.cared) is is_taken


def test_a_bucket_that_refuses_triggers_nothing(bench):
    b, state = related(bench)
    request(b)
    b.engine.bucket_store.problem = "the secret key is wrong"
    b.wake(state)
    assert TRIGGERED not in b.engine.cared


def test_a_triggered_snapshot_that_fails_blocks_the_application(bench):
    b, state = related(bench)
    request(b)
    b.engine.proof_hash = 6
    state = change(state, config={"snapshot-schedule": "never"})
    state = b.wake(fire(b, state, Job.TRIGGERED_SNAPSHOT))
    assert isinstance(state.app_status, testing.BlockedStatus)
    assert TRIGGERED not in b.engine.cared, "not at once"
    b.engine.archive_report = ArchiveReport()  # the operator has taken one
    assert isinstance(b.wake(state).app_status, testing.ActiveStatus)


def test_endless_gaps_trigger_fewer_and_fewer_snapshots(bench):
    b, state = related(bench)
    with b.context(b.context.on.update_status(), b.complete(state)) as manager:
        _, facts = manager.charm._action_context.observe()
    start_s, taken = facts.now_s, []
    for elapsed_s in range(0, 3 * DAY_S, 60):
        now_s = start_s + elapsed_s
        facts = change_facts(facts, now_s=now_s, archive=ArchiveReport(requested_s=now_s))
        if job := decide_snapshot(facts, None):
            facts = change_facts(facts, snapshot=record_snapshot(facts, job, "", now_s))
            taken.append(elapsed_s)
    assert taken[:4] == [0, 60, 180, 420]
    assert 6 <= sum(elapsed_s >= 2 * DAY_S for elapsed_s in taken) <= 14
    assert len(facts.record.snapshot.triggered_s) <= 14


def test_the_record_survives_the_databag():
    record = SnapshotRecord("etcd/0", 7, "", 7, 9, (3, 9))
    assert bags.decode_snapshot({"snapshot": bags.encode_snapshot(record)}) == record


@pytest.mark.parametrize(
    ("job", "gone"),
    [
        (Job.TRIGGERED_SNAPSHOT, []),
        (Job.SCHEDULED_SNAPSHOT, [name("triggered", 4), name("daily", 5)]),
    ],
)
def test_automatic_snapshots_evict_only_old_automatic_ones(bench, job, gone):
    b, state = related(bench)
    request(b)
    names = [name("", 1), name("scheduled", 2), name("scheduled", 3), name("triggered", 4)]
    names += [name("daily", 5), name("daily", 6), name("triggered", 7), name("triggered", 8)]
    names = names[4:] if job is Job.TRIGGERED_SNAPSHOT else names
    state = change(state, config={"snapshot-retention": 2})
    folder = name_own_folder(state)
    b.engine.bucket_store.objects = {f"{folder}/{one}": b"" for one in names}
    state = fire(b, state, job)
    assert json.loads(app_bag(state)["snapshot"])["problem"] == ""
    assert [one for one in names if f"{folder}/{one}" not in b.engine.bucket_store.objects] == gone
    assert ("keep", "scheduled", 2) not in b.engine.cared, "nor any on the unit"


@pytest.mark.parametrize(
    ("kinds", "first_day"),
    [
        (["", "", "daily", "daily", "daily"], 1),
        (["scheduled", "triggered", "triggered", "triggered"], 1),
        (["triggered", "triggered", "triggered", "daily"], 1),
        (["triggered", "daily", "daily", "daily"], 3),
        (["triggered", "", ""], 2),
    ],
)
def test_changes_are_kept_for_the_same_snapshots_as_without_automatic_ones(kinds, first_day):
    store = FakeStore()
    for day, kind in enumerate(kinds, start=1):
        store.objects[f"app/{name(kind, day)}"] = b""
        store.places[f"app/{name(kind, day)}"] = format_place(1, 10 * day, 10 * day)
        store.objects[f"app/changes/1/{name_segment(10 * day, 10 * day + 9)}"] = b""
    archive = Repository(store, "app")
    archive.prune_segments("1", Retention(2))
    assert min(archive.list_segments("1")).first == 10 * first_day


def test_every_job_has_a_time_limit(paths, monkeypatch):
    commands, run = note_commands(paths, "timers.target")
    monkeypatch.setattr(host, "run_program", run)
    schedule.keep_timer(paths, "etcd/0", "daily")
    assert "\nTimeoutStartSec=3600\n" in paths.find_unit_file("etcd-snapshot-etcd-0").read_text()
    schedule.start_job(paths, "etcd/0", Job.TRIGGERED_SNAPSHOT)
    assert {"--property=Type=oneshot", "--property=TimeoutStartSec=3600"} <= set(commands[-1])
    assert "hooks/triggered_snapshot " in commands[-1][-1]


def test_the_archiver_shows_a_gap_and_a_missing_base(paths):
    charm_metrics.show_archive(paths, 9, ArchiveReport(lacks_snapshot=True, gap_s=7))
    lines = set(paths.archive_metrics.read_text().splitlines())
    assert {f"{charm_metrics.ARCHIVE_GAP} 7", f"{charm_metrics.ARCHIVE_RESTORABLE} 0"} <= lines
    assert charm_metrics.read_archive(paths) == 9


@pytest.mark.parametrize(("window", "left"), [("", 1), ("8w", 2), ("400d", 4)])
def test_a_recovery_window_keeps_more_than_the_count(bench, window, left):
    """The snapshots are a year older than the new one. The last before a window stays."""
    b, state = related(bench)
    options = {"snapshot-schedule": "hourly", "snapshot-retention": 1, "recovery-window": window}
    state = change(state, config=options)
    names = [name("scheduled", day) for day in (1, 10, 20)]
    b.engine.bucket_store.objects = {f"{name_own_folder(state)}/{one}": b"" for one in names}
    fire(b, state)
    assert len(b.engine.bucket_store.objects) == left
    assert b.engine.archiving.window_s == parse_window(window)


@pytest.mark.parametrize(("recent", "is_due"), [(0, True), (2, True), (3, False)])
def test_changes_that_outweigh_their_snapshot_get_one_within_the_rate_limit(bench, recent, is_due):
    b, state = related(bench)
    last_s = int(time.time()) - 600
    record = SnapshotRecord("etcd/0", last_s, "", last_s, last_s, (last_s,) * recent)
    state.get_relations("cluster")[0].local_app_data[bags.SNAPSHOT] = bags.encode_snapshot(record)
    b.engine.archive_report = ArchiveReport(outweighed_s=last_s + 1)
    assert "needs a snapshot" not in b.wake(state).app_status.message
    assert (TRIGGERED in b.engine.cared) is is_due
    request(b)
    b.wake(state)
    assert TRIGGERED in b.engine.cared, "a gap does not wait as long"
