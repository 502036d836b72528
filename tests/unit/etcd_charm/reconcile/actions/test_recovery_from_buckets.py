"""A new application reads the repository of a lost one, and earlier keys only read."""

import pytest
from ops import testing

from etcdwire.changes.segments import name_segment
from kvbackup.repository.repository import Repository
from kvbackup.storage import encryption
from kvclient.archive.times import format_time
from tests.unit.etcd_charm.reconcile.actions.test_archives import (
    NOON,
    make_segment,
    rebuild,
    store,
)
from tests.unit.etcd_charm.reconcile.actions.test_buckets import (
    PHRASE,
    act,
    find_key,
    name_own_folder,
    related,
)
from tests.unit.etcd_charm.reconcile.test_reconcile_hooks import change

__all__ = ["store"]

FIRST = "app/etcd-snapshot-2026-01-02-00.00.01.tar.gz"


@pytest.fixture
def new(bench, store, monkeypatch):
    """An application with a snapshot of its own, beside the repository `app`."""
    monkeypatch.setattr(encryption, "SCRYPT_N", 2)
    b, state = related(bench)
    b.engine.bucket_store = store
    act(b, state, "snapshot")
    return b, state


def test_the_list_shows_the_latest_state_of_each_application(new):
    listed = act(*new, "list-snapshots")["repositories"]
    assert f"repository=app\n  latest: {format_time(NOON + 30)} (revision 30)\n  range: " in listed
    assert f"repository={name_own_folder(new[1])} (this application)\n  latest: " in listed


@pytest.mark.parametrize(
    ("point", "revision"),
    [({}, 30), ({"revision": 12}, 12), ({"time": format_time(NOON + 26)}, 25)],
)
def test_a_repository_gives_its_latest_state_or_a_named_one(new, point, revision):
    assert "warning" not in act(*new, "restore", repository="app", **point)
    assert (new[0].engine.replayed[1], new[0].engine.has_compacted_replay) == (revision, True)


def test_an_id_alone_warns_of_later_changes(new):
    warning = act(*new, "restore", id=FIRST)["warning"]
    assert warning.endswith("up to revision 30: for the latest state, use repository=app")
    assert new[0].engine.replayed == ([], 0)


@pytest.mark.parametrize(
    ("params", "text"),
    [
        ({"repository": "ap"}, "repository=ap has no snapshot: see the result repositories"),
        ({"repository": "/"}, "repository=/ has no snapshot"),
        ({"repository": "app", "id": FIRST}, "only one of"),
    ],
)
def test_a_wrong_repository_is_refused(new, params, text):
    with pytest.raises(testing.ActionFailed, match=text):
        act(*new, "restore", **params)


@pytest.mark.parametrize("history", ["2", f"1-{NOON + 40}-0-0"])
def test_an_older_state_does_not_pass_for_the_latest(new, store, history):
    store.objects[f"app/changes/{history}/{name_segment(50, 60)}"] = make_segment(50, 60)
    with pytest.raises(testing.ActionFailed, match=r"for its changes.* use id=.* revision=30"):
        act(*new, "restore", repository="app")


def test_a_later_history_does_not_fill_the_gap_of_a_named_one(new, store):
    rebuild(store, 10, (11, 25))
    store.delete([f"app/changes/1/{name_segment(11, 20)}"])
    with pytest.raises(testing.ActionFailed, match="lacks revisions 11 to 20"):
        act(*new, "restore", id=FIRST, revision=15)


def test_old_keys_read_across_a_rotation_and_never_write(new, store):
    b, state = new
    for span, key in (((31, 40), PHRASE), ((41, 50), PHRASE * 2)):
        Repository(store, "app", key).write_segment("1", name_segment(*span), make_segment(*span))
    old = testing.Secret({"first": "not the right one", "second": f"{PHRASE}\n"})
    current = testing.Secret({"key": PHRASE * 2})
    options = {"snapshot-key": current.id}
    state = change(state, config=options, secrets={*state.secrets, old, current})
    with pytest.raises(testing.ActionFailed, match="secret of the option old-snapshot-keys"):
        act(b, state, "verify-snapshot", repository="app")
    state = change(state, config={**options, "old-snapshot-keys": old.id})
    act(b, state, "verify-snapshot", repository="app")
    assert b.engine.replayed[1] == 50
    snapshot_id = act(b, state, "snapshot")["snapshot"]["id"]
    assert find_key(store.objects[snapshot_id]) == b.engine.archiving.key == PHRASE * 2
