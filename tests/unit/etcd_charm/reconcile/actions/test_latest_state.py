"""Actions take the latest state and the highest revision from the repository's order."""

import re
from dataclasses import replace

import pytest
from ops import testing

from etcd_charm.cluster.backups.jobs import Job
from kvbackup.repository.repository import Repository
from tests.unit.etcd_charm.reconcile.actions.test_automatic_backups import fire
from tests.unit.etcd_charm.reconcile.actions.test_buckets import act, name_own_folder, related
from tests.unit.kvbackup.test_order import BILLION, MONTH_S, RECORD, writer

__all__ = ["writer"]


@pytest.fixture
def app(bench, writer):
    b, state = related(bench)
    b.engine.bucket_store = writer.store
    return b, state


def test_an_undone_restore_is_not_restored_again(app, writer):
    writer.undo_a_restore()
    assert re.search(r"latest: .*\(revision 30\)", act(*app, "list-snapshots")["repositories"])
    act(*app, "restore", repository="app")
    assert app[0].engine.replayed[1] == 30


def test_a_refusal_gives_the_action_for_each_state(app, writer):
    first, abandoned = writer.undo_a_restore(-MONTH_S)
    writer.store.delete([RECORD])
    both = f"restore id={abandoned} revision={BILLION + 54}\n.*restore id={first} revision=30"
    with pytest.raises(testing.ActionFailed, match=both):
        act(*app, "restore", repository="app")


def test_a_snapshot_that_is_dated_ahead_is_not_the_latest(app, writer):
    ids = [writer.save(1, 2, MONTH_S), *(writer.save(1, revision) for revision in (3, 4, 5))]
    assert re.findall(r"id=(\S+)", act(*app, "list-snapshots")["output"]) == ids[::-1]
    act(*app, "restore", repository="app")
    assert app[0].engine.restored[-1].source.read_text() == "5"


def test_a_snapshot_that_is_dated_ahead_expires(app, writer):
    b, state = app
    writer.repository = Repository(writer.store, name_own_folder(state))
    ahead = writer.save(b.engine.cluster.cluster_id, 2, MONTH_S)
    options = {"snapshot-schedule": "daily", "snapshot-retention": 1}
    fire(b, replace(state, config=options), Job.SCHEDULED_SNAPSHOT)
    assert ahead not in writer.store.objects
    assert writer.choose().base.revision == 5


@pytest.mark.parametrize("by_id", [False, True])
def test_a_restore_continues_above_every_revision_in_the_repository(app, writer, by_id):
    first, _ = writer.undo_a_restore()
    act(*app, "restore", **({"id": first} if by_id else {"repository": "app", "revision": 7}))
    assert app[0].engine.restored[-1].seen_revision == BILLION + 54


def test_an_ended_history_fails_verification(app, writer):
    writer.save(1, 9)
    writer.repository.claim("2", 5)
    with pytest.raises(testing.ActionFailed, match="the current history has no snapshot"):
        act(*app, "verify-snapshot", repository="app")


def test_without_an_archiver_a_snapshot_notices_that_the_disks_were_rolled_back(app, writer):
    b, state = app
    writer.repository = Repository(writer.store, name_own_folder(state))
    writer.save(b.engine.cluster.cluster_id, 99)
    saved = act(b, replace(state, config={"archive-age": 0}), "snapshot")["snapshot"]["id"]
    assert writer.choose().base.snapshot_id == saved


@pytest.mark.parametrize(("terms", "histories"), [((2, 3), 1), ((2, 1_000_002, 3), 3)])
def test_without_an_archiver_each_side_of_a_forced_start_has_its_own_history(
    app, writer, monkeypatch, terms, histories
):
    b, state = app
    state, view = replace(state, config={"archive-age": 0}), b.engine.cluster.view()
    found = set()
    for term in terms:
        monkeypatch.setattr(b.engine.cluster, "view", lambda term=term: replace(view, term=term))
        state = b.run(b.context.on.action("snapshot"), state)
        saved = b.context.action_results["snapshot"]["id"]
        found.add(writer.store.read_metadata(saved)["place"].partition("/")[0])
    assert len(found) == histories
