"""A member far behind gets one snapshot, at its own pace, and nobody else feels it."""

from __future__ import annotations

import json
import re
import signal
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

import pytest

from etcdwire import messages as m
from kvclient import Client
from tests.integration.daemon.replica.test_versions import hash_at
from tests.integration.daemon.snapshot.test_restore import put_v2, read_v2
from tests.kit.notify_socket import hearing, list_statuses
from tests.kit.servers import Cluster, Process, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

MIB = 1 << 20
ENTRIES_KEPT = 1000
OVERWRITTEN = 12
"""Times 2 MB: beyond 256 MiB the log is not held for a member that fetches, it begins anew."""


def write(client: Client, count: int, size_bytes: int) -> None:
    for number in range(count):
        client.put(b"k%d" % number, bytes(size_bytes))


@contextmanager
def one_behind(
    tmp_path: Path, size_mib: int, rate_bytes: int
) -> Iterator[tuple[Cluster, Process]]:
    """Three members, of which one lacks more than the log holds and is about to come back."""
    flags = [f"--snapshot-count={ENTRIES_KEPT}", f"--snapshot-rate={rate_bytes}"]
    with Cluster("raftkv", tmp_path, size=3, flags=flags) as cluster:
        leader, _, behind = cluster.members
        cluster.lead(leader)
        behind.kill()
        with cluster.client(cluster.endpoints[:2]) as client:
            lacks = client.status().raft_applied_index + 1
            write(client, size_mib, MIB)

            def is_trimmed() -> bool:
                write(client, ENTRIES_KEPT, 1)
                return leader.read_metric("raftkv_log_start_index") >= lacks

            # The leader holds its log for a member from which it has just heard.
            wait_for(is_trimmed, 30, "what it lacks is no longer in the log")
        cluster.lead_anew(leader)
        yield cluster, behind


def incoming(cluster: Cluster, member: Process) -> list[Path]:
    return list((cluster.directory / member.name / "member").glob("incoming-*"))


def received_bytes(cluster: Cluster, member: Process) -> int:
    return sum(path.stat().st_size for path in incoming(cluster, member))


def test_a_restarted_member_takes_clients_once_it_has_caught_up(tmp_path):
    with one_behind(tmp_path, 4, MIB) as (cluster, behind):
        with cluster.client(cluster.endpoints[:1]) as client:
            revision = client.status().revision
        behind.start()
        wait_for(lambda: received_bytes(cluster, behind), 30, "the snapshot is under way")
        with urlopen(f"{behind.client_url}/v3/maintenance/status", b"{}", timeout=60) as answer:
            assert int(json.load(answer)["header"]["revision"]) == revision


def test_a_restarted_member_takes_clients_when_it_loses_its_leader(tmp_path):
    with one_behind(tmp_path, 4, MIB // 4) as (cluster, behind):
        behind.start()
        wait_for(lambda: received_bytes(cluster, behind), 30, "the snapshot is under way")
        for other in cluster.members[:2]:
            other.kill()
        with urlopen(f"{behind.client_url}/v3/maintenance/status", b"{}", timeout=15) as answer:
            assert "leader" not in json.load(answer)


def test_a_snapshot_goes_to_the_address_that_answers(tmp_path: Path) -> None:
    """A member may have several, of which the first is in a network that is down."""
    (port,) = free_ports(1)  # below the member's: the cluster sorts its addresses
    with one_behind(tmp_path, 1, 64 * MIB) as (cluster, behind):
        with socket.create_server(("127.0.0.1", port)), cluster.client(cluster.endpoints[:2]) as c:
            member = next(one for one in c.member_list() if one.name == behind.name)
            c.member_update(member.member_id, [f"http://127.0.0.1:{port}", behind.peer_url])
            behind.start()
            cluster.wait_healthy()
        assert "installed snapshot" in behind.log.read_text()


def test_a_transfer_goes_on_where_it_broke_off(tmp_path: Path) -> None:
    with one_behind(tmp_path, 24, 4 * MIB) as (cluster, behind):
        behind.start()
        wait_for(lambda: received_bytes(cluster, behind) > 4 * MIB, 30, "some of it has come")
        behind.kill()
        behind.start()
        cluster.wait_healthy()
        log = (tmp_path / "m0.log").read_text()
        went_on = [int(number) for number in re.findall(r"going on with byte (\d+)", log)]
        assert went_on
        assert went_on[0] >= 4 * MIB
        with cluster.client() as client:
            revision = client.put(b"k1", b"after")
        assert len({hash_at(member, revision) for member in cluster.members}) == 1
        assert not incoming(cluster, behind)
        assert not list((tmp_path / "m0" / "member").glob("spool-*"))


def test_a_slow_transfer_does_not_make_the_file_grow(tmp_path: Path) -> None:
    with one_behind(tmp_path, 48, 4 * MIB) as (cluster, behind):
        leader = cluster.members[0]
        store = tmp_path / "m0" / "member" / "store" / "data.mdb"
        written = 0

        def overwrite() -> None:
            nonlocal written
            written += 1
            for number in range(100):
                put_v2(leader, f"n{number}", value=f"{written}{'x' * 20_000}")
            # Commits of equal sizes need equal room, however slow the disk is.
            with cluster.client([leader.client_url]) as client:
                client.call(b"/etcdserverpb.Maintenance/Hash", m.HashRequest(), m.HashResponse)

        def is_steady() -> bool:
            before = store.stat().st_size
            for _ in range(5):
                overwrite()
            return store.stat().st_size == before

        wait_for(is_steady, 60, "overwriting needs no new room")
        before = store.stat().st_size
        behind.start()
        wait_for(lambda: received_bytes(cluster, behind) > 0, 30, "it has begun")
        assert behind.process is not None
        behind.process.send_signal(signal.SIGSTOP)  # so that the transfer outlasts the writes
        for _ in range(OVERWRITTEN):
            overwrite()
        assert incoming(cluster, behind), "the transfer was too short to tell anything"
        behind.process.send_signal(signal.SIGCONT)
        wait_for(lambda: not incoming(cluster, behind), 60, "all of it has come")
        cluster.wait_healthy()
        assert store.stat().st_size <= before * 1.1
        assert read_v2(behind, "n1")


@pytest.mark.weekly
def test_what_is_written_during_a_transfer_follows_from_files(tmp_path: Path) -> None:
    """Memory holds 256 MiB of it. Without the rest, the state would have to be sent once more."""
    transfer_s = 96  # enough for a busy machine to write that much
    with one_behind(tmp_path, 24, 24 * MIB // transfer_s) as (cluster, behind):
        leader = cluster.members[0]
        behind.start()
        wait_for(lambda: received_bytes(cluster, behind) > 0, 30, "it has begun")
        (sent,) = re.findall(r"sending snapshot at index (\d+)", (tmp_path / "m0.log").read_text())
        with cluster.client(cluster.endpoints[:2]) as client:

            def is_trimmed() -> bool:
                write(client, 20, MIB)
                return leader.read_metric("raftkv_log_start_index") > int(sent)

            wait_for(is_trimmed, 60, "memory does not hold all that follows")
            assert incoming(cluster, behind), "the transfer is over already"
            revision = client.status().revision
        wait_for(lambda: "installed snapshot" in behind.log.read_text(), transfer_s, "it has come")
        cluster.wait_healthy()
        assert hash_at(behind, revision) == hash_at(leader, revision)
        log = (tmp_path / "m0.log").read_text()
        assert log.count("sending snapshot at index") == 1
        assert log.count("what was written since index") == 1


def test_who_restarts_in_a_large_store_gets_no_copy_of_it(tmp_path: Path) -> None:
    flags = [f"--snapshot-count={ENTRIES_KEPT}"]
    with Cluster("raftkv", tmp_path, size=3, flags=flags) as cluster:
        leader, _, behind = cluster.members
        cluster.lead(leader)
        with cluster.client(cluster.endpoints[:2]) as client:
            write(client, 200, MIB)
            lacks = client.status().raft_applied_index + 1
            behind.kill()
            write(client, 150, MIB)
            wait_for(
                lambda: leader.read_metric("raftkv_log_start_index") > lacks, 30, "it is trimmed"
            )
            revision = client.status().revision
        behind.start()
        cluster.wait_healthy()
        assert hash_at(behind, revision) == hash_at(leader, revision)
        log = (tmp_path / "m0.log").read_text()
        assert "sending snapshot at index" not in log
        assert "what was written since index" in log


def test_systemd_shows_the_progress_of_a_transfer(tmp_path: Path) -> None:
    with one_behind(tmp_path, 6, 2 * MIB) as (_, behind), hearing(behind) as heard:
        behind.start()
        wait_for(lambda: "STATUS=serving" in heard, 30, "it has caught up")
        statuses = list_statuses(heard)
    percents = [int(n) for n in re.findall(r"receiving a snapshot: (\d+) %", str(statuses))]
    assert percents == sorted(percents)
    assert any(0 < percent < 100 for percent in percents)
    assert statuses.index("installing a snapshot") < statuses.index("serving")
    assert "files moved" not in behind.log.read_text()
