"""Snapshots by the calendar: each one is tried, and the status says how the last one went."""

import errno
import json
import re
import time
from dataclasses import replace

import pytest
from ops import testing

from etcd_charm.cluster.ages import format_age
from etcd_charm.cluster.backups.jobs import AGAIN_S, LATE_S, Job
from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.workload.backups import schedule, snapshots
from etcd_charm.workload.engines.interface import Fingerprint
from etcd_charm.workload.machine import host
from tests.unit.etcd_charm.conftest import app_bag
from tests.unit.etcd_charm.fake_engine import FakeEngine
from tests.unit.etcd_charm.reconcile.actions.test_operations import make_standby, silence
from tests.unit.etcd_charm.reconcile.test_event_matrix import three
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change
from tests.unit.etcd_charm.workload.test_workload_files import note_commands, paths

__all__ = ["paths"]


def fire(b, state, job=Job.SCHEDULED_SNAPSHOT):
    """Let the timer run out."""
    state = b.complete(state)
    with b.context(b.context.on.update_status(), state) as manager:
        getattr(manager.charm.on, job.value).emit()
        return manager.run()


def scheduled(bench, *, is_paused=False, **engine):
    b = bench()
    state = change(b.found(), config={"snapshot-schedule": "daily"})
    b.engine.store.member.change(paused=is_paused)
    for name, value in engine.items():
        assert hasattr(b.engine, name)
        setattr(b.engine, name, value)
    state = fire(b, state)
    return b, b.run(b.context.on.update_status(), state)


def test_a_scheduled_snapshot_is_started_and_compared(bench):
    b, state = scheduled(bench)
    record = json.loads(app_bag(state)["snapshot"])
    assert record["problem"] == ""
    assert ("keep", "scheduled", 7) in b.engine.cared, "old ones go"
    assert re.search(r"verified snapshot \d+ s ago$", state.app_status.message)


def test_a_standby_takes_its_snapshot_once_it_is_filled(bench):
    b = bench()
    state = change(b.found(), config={"snapshot-schedule": "daily"})
    b.engine.find_scheduled = lambda *_: 0
    make_standby(b, "copying")
    state = b.run(b.context.on.update_status(), fire(b, state))
    assert "snapshot" not in app_bag(state)
    assert ("scheduled_snapshot", "etcd/0", True) not in b.engine.cared
    make_standby(b, "following")
    b.run(b.context.on.update_status(), state)
    assert ("scheduled_snapshot", "etcd/0", True) in b.engine.cared


def test_data_that_differs_is_said(bench):
    _, state = scheduled(bench, proof_hash=6)
    assert "differs" in state.app_status.message
    assert isinstance(state.app_status, testing.BlockedStatus)


def test_a_snapshot_that_does_not_start_is_said(bench):
    _, state = scheduled(bench, lacks="a member does not start on the restored data: torn page")
    assert "torn page" in json.loads(app_bag(state)["snapshot"])["problem"]


def test_a_snapshot_that_failed_is_taken_anew_after_an_hour(bench):
    b, state = scheduled(bench, proof_hash=6)
    again = ("scheduled_snapshot", "etcd/0", True)
    assert again not in b.engine.cared, "not at once"
    relation = state.get_relations("cluster")[0]
    record = json.loads(app_bag(state)["snapshot"])
    record["taken"] = str(int(record["taken"]) - AGAIN_S)
    bag = {**relation.local_app_data, "snapshot": json.dumps(record)}
    state = change(state, relations={replace(relation, local_app_data=bag)})
    state = b.run(b.context.on.update_status(), state)
    assert again in b.engine.cared
    b.engine.proof_hash = 5
    b.engine.cared.clear()
    b.run(b.context.on.update_status(), fire(b, state))
    assert again not in b.engine.cared


def test_one_that_failed_takes_the_place_of_no_good_one(bench):
    b, _ = scheduled(bench, proof_hash=6)
    assert [entry for entry in b.engine.cared if entry[0] == "keep"] == [("keep", "unverified", 1)]


@pytest.mark.parametrize(
    ("kept", "left"), [(1, [3, 8, 9]), (2, [2, 3, 8, 9]), (7, [1, 2, 3, 8, 9])]
)
def test_those_of_a_clock_that_was_ahead_push_out_no_new_one(tmp_path, kept, left):
    def name(day):
        return f"etcd-snapshot-2026-01-0{day}-00.00.00.tar.gz"

    for day in (1, 2, 8, 9):
        (tmp_path / name(day)).touch()
    new = tmp_path / "unverified" / name(3)
    new.parent.mkdir()
    new.touch()
    assert snapshots.keep_snapshot(new, tmp_path, kept) == tmp_path / name(3)
    assert sorted(path.name for path in tmp_path.rglob("*.gz")) == list(map(name, left))


@pytest.mark.parametrize(
    ("unit", "age_s", "problem", "is_owed"),
    [
        ("etcd/1", 86_400, "", False),
        ("etcd/1", 86_400 + LATE_S, "", True),
        ("etcd/1", 5, "torn page", True),
        ("etcd/9", 5, "", True),
        ("etcd/0", -86_400, "", True),
    ],
    ids=["timer is about to", "missed", "failed elsewhere", "unit is gone", "clock was ahead"],
)
def test_a_leader_takes_the_snapshot_that_is_lacking(bench, unit, age_s, problem, is_owed):
    b, state = three(bench)
    relation = state.get_relations("cluster")[0]
    record = {"unit": unit, "taken": str(int(time.time()) - age_s), "problem": problem}
    bag = {**relation.local_app_data, "snapshot": json.dumps(record)}
    relations = {replace(relation, local_app_data=bag)}
    state = change(state, relations=relations, config={"snapshot-schedule": "daily"})
    state = b.run(b.context.on.leader_elected(), state)
    assert (("scheduled_snapshot", "etcd/0", True) in b.engine.cared) is is_owed
    assert ("on etcd/9, which was removed" in state.app_status.message) is (unit == "etcd/9")


def test_a_member_without_a_quorum_takes_none_by_itself_and_warns_who_asks(bench):
    b, state = three(bench)
    state = change(state, config={"snapshot-schedule": "daily"})
    b.run(b.context.on.action("snapshot"), state)
    assert "warning" not in b.context.action_results
    silence(b, "etcd1", "etcd2")
    assert "snapshot" not in app_bag(fire(b, state))
    b.run(b.context.on.action("snapshot"), state)
    assert "no quorum" in b.context.action_results["warning"]


def test_a_unit_that_does_not_lead_takes_none(bench):
    b = bench()
    state = change(b.found(), config={"snapshot-schedule": "daily"}, leader=False)
    state = fire(b, state)
    assert "snapshot" not in app_bag(state)


@pytest.mark.parametrize(
    ("seconds", "text"), [(5, "5 s"), (61, "1 min"), (7300, "2 h"), (200_000, "2 d")]
)
def test_ages(seconds, text):
    assert format_age(seconds) == text


def test_the_timer_is_written_once_and_taken_away(paths, monkeypatch):
    commands, run = note_commands(paths, "timers.target")
    monkeypatch.setattr(host, "run_program", run)
    schedule.keep_timer(paths, "etcd/0", "*-*-* 03:00")
    timer = paths.find_unit_file("etcd-snapshot-etcd-0").with_suffix(".timer")
    assert "OnCalendar=*-*-* 03:00" in timer.read_text()
    service = timer.with_suffix(".service").read_text()
    assert "hooks/scheduled_snapshot" in service
    count = len(commands)
    schedule.keep_timer(paths, "etcd/0", "*-*-* 03:00")
    assert len(commands) == count
    schedule.keep_timer(paths, "etcd/0", "*-*-* 04:00")
    assert "OnCalendar=*-*-* 04:00" in timer.read_text()
    assert commands[-1][1:] == ["restart", timer.name], "systemd goes on with the former calendar"
    schedule.start_job(paths, "etcd/0", Job.SCHEDULED_SNAPSHOT)
    assert commands.pop()[1:] == ["start", "--no-block", "etcd-snapshot-etcd-0.service"]
    schedule.keep_timer(paths, "etcd/0", "")
    assert not timer.exists()


def test_a_timer_that_lost_power_before_it_was_enabled_is_enabled_later(paths, monkeypatch):
    monkeypatch.setattr(host, "run_program", lambda *_: "")
    schedule.keep_timer(paths, "etcd/0", "daily")
    commands, run = note_commands(paths, "timers.target")
    monkeypatch.setattr(host, "run_program", run)
    schedule.keep_timer(paths, "etcd/0", "daily")
    assert [words[1] for words in commands] == ["daemon-reload", "enable", "restart"]


def test_a_snapshot_for_which_there_is_no_room_is_said(bench, monkeypatch):
    def fill(*_):
        raise OSError(errno.ENOSPC, "No space left on device", "/home/ubuntu/etcd-snapshots")

    monkeypatch.setattr(FakeEngine, "save_snapshot", fill)
    _, state = scheduled(bench)
    assert state.app_status == testing.BlockedStatus(
        "scheduled snapshot failed: /home/ubuntu/etcd-snapshots: No space left on device"
    )


def test_a_lone_unit_that_is_paused_says_that_there_is_no_snapshot(bench):
    _, state = scheduled(bench, is_running=False, is_paused=True)
    assert (
        json.loads(app_bag(state)["snapshot"])["problem"]
        == "etcd/0, which leads, runs no member, and the others have no quorum"
    )


def test_scheduled_snapshots_are_listed_with_the_others(tmp_path):
    folders = ("", "scheduled", "", "scheduled/unverified")
    files = [tmp_path / name / f"etcd-snapshot-{n}.tar.gz" for n, name in enumerate(folders)]
    for file in files:
        file.parent.mkdir(exist_ok=True)
        file.touch()
    assert [entry.path for entry in snapshots.list_with_scheduled(tmp_path)] == files[2::-1]


def test_what_is_no_folder_is_not_listed_as_an_empty_one(tmp_path):
    file = tmp_path / "etcd-snapshot-1.tar.gz"
    file.touch()
    with pytest.raises(NeedsOperator, match="is a file, not a folder"):
        snapshots.list_with_scheduled(file)
    with pytest.raises(NeedsOperator, match="there is no folder"):
        snapshots.list_with_scheduled(tmp_path / "not-mounted")


def test_a_snapshot_that_could_not_be_compared_is_not_called_verified(bench):
    _, state = scheduled(bench, hash_data=lambda *_: Fingerprint(6, 4))
    assert re.search(r"[;,] snapshot \d+ s ago, not compared", state.app_status.message)
