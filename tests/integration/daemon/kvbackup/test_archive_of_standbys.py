"""Archives of clusters that take no writes: a standby, and a primary that has retired."""

from __future__ import annotations

import signal
from functools import partial
from pathlib import Path

import pytest

from kvclient.archive.chain import find_end
from kvclient.archive.folder import History, list_spans
from raftkvctl.__main__ import run
from tests.integration.daemon.kvbackup.test_archive import start_archive, stop_archive
from tests.integration.daemon.replication.test_standby import (
    standby_command,
    standby_of,
    time_of,
    wait_equal,
)
from tests.integration.daemon.replication.test_standby_of_lost_primary import ROOT, guarded_pair
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

GRANTS = {lease: 3600 + lease for lease in range(1, 9)}


def write_leased(cluster: Cluster) -> int:
    with cluster.client() as client:
        for lease, granted_s in GRANTS.items():
            client.lease_grant(granted_s, lease_id=lease)
            last = client.put(f"k{lease}", "1", lease=lease)
    return last


def read_leases(changes: Path, last: int) -> dict[int, int]:
    history = History(changes, 1)
    assert history.last_revision == last
    assert len(list(history.rows(last))) == last - 1
    return history.leases


@pytest.mark.parametrize("is_started_again", [False, True])
def test_the_last_changes_of_a_retired_primary_are_kept(
    tmp_path: Path, *, is_started_again: bool
) -> None:
    changes = tmp_path / "changes"
    with (
        Cluster("raftkv", tmp_path) as primary,
        standby_of(primary, tmp_path / "standby") as standby,
        primary.client() as source,
        standby.client() as client,
    ):
        archiver = start_archive(primary.endpoints, changes)
        try:
            source.put("a", "1")
            wait_for(lambda: list_spans(changes), 20, "it has archived")
            archiver.send_signal(signal.SIGKILL if is_started_again else signal.SIGSTOP)
            last = write_leased(primary)
            wait_equal(client, source)
            assert standby_command(standby, "promote") == 0
            if is_started_again:
                archiver.communicate()
                archiver = start_archive(primary.endpoints, changes)
            archiver.send_signal(signal.SIGCONT)
            assert "took over" in archiver.communicate(timeout=60)[1]
        finally:
            archiver.kill()
            archiver.communicate()
    assert read_leases(changes, last) == GRANTS


@pytest.mark.parametrize("user", ["root", "reader"])
def test_a_watch_that_is_behind_at_a_retirement_hides_no_changes(
    user: str, tmp_path: Path
) -> None:
    """An archiver watches if it has not the role root, or had not at its start."""
    changes = tmp_path / "changes"
    with guarded_pair("raftkv", tmp_path) as (primary, standby), primary.client(**ROOT) as source:
        source.user_add("reader", "secret")
        source.role_add("reader")
        source.user_grant_role("reader", "reader")
        as_root = ["--user=root:secret", "--endpoints"]
        grant = ["role", "grant-permission", "reader", "read", "", "--prefix"]
        assert run([*as_root, primary.endpoints[0], *grant]) == 0
        archiver = start_archive(primary.endpoints, changes, "--user=reader:secret")
        try:
            source.put("a", "2")
            wait_for(lambda: list_spans(changes), 20, "it has archived")
            source.user_grant_role("reader", user)
            watchers = partial(primary.members[0].read_metric, "etcd_debugging_mvcc_watcher_total")
            wait_for(watchers, 20, "it watches")
            archiver.send_signal(signal.SIGSTOP)
            last = [source.put("a", bytes(1 << 20)) for _ in range(40)][-1]
            with standby.client(**ROOT) as client:
                wait_equal(client, source)
            assert run([*as_root, standby.endpoints[0], "standby", "promote"]) == 0
            archiver.send_signal(signal.SIGCONT)
            said = archiver.communicate(timeout=60)[1]
        finally:
            archiver.kill()
            archiver.communicate()
    end = find_end(list_spans(changes))
    assert "took over" in said
    assert (end == last) == (user == "root")
    assert (f"revisions {end + 1} to {last} are not archived" in said) == (user != "root")


def test_leases_have_their_time_in_the_archive_of_a_standby(tmp_path: Path) -> None:
    changes = tmp_path / "changes"
    with (
        Cluster("raftkv", tmp_path) as primary,
        standby_of(primary, tmp_path / "standby") as standby,
        primary.client() as source,
        standby.client() as client,
    ):
        wait_equal(client, source)
        archiver = start_archive(standby.endpoints, changes)
        try:
            for lease, granted_s in GRANTS.items():  # each just after the standby has asked
                source.lease_grant(granted_s, lease_id=lease)
                source.put(f"k{lease}", "1", lease=lease)
                wait_for(lambda i=lease: time_of(client, i) == GRANTS[i], 20, "the standby knows")
            last = source.put("a", "1")
            wait_for(lambda: find_end(list_spans(changes)) == last, 20, "all is archived")
            stop_archive(archiver)
        finally:
            archiver.kill()
            archiver.communicate()
    assert read_leases(changes, last) == GRANTS
