"""The action `revert` and the drill's digests, on real members. Juju and the bucket are fakes."""

import time
from contextlib import contextmanager

import pytest
from ops import testing

from etcdwire.changes.segments import name_segment
from etcdwire.messages import RangeRequest
from kvbackup.key_digests import digest_keys
from kvbackup.repository.layout import format_place
from kvbackup.revert.noted_times import NotedTimes
from kvclient import Client
from kvclient.archive.times import format_time
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for
from tests.unit.etcd_charm.conftest import bench
from tests.unit.etcd_charm.reconcile.actions.test_archives import make_segment
from tests.unit.etcd_charm.reconcile.actions.test_buckets import act, name_own_folder, related

__all__ = ["bench"]


@pytest.fixture
def cluster(tmp_path_factory):
    with Cluster("raftkv", tmp_path_factory.mktemp("cluster")) as made:
        yield made


def read_all(client):
    return {row.key: row.value for row in client.range(RangeRequest(b"\0", b"\0")).kvs}


def is_noted(client, revision):
    """A new member notes no time in its first second or so."""
    now = int(time.time())
    moment = NotedTimes(client, lambda member: Client(member.client_urls)).find_moment(revision)
    return moment is not None and moment.second < now


def test_revert_previews_applies_and_can_be_undone(bench, cluster):
    b = bench()
    state, b.engine.connect = b.found(), lambda *_: Client(cluster.endpoints)
    with cluster.client() as client:
        lease = client.lease_grant(100).lease_id
        client.put("app/leased", "old", lease=lease)
        client.put("app/changed", "old")
        good = client.put("app/deleted", "old")
        wait_for(lambda: is_noted(client, good), 5, "the member has noted the time")
        when = format_time(int(time.time()))
        client.delete("app/deleted")
        client.lease_revoke(lease)
        for key in ("app/changed", "app/new", "other"):
            last = client.put(key, "new")
        mistake = read_all(client)

        results = act(b, state, "revert", prefix="app/", time=when)
        assert (results["source"], results["revision"]) == ("cluster", str(good))
        assert results["keys"] == 'change "app/changed"\ncreate "app/deleted"\ndelete "app/new"'
        assert "ignore-lease=true" in results["notes"]
        assert read_all(client) == mistake

        with pytest.raises(testing.ActionFailed, match="1 keys were left"):
            act(b, state, "revert", prefix="app/", revision=good, apply=True)
        assert b.context.action_results["undo-revision"] == str(last)
        act(b, state, "revert", prefix="app/", revision=good, apply=True, **{"ignore-lease": True})
        old = dict.fromkeys((b"app/changed", b"app/deleted", b"app/leased"), b"old")
        assert read_all(client) == {**old, b"other": b"new"}
        act(b, state, "revert", prefix="app/", revision=last, apply=True)
        assert read_all(client) == mistake

        client.compact(last)
        for params, text in (
            ({"revision": good}, "is compacted, and no bucket is related"),
            ({"revision": 999}, "in the future"),
            ({"time": "2020-01-01 00:00"}, "no bucket is related"),
            ({}, "either time= or revision="),
        ):
            with pytest.raises(testing.ActionFailed, match=text):
                act(b, state, "revert", prefix="app/", **params)


def test_revert_reads_the_bucket_and_compares_values_there(bench, cluster, tmp_path_factory):
    """The backup has another value at the same revision, as after a rebuild."""
    b, state = related(bench)
    folder, store = name_own_folder(state), b.engine.bucket_store
    snapshot_id = f"{folder}/etcd-snapshot-2026-01-02-00.00.01.tar.gz"
    store.objects = {
        snapshot_id: b"",
        f"{folder}/changes/1/{name_segment(2, 9)}": make_segment(2, 9),
    }
    store.places[snapshot_id] = format_place(1, 1, 1)

    @contextmanager
    def serve_snapshot(*_):
        with (
            Cluster("raftkv", tmp_path_factory.mktemp("restored")) as other,
            other.client() as old,
        ):
            old.put("app/a", "old")
            yield old

    b.engine.connect, b.engine.serve_snapshot = (
        lambda *_: Client(cluster.endpoints),
        serve_snapshot,
    )
    with cluster.client() as client:
        revision = client.put("app/a", "new")
        client.compact(client.put("other", "new"))
        results = act(b, state, "revert", prefix="app/", revision=revision, apply=True)
        assert (results["source"], b.engine.replayed[1]) == ("bucket", 2)
        assert read_all(client) == {b"app/a": b"old", b"other": b"new"}


def test_a_digest_covers_every_key_and_no_history(cluster):
    with cluster.client() as client:
        for number in range(100):
            revision = client.put(f"key/{number % 60}", str(number))
        before = digest_keys(client, revision)
        client.compact(revision)
        later = client.put("key/9", "other")
        assert digest_keys(client, revision) == before != digest_keys(client, later)
        assert before.keys_count == 60
