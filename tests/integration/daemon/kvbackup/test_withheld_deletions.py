"""An older etcd compacts at the revision that comes next: an archive has all of it, or a gap."""

from __future__ import annotations

import random
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire.changes.rows import key_of, rows_of
from kvbackup.revert.live_history import ALL_KEYS, read_changes
from kvclient import Client
from kvclient.archive.chain import find_end
from kvclient.archive.folder import History, list_spans
from kvclient.archive.tally import Tally
from kvclient.methods.applied_index import replays_refused_writes
from kvclient.methods.versions import may_withhold_deletions
from tests.integration.daemon.kvbackup.test_archive import start_archive
from tests.integration.daemon.replication.test_standby import standby_of, wait_equal
from tests.kit.servers import Cluster, command_of
from tests.kit.switchboard import Switchboard
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.long, pytest.mark.skipif(not command_of("etcd"), reason="no etcd")]


def replace_key(client: Client, gone: bytes, puts: list[bytes]) -> int:
    operations = [m.RequestOp(request_delete_range=m.DeleteRangeRequest(gone))]
    operations += [m.RequestOp(request_put=m.PutRequest(key)) for key in puts]
    header = client.txn(m.TxnRequest(success=operations)).header
    assert header is not None
    return header.revision


@contextmanager
def archiving(source: Cluster, client: Client, changes: Path) -> Iterator[subprocess.Popen[str]]:
    with start_archive(source.endpoints, changes) as archiver:
        try:
            client.put("gone", "1")
            wait_for(lambda: list_spans(changes), 20, "it has archived")
            yield archiver
        finally:
            archiver.kill()


def check(archiver: subprocess.Popen[str], client: Client, changes: Path, revision: int) -> None:
    def goes_on() -> bool:
        assert archiver.poll() is None
        client.put("later", "1")
        return find_end(list_spans(changes)) > revision

    wait_for(goes_on, 60, "later changes are archived")
    archiver.terminate()
    said = archiver.communicate(timeout=30)[1]
    keys = [key_of(row) for _, row in History(changes, revision - 1).rows(revision)]
    assert b"gone" in keys if keys else "take a new snapshot" in said


@pytest.mark.parametrize("puts", [[], [b"new"]])
def test_an_archiver_that_lags(puts: list[bytes], tmp_path: Path) -> None:
    changes = tmp_path / "changes"
    with (
        Cluster("etcd", tmp_path) as cluster,
        cluster.client() as client,
        archiving(cluster, client, changes) as archiver,
    ):
        archiver.send_signal(signal.SIGSTOP)
        while not cluster.members[0].read_metric("etcd_debugging_mvcc_slow_watcher_total"):
            client.put("large", bytes(50_000))
        revision = replace_key(client, b"gone", puts)
        client.compact(revision, physical=True)
        archiver.send_signal(signal.SIGCONT)
        check(archiver, client, changes, revision)


def test_a_member_that_was_upgraded_does_not_vouch_for_the_others(tmp_path: Path) -> None:
    with (
        Cluster("etcd", tmp_path) as cluster,
        Switchboard(cluster.endpoints[0]) as upgraded,
        Switchboard(cluster.endpoints[0]) as other,
        cluster.client([upgraded.url, other.url]) as client,
    ):
        upgraded.claim_version("3.5.21")
        assert may_withhold_deletions(client)
        assert replays_refused_writes(client)
        other.claim_version("3.5.16")
        assert not may_withhold_deletions(client)
        assert not replays_refused_writes(client)


@pytest.mark.parametrize("puts", [[], [b"new"]])
def test_the_archiver_of_a_standby_that_was_away(puts: list[bytes], tmp_path: Path) -> None:
    changes = tmp_path / "changes"
    with (
        Cluster("etcd", tmp_path) as primary,
        standby_of(primary, tmp_path / "standby") as standby,
        primary.client() as client,
        standby.client() as copy,
    ):
        wait_equal(copy, client)
        with archiving(standby, client, changes) as archiver:
            standby.members[0].stop()
            revision = replace_key(client, b"gone", puts)
            client.compact(revision, physical=True)
            standby.start_members()
            check(archiver, client, changes, revision)


def test_a_tally_tells_of_withheld_deletions_and_of_no_other_compaction(tmp_path: Path) -> None:
    chance = random.Random(1)
    with Cluster("etcd", tmp_path) as cluster, cluster.client() as client:
        tally, has_missed = Tally(client, client.put("0", "")), False
        for _ in range(40):
            gone, *puts = (b"%d" % key for key in chance.sample(range(5), chance.randint(2, 3)))
            revision = replace_key(client, gone, puts)
            rows = sent = list(rows_of(read_changes(client, *ALL_KEYS, revision, revision)))
            if chance.random() < 0.6:
                client.compact(revision)
                assert not tally.has_missed(), "it cannot count at its own revision"
                sent = chance.choice((rows, [row for row in rows if not row[0] & 1]))
            tally.add(sent)
            has_missed |= sent != rows
            if chance.random() < 0.6:
                assert tally.has_missed() == has_missed
                has_missed = False
