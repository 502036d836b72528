"""Members of different versions are one cluster, which uses what all of them understand.

``daemon-of-level-1.tar.xz`` is the daemon's code from before there was a second level (see
``raftkv.replica.members.levels``), ``daemon-0.1.0.tar.xz`` that of the first release, and
``daemon-47ef7f0.tar.xz`` that of the first with standbys. They are never made anew.
"""

from __future__ import annotations

import tarfile
from pathlib import Path

import pytest

from etcdwire.own_services.samples import SAMPLES_PATH, SamplesRequest, SamplesResponse
from kvclient import Client
from raftkv.replica.members.levels import USUAL_LEVEL
from tests.kit.servers import SOURCES, Cluster, Process, free_ports
from tests.kit.waiting import wait_for

FIXTURES = Path(__file__).resolve().parents[3] / "fixtures"


def unpack(name: str, directory: Path) -> str:
    with tarfile.open(FIXTURES / name) as archive:
        archive.extractall(directory)
    return str(directory)


def hash_at(member: Process, revision: int) -> int:
    with Client([member.client_url], timeout_s=60) as client:
        client.get(b"k")  # behind a read round: this member has applied what was written before
        return client.hash_kv(revision).hash


def upgrade(cluster: Cluster, member: Process, sources: str = SOURCES) -> None:
    member.stop()
    member.sources = sources
    member.start()
    cluster.wait_healthy()


def write_and_compare(cluster: Cluster, values: dict[bytes, bytes]) -> None:
    number = len(values)
    key, value = b"k%d" % number, b"v%d" % number
    with cluster.client() as client:
        lease = client.lease_grant(60)
        revision = client.put(key, value, lease=lease.lease_id)
        values[key] = value
    for member in cluster.members:
        with Client([member.client_url]) as client:
            assert dict(client.get_prefix(b"k")) == values
    assert len({hash_at(member, revision) for member in cluster.members}) == 1


def test_a_cluster_is_upgraded_member_by_member(tmp_path: Path) -> None:
    old = unpack("daemon-of-level-1.tar.xz", tmp_path / "first")
    values: dict[bytes, bytes] = {}
    with Cluster("raftkv", tmp_path, size=3, sources=old, may_fail=True) as cluster:
        first, second, third = cluster.members
        write_and_compare(cluster, values)
        upgrade(cluster, first)
        for leader in (
            first,
            second,
        ):  # one that knows more than its followers, one that knows less
            cluster.lead(leader)
            write_and_compare(cluster, values)
        upgrade(cluster, second)
        cluster.lead(first)
        write_and_compare(cluster, values)
        assert first.cluster_level() == 1
        upgrade(cluster, third)
        for member in cluster.members:
            wait_for(
                lambda m=member: m.cluster_level() == USUAL_LEVEL, 20, "all use the newest level"
            )
        write_and_compare(cluster, values)

        second.stop()
        second.sources = old
        second.start()
        assert second.process is not None
        assert second.process.wait(30) != 0, "a version that knows less must not go on"
        second.sources = SOURCES
        second.start()
        cluster.wait_healthy()
        write_and_compare(cluster, values)


@pytest.mark.long
def test_the_first_release_is_upgraded_and_taken_back(tmp_path: Path) -> None:
    released = unpack("daemon-0.1.0.tar.xz", tmp_path / "released")
    values: dict[bytes, bytes] = {}
    with Cluster("raftkv", tmp_path, size=3, sources=released) as cluster:
        first, second, third = cluster.members
        write_and_compare(cluster, values)
        upgrade(cluster, first)
        for leader in (first, second):
            cluster.lead(leader)
            write_and_compare(cluster, values)
        upgrade(cluster, second)
        upgrade(cluster, first, released)
        write_and_compare(cluster, values)
        for member in (first, third):
            upgrade(cluster, member)
        write_and_compare(cluster, values)


def list_sample_times(cluster: Cluster) -> set[int]:
    with cluster.client() as client:
        answer = client.call(SAMPLES_PATH, SamplesRequest(0, 1 << 62), SamplesResponse)
    return {sample.ended_ms for sample in answer.samples}


@pytest.mark.long
def test_samples_outlive_an_upgrade_and_the_way_back(tmp_path: Path) -> None:
    released = unpack("daemon-47ef7f0.tar.xz", tmp_path / "released")
    times: set[int] = set()
    with Cluster("raftkv", tmp_path, sources=released) as cluster:
        for sources in (SOURCES, released):
            wait_for(lambda: list_sample_times(cluster) - times, 20, "this version has sampled")
            times.update(list_sample_times(cluster))
            upgrade(cluster, cluster.members[0], sources)
            assert times <= list_sample_times(cluster)
            times.update(list_sample_times(cluster))


def join(cluster: Cluster, name: str, sources: str) -> Process:
    client_url, peer_url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    with cluster.client() as client:
        client.member_add(peer_url, is_learner=False)
    peers = {member.name: member.peer_url for member in cluster.members} | {name: peer_url}
    member = cluster.add_member(name, client_url, peer_url, peers)
    member.arguments.append("--initial-cluster-state=existing")
    member.sources = sources
    member.start()
    cluster.wait_healthy()
    return member


@pytest.mark.long
def test_a_member_joins_the_first_release_under_a_leader_that_is_no_founder(
    tmp_path: Path,
) -> None:
    """The beginning of the log lacks that leader, which does not say where it can be reached."""
    released = unpack("daemon-0.1.0.tar.xz", tmp_path / "released")
    with Cluster("raftkv", tmp_path, sources=released) as cluster:
        with cluster.client() as client:
            for _ in range(4):
                client.put(b"large", b"v" * (1 << 20))
        second = join(cluster, "second", released)
        with cluster.client([second.client_url]) as client:
            wait_for(lambda: not client.status().is_learner, 20, "it votes")
        cluster.lead(second)
        join(cluster, "third", SOURCES)
        write_and_compare(cluster, {})
