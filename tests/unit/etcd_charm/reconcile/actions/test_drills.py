"""The weekly restore drill: when it runs, and what the status and the metrics say of it."""

import json
import re
import time
from dataclasses import replace

import pytest
from ops import testing

from etcd_charm.cluster.backups.drills import FIRST_S, RETRY_S, WEEK_S
from etcd_charm.cluster.backups.jobs import Job
from etcd_charm.workload.machine import charm_metrics
from etcdwire.changes.segments import name_segment
from etcdwire.errors import COMPACTED
from kvbackup.archiver.report import ArchiveReport
from kvbackup.repository.layout import format_place
from kvclient import RequestError
from tests.unit.etcd_charm.conftest import app_bag
from tests.unit.etcd_charm.reconcile.actions.test_archives import make_segment
from tests.unit.etcd_charm.reconcile.actions.test_buckets import act, name_own_folder, related
from tests.unit.etcd_charm.workload.backups.test_schedule import fire

STARTED = ("weekly_drill", "etcd/0", True)


def read_record(state):
    return json.loads(app_bag(state)["restore-drill"])


def make_due(state):
    record = read_record(state) | {"next_s": int(time.time())}
    state.get_relations("cluster")[0].local_app_data["restore-drill"] = json.dumps(record)
    return state


@pytest.fixture
def backed_up(bench):
    """A snapshot of revision 5, and changes up to revision 30."""
    b, state = related(bench)
    state = b.wake(state)
    folder, cluster_id = name_own_folder(state), b.engine.cluster.cluster_id
    snapshot_id = f"{folder}/etcd-snapshot-2026-01-02-00.00.01.tar.gz"
    b.engine.bucket_store.objects[snapshot_id] = b"data"
    b.engine.bucket_store.places[snapshot_id] = format_place(cluster_id, 5, 5)
    for first in (1, 11, 21):
        name = f"{folder}/changes/{cluster_id:x}/{name_segment(first, first + 9)}"
        b.engine.bucket_store.objects[name] = make_segment(first, first + 9)
    return b, state


def drill(b, state):
    b.engine.scratch /= "next"
    b.engine.scratch.mkdir()
    return b.wake(fire(b, make_due(state), Job.RESTORE_DRILL))


def read_figures(b):
    return charm_metrics.list_figures(None, b.engine.backup_summary, 0)


def test_the_first_drill_comes_after_an_hour_and_the_next_after_a_week(backed_up):
    b, state = backed_up
    assert STARTED not in b.engine.cared
    assert FIRST_S - 60 < read_record(state)["next_s"] - time.time() <= FIRST_S
    b.wake(make_due(state))
    assert STARTED in b.engine.cared
    b.engine.cared.clear()
    state = drill(b, state)
    assert b.engine.replayed[1] == 30
    assert b.engine.live_keys.revisions == b.engine.restored_keys.revisions == [30]
    assert re.search(r"drill passed \d+ s ago: a restore takes \d+ s", state.app_status.message)
    assert WEEK_S - 60 < read_record(state)["next_s"] - time.time() <= WEEK_S
    assert STARTED not in b.engine.cared
    assert read_figures(b)[charm_metrics.DRILL_DURATION] >= 1
    assert act(b, state, "list-snapshots")["restore-drill"].startswith("passed ")


@pytest.mark.parametrize("trouble", ["other keys", "missing segment", "does not start"])
def test_a_drill_that_fails_blocks_until_one_passes(backed_up, trouble):
    b, state = backed_up
    objects = dict(b.engine.bucket_store.objects)
    if trouble == "other keys":
        b.engine.restored_keys.value, text = b"other", "keys differ from the cluster's"
    elif trouble == "missing segment":
        b.engine.bucket_store.delete([one for one in objects if name_segment(11, 20) in one])
        text = "lacks revisions 11 to 20"
    else:
        b.engine.replay_changes, text = fail_to_replay, "No space left"
    state = drill(b, state)
    assert isinstance(state.app_status, testing.BlockedStatus)
    assert text in read_record(state)["outcome"]["detail"]
    assert read_figures(b)[charm_metrics.DRILL_FAILED] == 1
    assert read_record(state)["next_s"] - time.time() <= RETRY_S
    b.engine.bucket_store.objects, b.engine.restored_keys.value = objects, b"v"
    vars(b.engine).pop("replay_changes", None)
    state = fire(b, state, Job.TRIGGERED_SNAPSHOT)
    b.engine.live_keys.refusal = RequestError(COMPACTED.code, COMPACTED.message)
    state = drill(b, state)
    assert isinstance(state.app_status, testing.BlockedStatus), "inconclusive is no success"
    b.engine.live_keys.refusal = None
    assert isinstance(drill(b, state).app_status, testing.ActiveStatus)


def fail_to_replay(*_, **__):
    raise OSError(28, "No space left on device", "/data")


def test_a_compacted_revision_is_inconclusive_and_meets_no_deadline(backed_up):
    b, state = backed_up
    due_s = read_record(state)["pass_due_s"]
    b.engine.live_keys.refusal = RequestError(COMPACTED.code, COMPACTED.message)
    state = drill(b, state)
    assert "restore drill inconclusive" in state.app_status.message
    assert read_figures(b)[charm_metrics.DRILL_DUE] == due_s
    assert charm_metrics.DRILL_DURATION not in read_figures(b)


def test_the_action_runs_one_at_once(backed_up):
    b, state = backed_up
    results = act(b, state, "restore-drill")
    assert results["result"] == "passed"
    assert results["output"] == "1 keys equal the cluster's at revision 30"


def test_the_action_fails_with_the_backup_of_a_former_cluster(backed_up):
    b, state = backed_up
    b.engine.bucket_store.places = dict.fromkeys(
        b.engine.bucket_store.places, format_place(0xDEAD, 5, 5)
    )
    with pytest.raises(testing.ActionFailed, match="no snapshot of this cluster"):
        act(b, state, "restore-drill")


def test_the_action_needs_a_bucket(bench):
    b = bench()
    with pytest.raises(testing.ActionFailed, match="relate s3-parameters"):
        act(b, b.found(), "restore-drill")


@pytest.mark.parametrize("obstacle", ["option", "no base", "bucket", "no changes"])
def test_no_drill_starts_that_could_not_pass(backed_up, obstacle):
    b, state = backed_up
    options = {"option": {"restore-drill": False}, "no changes": {"archive-age": 0}}
    b.engine.archive_report = ArchiveReport(requested_s=int(obstacle == "no base"))
    b.engine.bucket_store.problem = "it is away" if obstacle == "bucket" else ""
    state = b.wake(replace(make_due(state), config=options.get(obstacle, {})))
    assert STARTED not in b.engine.cared
    assert ("restore-drill" in app_bag(state)) is (obstacle != "option")


@pytest.mark.parametrize("first", [21, 6])
def test_a_bucket_that_lost_its_newest_changes_fails_and_gets_a_snapshot(backed_up, first):
    b, state = backed_up
    store = b.engine.bucket_store
    b.engine.uploaded[f"{b.engine.cluster.cluster_id:x}"] = 30
    segments = sorted(name for name in store.objects if "/changes/" in name)
    store.delete(segments[first // 10 :])
    state = drill(b, state)
    assert isinstance(state.app_status, testing.BlockedStatus)
    assert f"has lost revisions {first} to 30" in read_record(state)["outcome"]["detail"]
    assert ("triggered_snapshot", "etcd/0", True) in b.engine.cared
    b.engine.cared.clear()
    b.wake(fire(b, state, Job.TRIGGERED_SNAPSHOT))
    assert sum("/triggered/" in name for name in store.objects) == 1
    assert ("triggered_snapshot", "etcd/0", True) not in b.engine.cared, "one is enough"


def test_a_manual_drill_without_a_snapshot_is_repeated_after_the_next_one(backed_up):
    b, state = backed_up
    b.engine.bucket_store.objects.clear()
    with pytest.raises(testing.ActionFailed) as failure:
        b.run(b.context.on.action("restore-drill"), state)
    state = b.wake(failure.value.state)
    assert STARTED not in b.engine.cared
    b.wake(fire(b, state, Job.TRIGGERED_SNAPSHOT))
    assert STARTED in b.engine.cared


def test_without_an_archiver_the_newest_snapshot_must_be_there(backed_up):
    b, state = backed_up
    state = fire(b, replace(state, config={"archive-age": 0}), Job.SCHEDULED_SNAPSHOT)
    store = b.engine.bucket_store
    store.delete([name for name in store.objects if "/daily/" in name])
    with pytest.raises(testing.ActionFailed, match="lacks the snapshot of"):
        act(b, state, "restore-drill")
