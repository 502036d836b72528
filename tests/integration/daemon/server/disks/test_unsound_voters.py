"""A voter whose log does not sync is reported, and no change of voters relies on it (ADR 10)."""

import asyncio
import json
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from contextlib import contextmanager, suppress

import pytest

from etcdwire.soundness import LOG_SYNC_STALLED, UNSOUND_S
from kvclient import AsyncClient, Client, KvClientError
from raftkv.server.startup.join import fetch_members
from tests.integration.daemon.server.disks.test_disk_full import fill
from tests.kit.disks import small_disk
from tests.kit.releases import LAST_RELEASE, unpack_release
from tests.kit.servers import SOURCES, Cluster, free_ports
from tests.kit.slow_syncs import Disk
from tests.kit.waiting import wait_for


@contextmanager
def running(folder, size=3, flags=(), sources=()):
    """Yield a cluster that its first member leads, and the members' disks."""
    cluster = Cluster("raftkv", folder, size, flags)
    cluster.make_members([f"m{number}" for number in range(size)])
    disks = list(map(Disk, cluster.members))
    for member, tree in zip(cluster.members, sources, strict=False):
        member.sources = tree
    try:
        cluster.start_members()
        cluster.wait_published()
        cluster.settle_level()
        cluster.lead(cluster.members[0])
        yield cluster, disks
    finally:
        cluster.kill()
    assert not any("Traceback" in one.log.read_text() for one in cluster.members)


def fetch(member, path):
    try:
        response = urllib.request.urlopen(member.client_url + path, timeout=20)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read().decode()


def run_ctl(member, *words):
    command = [sys.executable, "-m", "raftkvctl", f"--endpoints={member.client_url}", *words]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


def remove(cluster, name, asked=0):
    with cluster.client([cluster.endpoints[asked]]) as client:
        client.member_remove(next(m.member_id for m in client.member_list() if m.name == name))


def put(cluster, value):
    with cluster.client(cluster.endpoints[:1]) as client:
        client.put("k", value)


def try_put(member):
    with Client([member.client_url], timeout_s=1) as client, suppress(KvClientError):
        client.put("k", bytes(100_000))


def list_matches(cluster):
    """Return what the leader knows to be on each follower's disk."""
    return sorted(fetch_members(cluster.members[0].peer_url, None).match_indexes.values())[1:]


def assert_healthy_for(seconds, member, path="/health"):
    until_s = time.monotonic() + seconds

    def has_lasted():
        assert fetch(member, path) == (200, '{"health":"true"}')
        return time.monotonic() > until_s

    wait_for(has_lasted, seconds, "the time has passed")


@pytest.mark.long
def test_a_follower_whose_syncs_hang_is_reported(tmp_path):
    with running(tmp_path) as (cluster, disks):
        leader, _, hung = cluster.members
        disks[2].hang()
        put(cluster, "waits for the disk")
        assert_healthy_for(5, hung)
        assert "log_sync" not in fetch(hung, "/readyz?verbose")[1]
        wait_for(lambda: fetch(hung, "/health")[0] == 503, UNSOUND_S, "it is unhealthy")
        assert json.loads(fetch(hung, "/health")[1])["reason"].startswith(LOG_SYNC_STALLED)
        status, text = fetch(hung, "/readyz")
        assert (status, f"[-]log_sync failed: {LOG_SYNC_STALLED}" in text) == (503, True)
        for path in ("/livez", "/health?serializable=true", "/readyz?exclude=log_sync"):
            assert fetch(hung, path)[0] == 200
        for command, exit_code in (("health", 1), ("status", 0)):
            found = run_ctl(hung, "endpoint", command)
            assert (found[0], LOG_SYNC_STALLED in found[1]) == (exit_code, True)
        assert [one.read_metric("raftkv_log_sync_stalled") for one in (leader, hung)] == [0, 1]
        with pytest.raises(KvClientError, match="unhealthy cluster"):
            remove(cluster, "m1")
        put(cluster, "two still sync")
        disks[2].heal()
        cluster.wait_healthy()
        remove(cluster, "m1")
        put(cluster, "two are left")


def test_a_quiet_cluster_removes_only_the_voter_whose_disk_hangs(tmp_path):
    with running(tmp_path) as (cluster, disks):
        disks[2].hang()
        with pytest.raises(KvClientError, match="unhealthy cluster"):
            remove(cluster, "m1", asked=1)
        remove(cluster, "m2", asked=1)
        put(cluster, "two are left")


@pytest.mark.long
def test_without_the_strict_check_any_voter_can_be_removed(tmp_path):
    with running(tmp_path, flags=["--strict-reconfig-check=false"]) as (cluster, disks):
        disks[2].hang()
        remove(cluster, "m1")
        with cluster.client(cluster.endpoints[:1]) as client:
            assert sorted(one.name for one in client.member_list()) == ["m0", "m2"]


@pytest.mark.long
def test_a_voter_can_be_removed_while_all_disks_are_slow(tmp_path):
    with running(tmp_path) as (cluster, disks):
        for disk in disks:
            disk.slow_down(1.2)
        remove(cluster, "m1", asked=2)
        put(cluster, "two are left")


@pytest.mark.long
def test_an_idle_member_is_healthy_although_its_disk_hangs(tmp_path):
    with running(tmp_path) as (cluster, disks):
        wait_for(lambda: has_synced_all(cluster), 10, "the follower has synced everything")
        disks[2].hang()
        assert_healthy_for(UNSOUND_S + 3, cluster.members[2])


def has_synced_all(cluster):
    with cluster.client(cluster.endpoints[:1]) as client:
        return min(list_matches(cluster)) == client.status().raft_index


@pytest.mark.long
def test_a_sole_voter_is_healthy_while_it_serves_reads(tmp_path):
    with running(tmp_path, size=1) as (cluster, disks):
        disks[0].hang()
        try_put(cluster.members[0])  # too large for a sync on the event loop
        assert_healthy_for(UNSOUND_S + 3, cluster.members[0])


@pytest.mark.long
def test_a_full_disk_is_not_called_stalled(tmp_path):
    with small_disk(tmp_path / "m2") as disk, running(tmp_path) as (cluster, _):
        leader, _, full = cluster.members

        def is_log_waiting():
            fill(disk)
            with cluster.client([leader.client_url]) as client:
                for _ in range(10):
                    client.delete(bytes(1 << 20))  # a full cluster still takes these
                return client.status().raft_index > min(list_matches(cluster)) + 15

        wait_for(is_log_waiting, 30, "its log has no room")
        until_s = time.monotonic() + UNSOUND_S + 3

        def has_lasted():
            assert full.read_metric("raftkv_log_sync_stalled") == 0
            return time.monotonic() > until_s

        wait_for(has_lasted, UNSOUND_S, "the time has passed")
        assert fetch(full, "/health") == (503, '{"health":"false"}')


@pytest.mark.long
@pytest.mark.parametrize("released", [(0,), (1, 2)], ids=["leader", "followers"])
def test_members_of_the_last_release_take_part(tmp_path, released):
    if not unpack_release(LAST_RELEASE, tmp_path, "src"):
        pytest.skip(f"this clone has no commit {LAST_RELEASE}: git fetch --unshallow")
    sources = [str(tmp_path / "src") if number in released else SOURCES for number in range(3)]
    with running(tmp_path, sources=sources) as (cluster, disks):
        disks[2].hang()
        if 0 not in released:
            with pytest.raises(KvClientError, match="unhealthy cluster"):
                remove(cluster, "m1")
        remove(cluster, "m2", asked=1)
        put(cluster, "two are left")


def put_first(kind, endpoints, timeout_s):
    """Make the first call of a new client."""

    async def put_async():
        async with AsyncClient(endpoints, timeout_s=timeout_s) as client:
            await client.put("k", kind)

    if kind == "asyncio":
        asyncio.run(put_async())
    else:
        with Client(endpoints, timeout_s=timeout_s) as client:
            client.put("k", kind)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["blocking", "asyncio"])
def test_a_first_write_waits_for_slow_disks_and_passes_a_frozen_member(tmp_path, kind):
    """Each of these 30 endpoints has a second of the client's time."""
    unused = [f"http://127.0.0.1:{port}" for port in free_ports(27)]
    with running(tmp_path) as (cluster, disks):
        for disk in disks:
            disk.slow_down(1.5)
        put_first(kind, cluster.endpoints + unused, 30)
        for disk in disks:
            disk.heal()
        cluster.members[2].signal_all(signal.SIGSTOP)
        put_first(kind, cluster.endpoints[::-1] + unused, 30)
