"""History never stops writes."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from etcdwire.messages import RangeRequest
from etcdwire.own_services import standby as api
from kvclient import RequestError
from tests.integration.daemon.test_damage import use_release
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
            wait_for(lambda m=member: m.read_metric(IN_USE) < 52 * MIB, 10, "history is freed")
            wait_for(
                lambda m=member: 4.5 * MIB < m.read_metric("raftkv_live_data_bytes") < 6 * MIB,
                10,
                "100 keys of 50 kB are live",
            )
            assert member.read_metric(IN_USE) > 25 * MIB, "the newest history stays"
            assert "NOSPACE" not in member.log.read_text()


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
def test_a_reader_of_another_member_is_spared_until_it_is_urgent(tmp_path):
    with Cluster("raftkv", tmp_path, size=3, flags=[HOUR]) as cluster:
        small, other, _ = cluster.members
        small.stop()
        small.arguments.append(quota(64))
        small.start()
        cluster.wait_healthy()
        overwrite(cluster, 200)
        with cluster.client([other.client_url]) as client:
            client.call(api.SERVICE + b"Changes", api.ChangesRequest(150), api.ChangesResponse)
        overwrite(cluster, 900)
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
