"""History never stops writes."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from etcdwire.messages import RangeRequest
from kvclient import RequestError
from kvclient.archive.changes import pull_changes
from tests.integration.daemon.replication.test_standby import (
    standby_command,
    standby_of,
    wait_equal,
)
from tests.integration.daemon.server.disks.test_damage import use_release
from tests.kit.servers import Cluster
from tests.kit.waiting import wait_for

MIB = 1 << 20
VALUE = bytes(50_000)
HOUR = "--auto-compaction-retention=1h"
IN_USE = "etcd_mvcc_db_total_size_in_use_in_bytes"
COMPACTED = "etcd_debugging_mvcc_compact_revision"


def quota(mib):
    return f"--quota-backend-bytes={mib * MIB}"


def overwrite(cluster, count, keys_count=100):
    with cluster.client() as client:
        for number in range(count):
            client.put(b"k%d" % (number % keys_count), VALUE)


def write_until_alarm(cluster, keys_count):
    with pytest.raises(RequestError, match="space exceeded"):
        overwrite(cluster, 100_000, keys_count)
    with cluster.client() as client:
        wait_for(client.alarm_list, 10, "the alarm is raised")


@pytest.mark.parametrize(
    ("size", "writers"), [(1, 1), pytest.param(3, 8, marks=pytest.mark.long)], ids=["one", "three"]
)
def test_overwriting_is_never_refused(tmp_path, size, writers):
    with Cluster("raftkv", tmp_path, size=size, flags=[quota(64), HOUR]) as cluster:
        assert not cluster.members[0].read_metric("raftkv_history_shortened")
        with ThreadPoolExecutor(writers) as threads:
            list(threads.map(overwrite, [cluster] * writers, [1500 // writers * size] * writers))
        for member in cluster.members:
            wait_for(lambda m=member: m.read_metric("raftkv_history_shortened"), 10, "it says so")
            wait_for(lambda m=member: m.read_metric(IN_USE) < 64 * MIB, 10, "history is freed")
            wait_for(
                lambda m=member: 4.5 * MIB < m.read_metric("raftkv_live_data_bytes") < 6 * MIB,
                10,
                "100 keys of 50 kB are live",
            )
            assert member.read_metric(IN_USE) > 25 * MIB, "the newest history stays"
            assert "NOSPACE" not in member.log.read_text()


def wait_for_chores(client, ttl_s=2):
    """Let the leader tick until a lease has expired."""
    lease = client.lease_grant(ttl_s).lease_id
    wait_for(lambda: client.lease_time_to_live(lease) is None, 20, "the lease expires")


def count_values(percent):
    """Return how many fill this share of 16 MiB; each takes 13 pages."""
    return 16 * MIB * percent // 100 // (13 * 4096)


@pytest.mark.parametrize("recent_ms", [None, pytest.param("500", marks=pytest.mark.long)])
def test_keys_that_were_deleted_by_mistake_can_still_be_read(tmp_path, monkeypatch, recent_ms):
    if recent_ms:
        monkeypatch.setenv("RECENT_MS", recent_ms)
    with (
        Cluster("raftkv", tmp_path, flags=[quota(16), HOUR]) as cluster,
        cluster.client() as client,
    ):
        count = count_values(78)
        overwrite(cluster, count, count)
        client.delete_prefix(b"k")
        wait_for_chores(client)
        assert client.range(RangeRequest(b"k", b"l", limit=1, revision=count + 1)).count == count


@pytest.mark.long
def test_a_paged_list_outlasts_overwrites_that_fit(tmp_path):
    with (
        Cluster("raftkv", tmp_path, flags=[quota(16), HOUR]) as cluster,
        cluster.client() as client,
    ):
        count = count_values(90)
        overwrite(cluster, count, count)
        for _ in range(700):
            client.put(b"busy", bytes(1900))
        wait_for_chores(client)
        assert client.range(RangeRequest(b"k", b"l", limit=1, revision=count + 1)).count == count


@pytest.mark.long
@pytest.mark.parametrize("flags", [[HOUR], []], ids=["same retention", "no retention"])
def test_a_standby_recovers_as_its_primary_does(tmp_path, flags):
    with (
        Cluster("raftkv", tmp_path, flags=[quota(16), HOUR]) as primary,
        standby_of(primary, tmp_path / "standby", 1, quota(16), *flags) as standby,
        primary.client() as source,
        standby.client() as client,
    ):
        overwrite(primary, count_values(85), 1000)
        wait_equal(client, source)
        overwrite(primary, 80)
        wait_for_chores(source)
        wait_equal(client, source)
        wait_for(lambda: not client.alarm_list(), 10, "the standby has no alarm")
        assert standby_command(standby, "promote") == 0
        overwrite(standby, 1)


@pytest.mark.long
def test_a_standby_without_room_for_the_live_data_refuses_a_switchover(tmp_path):
    with (
        Cluster("raftkv", tmp_path) as primary,
        standby_of(primary, tmp_path / "standby", 1, quota(16), HOUR) as standby,
        standby.client() as client,
    ):
        overwrite(primary, count_values(110), 1000)
        wait_for(client.alarm_list, 10, "the alarm is raised")
        assert standby_command(standby, "promote") != 0


@pytest.mark.long
def test_an_alarm_that_history_caused_ends_by_itself(tmp_path):
    with Cluster(
        "raftkv", tmp_path, flags=[quota(16), HOUR, "--early-compaction=false"]
    ) as cluster:
        (member,) = cluster.members
        write_until_alarm(cluster, 100)
        assert not member.read_metric(COMPACTED)
        member.stop()
        member.arguments.pop()
        cluster.start_members()  # which waits until there is no alarm
        overwrite(cluster, 1)


@pytest.mark.long
def test_live_data_still_meets_the_quota_and_deleting_it_is_enough(tmp_path):
    with Cluster("raftkv", tmp_path, flags=[quota(16), HOUR]) as cluster:
        (member,) = cluster.members
        write_until_alarm(cluster, 100_000)
        assert not member.read_metric(COMPACTED)
        assert member.read_metric("raftkv_live_data_bytes") >= 16 * MIB
        with cluster.client() as client:
            client.delete_prefix(b"k")
        cluster.wait_healthy()
        overwrite(cluster, 1)


@pytest.mark.long
def test_without_a_retention_nothing_is_compacted(tmp_path):
    with Cluster("raftkv", tmp_path, flags=[quota(16)]) as cluster:
        write_until_alarm(cluster, 100)
        assert not cluster.members[0].read_metric(COMPACTED)


@pytest.mark.long
def test_the_fullest_member_compacts_for_a_leader_of_the_last_release(tmp_path):
    release = use_release(tmp_path)
    with Cluster("raftkv", tmp_path, size=3, flags=[HOUR]) as cluster:
        old, small, other = cluster.members
        old.sources = release
        small.arguments.append(quota(32))
        for member in (old, small):
            member.stop()
            member.start()
            cluster.wait_healthy()
        cluster.lead(old)
        overwrite(cluster, 1500)
        wait_for(lambda: other.read_metric("raftkv_history_shortened"), 10, "its peer knows")
        assert old.read_metric(COMPACTED)
        assert "closing connection" not in old.log.read_text()


@pytest.mark.long
def test_the_slower_reader_of_another_member_is_spared_until_it_is_urgent(tmp_path, monkeypatch):
    monkeypatch.setenv("RECENT_MS", "5000")
    with Cluster("raftkv", tmp_path, size=3, flags=[HOUR]) as cluster:
        small, other, _ = cluster.members
        small.stop()
        small.arguments.append(quota(64))
        small.start()
        cluster.wait_healthy()
        overwrite(cluster, 200)
        with (
            cluster.client([other.client_url]) as client,
            closing(pull_changes(client, 150)) as slow,
            closing(pull_changes(client, 150)) as fast,
            closing(pull_changes(client, 120)) as overtaking,
        ):
            next(slow)
            for reader in (fast, overtaking):
                while next(reader)[1]:
                    pass
            wait_for_chores(client, 6)
        overwrite(cluster, 1020)
        wait_for(lambda: small.read_metric(COMPACTED), 10, "what nobody needs goes")
        assert small.read_metric(COMPACTED) == 149
        overwrite(cluster, 500)
        wait_for(lambda: small.read_metric(COMPACTED) > 150, 10, "writes come first")


@pytest.mark.long
def test_a_new_leader_leaves_revisions_to_watches_that_resume(tmp_path):
    flags = ["--auto-compaction-mode=revision", "--auto-compaction-retention=10"]
    with Cluster("raftkv", tmp_path, size=3, flags=flags) as cluster, cluster.client() as client:
        for number in range(40):
            client.put(b"k", b"%d" % number)
        cluster.lead_anew(cluster.members[0])
        client.put(b"brief", b"", lease=client.lease_grant(2).lease_id)
        wait_for(lambda: client.get(b"brief") is None, 20, "the leader has done its chores")
        assert client.range(RangeRequest(b"k", revision=5)).kvs[0].value == b"3"
