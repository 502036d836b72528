"""A member that is added as a voter counts only once it holds the log."""

from __future__ import annotations

import shutil
import socket
from pathlib import Path

import pytest

from kvclient import Client, Member
from raftkv.replica.members.levels import WAITING_VOTERS
from raftkv.server.disks.directory.data_dir import create_files
from raftkv.server.settings import flags
from raftkv.server.settings.config import check
from raftkv.values import ClusterId, MemberId
from tests.kit.servers import Cluster, Process, free_ports
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

SLOW_COPIES = ["--snapshot-count=1000", f"--snapshot-rate={1 << 20}"]


def nobodys_url() -> str:
    (port,) = free_ports(1)
    return f"http://127.0.0.1:{port}"


def is_level_2(cluster: Cluster) -> bool:
    """Whether new voters wait: a new cluster agrees on it a moment after it serves."""
    return cluster.members[0].cluster_level() >= WAITING_VOTERS


def find(client: Client, member_id: int) -> Member | None:
    return next((one for one in client.member_list() if one.member_id == member_id), None)


def invite(cluster: Cluster, client: Client, *, is_learner: bool) -> tuple[Process, int]:
    """Add a member to a cluster: its process, not started yet, and its id."""
    joiner = make_joiner(cluster)
    return joiner, client.member_add([joiner.peer_url], is_learner=is_learner).member_id


def make_joiner(cluster: Cluster) -> Process:
    founder = cluster.members[0]
    client_url, peer_url = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    log = cluster.directory / "joiner.log"
    joiner = Process("joiner", list(founder.arguments), client_url, peer_url, log)
    for flag, value in {
        "--name": "joiner",
        "--data-dir": str(cluster.directory / "joiner"),
        "--listen-client-urls": client_url,
        "--advertise-client-urls": client_url,
        "--listen-peer-urls": peer_url,
        "--initial-advertise-peer-urls": peer_url,
        "--initial-cluster": f"m0={founder.peer_url},joiner={peer_url}",
    }.items():
        joiner.arguments[joiner.arguments.index(flag) + 1] = value
    joiner.arguments.append("--initial-cluster-state=existing")
    return joiner


@pytest.mark.parametrize("is_learner", [True, False])
def test_who_says_that_it_is_ready_is(is_learner: bool, tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        for number in range(200):
            client.put(b"k%d" % number, b"v")
        wait_for(lambda: is_level_2(cluster), 10, "level 2")
        joiner, member_id = invite(cluster, client, is_learner=is_learner)
        joiner.start()
        try:
            wait_for(lambda: "ready to serve client requests" in joiner.log.read_text(), 20, "it")
            with Client([joiner.client_url], timeout_s=5) as there:
                if is_learner:
                    there.put(b"k199", b"through a learner")
                    assert there.get(b"k199") == b"through a learner"
                    client.put(b"k199", b"v")
                    client.member_promote(member_id)
                if is_learner:
                    wait_for(lambda: not there.status().is_learner, 10, "it knows of its vote")
                assert there.get(b"k199") == b"v"
        finally:
            joiner.kill()


def test_a_wrong_address_on_a_cluster_of_one_stops_no_write(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        wait_for(lambda: is_level_2(cluster), 10, "level 2")
        added = client.member_add([nobodys_url()], is_learner=False)
        assert added.is_learner
        client.put(b"a", b"goes on")

        def trouble() -> str:
            row = find(client, added.member_id)
            return row.unreachable if row is not None else ""

        wait_for(lambda: "refused" in trouble(), 10, "the list says why nobody is there")
        assert added.peer_urls[0] in trouble()
        client.member_remove(added.member_id)
        assert find(client, added.member_id) is None
        client.put(b"a", b"still")


def test_a_member_that_never_came_is_dropped(tmp_path: Path) -> None:
    flags = ["--new-voter-timeout=2s"]
    with Cluster("raftkv", tmp_path, flags=flags) as cluster, cluster.client() as client:
        wait_for(lambda: is_level_2(cluster), 10, "level 2")
        added = client.member_add([nobodys_url()], is_learner=False)
        wait_for(lambda: find(client, added.member_id) is None, 15, "nobody came")
        client.put(b"a", b"x")


def make_slow_to_copy(cluster: Cluster, client: Client, size_mib: int) -> None:
    """A new member needs the state, at ``SLOW_COPIES`` for as many seconds as it has megabytes."""
    cluster.settle_level()
    for number in range(size_mib):
        client.put(b"large%d" % number, bytes(1 << 20))

    def is_trimmed() -> bool:
        for _ in range(200):
            client.put(b"a", b"1")
        return cluster.members[0].read_metric("raftkv_log_start_index") > 0

    wait_for(is_trimmed, 60, "the log lacks its beginning")


def test_a_new_voter_may_fetch_the_state_for_longer_than_it_may_stay_away(tmp_path: Path) -> None:
    flags = [*SLOW_COPIES, "--new-voter-timeout=6s"]
    with Cluster("raftkv", tmp_path, flags=flags) as cluster, cluster.client() as client:
        make_slow_to_copy(cluster, client, 8)
        joiner = make_joiner(cluster)
        cluster.members.append(joiner)
        joiner.start()  # first, because a slow start would use up the timeout
        wait_for(lambda: "cannot join yet" in joiner.log.read_text(), 30, "it asks to join")
        client.member_add([joiner.peer_url], is_learner=False)
        wait_for(lambda: "ready to serve" in joiner.log.read_text(), 30, "it votes")


def test_who_is_removed_while_it_fetches_the_state_stops(tmp_path: Path) -> None:
    """No entry tells it, and its connection to the leader stands."""
    with Cluster("raftkv", tmp_path, flags=SLOW_COPIES) as cluster, cluster.client() as client:
        make_slow_to_copy(cluster, client, 8)
        joiner, member_id = invite(cluster, client, is_learner=False)
        cluster.members.append(joiner)
        joiner.start()
        wait_for(lambda: "sending snapshot" in cluster.members[0].log.read_text(), 20, "it begins")
        client.member_remove(member_id)
        assert joiner.process is not None
        assert joiner.process.wait(timeout=20) == 0
        joiner.process = None
        assert "this member was removed" in joiner.log.read_text()


def test_a_new_voter_gets_its_vote_by_itself(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        for number in range(200):
            client.put(b"k%d" % number, b"v")
        wait_for(lambda: is_level_2(cluster), 10, "level 2")
        joiner, member_id = invite(cluster, client, is_learner=False)
        joiner.start()
        try:

            def votes() -> bool:
                row = find(client, member_id)
                return row is not None and not row.is_learner

            wait_for(votes, 20, "the newcomer votes")
            with Client([joiner.client_url]) as there:
                wait_for(lambda: there.get(b"k199") == b"v", 10, "it serves")
            client.member_remove(member_id)
        finally:
            joiner.kill()


def test_who_was_away_when_its_leader_was_added_follows_it(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        cluster.settle_level()
        cluster.lead(cluster.members[0])  # a request that a leader dies with fails
        away = cluster.members[2]
        away.kill()
        with cluster.client(cluster.endpoints[:2]) as client:
            joiner, _ = invite(cluster, client, is_learner=False)
            cluster.members.append(joiner)
            joiner.start()
            wait_for(lambda: "ready to serve" in joiner.log.read_text(), 20, "it votes")
            cluster.lead(joiner)
            client.put(b"a", b"1")
        away.start()
        with cluster.client([away.client_url]) as there:
            assert there.get(b"a") == b"1"


def test_a_member_that_knows_no_key_yet_serves_nobody(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        client.put(b"a", b"1")
        wait_for(lambda: is_level_2(cluster), 10, "level 2")
        joiner, _ = invite(cluster, client, is_learner=True)
        elsewhere = joiner.arguments.index("--listen-peer-urls") + 1
        joiner.arguments[elsewhere] = nobodys_url()  # the cluster does not find it there
        cluster.members.append(joiner)
        for _ in range(2):  # also when it has a directory already
            joiner.log.write_text("")
            joiner.start()
            wait_for(lambda: "starting member" in joiner.log.read_text(), 10, "it has started")
            port = int(joiner.client_url.rpartition(":")[2])
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(("127.0.0.1", port)).close()
            joiner.kill()


def test_a_replacement_restarts_while_its_log_names_its_predecessor(tmp_path: Path) -> None:
    """It has the same name and address, and was stopped behind the first entries."""
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        cluster.settle_level()
        cluster.lead(cluster.members[0])
        replaced = cluster.members[2]
        with cluster.client([replaced.client_url]) as there:
            former = there.status()
        replaced.kill()
        shutil.rmtree(tmp_path / replaced.name)
        with cluster.client(cluster.endpoints[:2]) as client:
            client.put(b"a", b"1")
            client.member_remove(former.member_id)
            added = client.member_add([replaced.peer_url], is_learner=False)
        config = check(flags.read(replaced.arguments[3:], {}))
        ids = ClusterId(former.cluster_id), MemberId(added.member_id)
        create_files(config, *ids, config.founding_members())
        replaced.start()
        cluster.wait_healthy()
        with cluster.client([replaced.client_url]) as there:
            assert there.get(b"a") == b"1"


def test_a_flag_gives_etcds_way_back(tmp_path: Path) -> None:
    flags = ["--new-voters-wait=false"]
    with Cluster("raftkv", tmp_path, flags=flags) as cluster, cluster.client() as client:
        wait_for(lambda: is_level_2(cluster), 10, "level 2")
        added = client.member_add([nobodys_url()], is_learner=False)
        assert not added.is_learner
