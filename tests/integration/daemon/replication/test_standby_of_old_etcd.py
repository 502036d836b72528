"""Older etcd: it withholds the deletions of a compacted revision from a slow watch, and migrates v2 keys."""

from __future__ import annotations

import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from etcdwire import messages as m
from kvclient.watches import WATCH_PATH
from raftkv.replication.verification import COUNT_KEYS
from tests.integration.daemon.replication.test_standby import (
    copies_of,
    standby_command,
    standby_of,
    wait_equal,
)
from tests.kit.engines import engine
from tests.kit.servers import Cluster
from tests.kit.switchboard import Switchboard
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.long, pytest.mark.parametrize("engine", [engine("etcd")])]
DELETION = m.RequestOp(request_delete_range=m.DeleteRangeRequest(b"a"))


def put(key: bytes) -> m.RequestOp:
    return m.RequestOp(request_put=m.PutRequest(key, b"1"))


@contextmanager
def lagging(standby: Cluster, primary: Cluster) -> Iterator[None]:
    """The standby's watch goes on with the next revision, which etcd will read from its store."""
    process = standby.members[0].process
    assert process is not None
    process.send_signal(signal.SIGSTOP)
    try:
        with primary.client() as source:
            for _ in range(2000):
                source.put("filler", b"x" * 50_000)
                if primary.members[0].read_metric("etcd_debugging_mvcc_slow_watcher_total"):
                    break
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def test_a_deletion_beside_a_put_does_not_outlast_a_promotion(engine: str, tmp_path: Path) -> None:
    with (
        Cluster(engine, tmp_path) as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        with lagging(standby, primary):
            source.txn(m.TxnRequest(success=[DELETION, put(b"b")]))
            source.compact(source.status().revision, physical=True)
        wait_for(lambda: not standby_command(standby, "promote"), 60, "it takes over")
        assert (client.get("a"), client.get("b")) == (None, b"1")


def test_a_member_that_was_upgraded_does_not_vouch_for_the_others(
    engine: str, tmp_path: Path
) -> None:
    """The standby asks the first endpoint, but watches at one that does not lead."""
    with Cluster(engine, tmp_path, 2) as primary, primary.client() as source:
        old, upgraded = primary.members
        primary.lead(upgraded)
        source.put("a", "1")
        with Switchboard(upgraded.client_url) as board:
            board.claim_version("3.4.37")
            follow = ("--follow", f"{board.url},{old.client_url}")
            with (
                standby_of(primary, tmp_path / "standby", 1, *follow) as standby,
                standby.client() as client,
            ):
                wait_equal(client, source)
                with lagging(standby, primary):
                    source.txn(m.TxnRequest(success=[DELETION, put(b"b")]))
                    with primary.client([old.client_url]) as there:
                        there.compact(source.status(upgraded.client_url).revision, physical=True)
                wait_equal(client, source)  # before the promotion's comparison could find the key
                wait_for(lambda: not standby_command(standby, "promote"), 60, "it takes over")
                assert (client.get("a"), client.get("b")) == (None, b"1")


def test_a_key_that_comes_back_hides_no_deletion(engine: str, tmp_path: Path) -> None:
    with (
        Cluster(engine, tmp_path) as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        with lagging(standby, primary):
            source.txn(m.TxnRequest(success=[put(b"b"), DELETION]))
            source.compact(source.status().revision, physical=True)
            created = source.put("a", "again")
        slow = partial(primary.members[0].read_metric, "etcd_debugging_mvcc_slow_watcher_total")
        wait_for(lambda: not slow(), 60, "the watch has caught up")
        source.compact(created)  # here both have as many keys
        wait_for(lambda: not standby_command(standby, "promote"), 60, "it takes over")
        client.put("a", "2")
        (found,) = client.range(m.RangeRequest(b"a")).kvs
        assert (found.create_revision, found.version) == (created, 2)


def test_other_compactions_cost_no_copy(engine: str, tmp_path: Path) -> None:
    with (
        Cluster(engine, tmp_path) as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        source.put("a", "1")
        for first in range(0, COUNT_KEYS + 1, 125):
            source.txn(m.TxnRequest(success=[put(b"%d" % (first + i)) for i in range(125)]))
        source.txn(m.TxnRequest(success=[DELETION, put(b"\0")]))
        source.put("a", "again")
        revision = source.put("later", "1") - 1
        wait_equal(client, source)
        source.compact(revision, physical=True)
        wait_equal(client, source)
        assert copies_of(standby) == 1


def test_it_compacts_although_the_primary_does_so_within_each_look(
    engine: str, tmp_path: Path
) -> None:
    (tmp_path / "standby").mkdir()
    with (
        Cluster(engine, tmp_path) as primary,
        primary.client() as source,
        Switchboard(primary.endpoints[0]) as board,
        Cluster("raftkv", tmp_path / "standby", 1, ("--follow", board.url)) as standby,
        standby.client() as client,
    ):

        def compact_again(sent: bytes) -> bool:
            if WATCH_PATH in sent:  # its refusal tells the standby where the compaction is
                source.compact(source.put("a", "2"))
            return False

        for _ in range(2):  # the second one comes by the watch
            revision = source.put("a", "1")
            wait_equal(client, source)
        board.switch(primary.endpoints[0], compact_again)
        with primary.client() as other:
            other.compact(revision)
        wait_for(lambda: client.hash_kv().compact_revision > revision, 60, "it compacts")
        assert copies_of(standby) == 1


def migrate(primary: Cluster, folder: Path, *forms: bytes) -> None:
    """Write the v2 key ``k`` with each form, and let ``etcdctl migrate`` move it to v3."""
    member = primary.members[0]
    for form in forms:
        url = f"{member.client_url}/v2/keys/k"
        urllib.request.urlopen(urllib.request.Request(url, form, method="PUT")).close()
    member.stop()
    migration = ["etcdctl", "migrate", "--data-dir", str(folder / member.name)]
    subprocess.run(migration, check=True, capture_output=True)
    primary.start_members()


@pytest.mark.parametrize("migrations_count", [1, 2])
def test_keys_that_were_migrated_from_v2_are_no_other_history(
    engine: str, migrations_count: int, tmp_path: Path
) -> None:
    with Cluster(engine, tmp_path) as primary, primary.client() as source:
        for _ in range(migrations_count):
            migrate(primary, tmp_path, b"value=1", b"value=2&prevValue=1")
        with standby_of(primary, tmp_path / "standby") as standby, standby.client() as client:
            wait_equal(client, source)
            wait_for(lambda: not standby_command(standby, "promote"), 20, "it takes over")
            assert copies_of(standby) == 1
            assert client.get("/k") == b"2"


def test_a_key_whose_history_a_migration_overwrote_has_the_version_of_its_last_row(
    engine: str, tmp_path: Path
) -> None:
    with Cluster(engine, tmp_path) as primary, primary.client() as source:
        for _ in range(10):
            source.put("a", "1")
        migrate(primary, tmp_path, b"value=1")
        with standby_of(primary, tmp_path / "standby") as standby, standby.client() as client:
            wait_equal(client, source)
            is_tenth = m.TxnRequest([m.Compare(key=b"a", version=10)])
            assert source.txn(is_tenth).succeeded
            assert client.txn(is_tenth).succeeded
            standby.members[0].stop()
            standby.start_members()
            assert client.txn(is_tenth).succeeded
