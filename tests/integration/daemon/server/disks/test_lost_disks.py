"""A disk that forgot what its member promised never speaks for it again."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from etcdwire import messages as m
from kvclient import Client, Unavailable
from raftkv.backend.environment import Environment
from raftkv.backend.schema import Table
from raftkv.snapshot.export import export_file
from raftkvctl.offline.restore import Target, restore
from tests.kit.disks import small_disk
from tests.kit.servers import SOURCES, Cluster, Process
from tests.kit.waiting import wait_for


def start_refused(member: Process) -> str:
    done = subprocess.run(
        member.arguments,
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
        env={"PYTHONPATH": SOURCES},
    )
    assert done.returncode == 1, done.stderr
    return done.stderr


def read_reason(member: Process) -> str | None:
    """What ``member/needs-repair`` says."""
    path = member.log.with_suffix("") / "member" / "needs-repair"
    if not path.exists():
        return None
    found = json.loads(path.read_text())
    assert found.keys() == {"version", "reason", "detail"}
    assert found["version"] == 1
    return found["reason"]


def write(cluster: Cluster, count: int) -> None:
    with cluster.client() as client:
        for number in range(count):
            client.put(b"k%d" % number, b"v%d" % number)


@pytest.mark.parametrize("state", ["new", "existing"])
def test_an_emptied_disk_is_refused_and_replaced(tmp_path: Path, state: str) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        cluster.wait_published()
        write(cluster, 20)
        member = cluster.members[2]
        member.kill()
        shutil.rmtree(tmp_path / "m2")
        member.arguments += ["--initial-cluster-state", state]
        assert "has already been bootstrapped" in start_refused(member)
        assert [path.name for path in (tmp_path / "m2").rglob("*")] == ["member", "needs-repair"]
        assert read_reason(member) == "empty"
        with cluster.client(cluster.endpoints[:2]) as client:
            old = next(m for m in client.member_list() if m.name == "m2")
            client.member_remove(old.member_id)
            client.member_add([member.peer_url], is_learner=False)
        member.arguments[-1] = "existing"
        member.start()
        cluster.wait_healthy()
        with cluster.client(cluster.endpoints[2:]) as client:
            assert client.get(b"k19") == b"v19"
        assert read_reason(member) is None


@pytest.mark.long
def test_disks_wiped_one_after_another_never_empty_the_cluster(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        cluster.wait_published()
        write(cluster, 20)
        for member in cluster.members[1:]:
            member.kill()
            shutil.rmtree(tmp_path / member.name)
            assert "has already been bootstrapped" in start_refused(member)
        survivor = cluster.members[0]
        with Client([survivor.client_url]) as client:
            assert client.get(b"k19", serializable=True) == b"v19"


@pytest.mark.long
def test_an_older_copy_of_a_disk_is_refused(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        write(cluster, 5)
        with cluster.client() as client:
            leader = client.status().leader_id
            names = {m.member_id: m.name for m in client.member_list()}
        follower = next(m for m in cluster.members if m.name != names[leader])
        follower.stop()
        shutil.copytree(tmp_path / follower.name, tmp_path / "old")
        follower.start()
        cluster.wait_healthy()
        write(cluster, 50)
        follower.kill()
        shutil.move(tmp_path / follower.name, tmp_path / "right")
        shutil.move(tmp_path / "old", tmp_path / follower.name)
        assert "it is an older copy" in start_refused(follower)
        assert read_reason(follower) == "outdated"
        shutil.rmtree(tmp_path / follower.name)
        shutil.move(tmp_path / "right", tmp_path / follower.name)
        follower.start()
        cluster.wait_healthy()


def test_a_member_whose_log_is_not_mounted_waits_for_it(tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    with Cluster("raftkv", tmp_path, flags=[f"--wal-dir={disk / 'wal'}"]) as cluster:
        (member,) = cluster.members
        write(cluster, 50)
        member.kill()
        disk.rename(tmp_path / "unmounted")
        assert "mount its disk" in start_refused(member)
        assert read_reason(member) is None
        (tmp_path / "unmounted").rename(disk)
        cluster.start_members()
        with cluster.client() as client:
            assert len(client.get_prefix(b"k")) == 50


@pytest.mark.long
def test_a_log_may_begin_where_its_disk_is_mounted(tmp_path: Path) -> None:
    with (
        small_disk(tmp_path / "disk") as disk,
        Cluster("raftkv", tmp_path, flags=[f"--wal-dir={disk}"]) as cluster,
    ):
        write(cluster, 50)
        cluster.kill()
        cluster.start_members()
        with cluster.client() as client:
            assert len(client.get_prefix(b"k")) == 50


@pytest.mark.long
def test_a_new_place_for_the_log_needs_its_files(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        (member,) = cluster.members
        write(cluster, 50)
        member.kill()
        member.arguments.append(f"--wal-dir={tmp_path / 'wal'}")
        assert "move the files of" in start_refused(member)
        (tmp_path / "m0" / "member" / "wal").rename(tmp_path / "wal")
        cluster.start_members()
        with cluster.client() as client:
            assert len(client.get_prefix(b"k")) == 50


def test_a_store_is_saved_without_its_log_and_restored_for_one_member(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        (member,) = cluster.members
        write(cluster, 50)
        assert member.stop() == 0
        saved, data_dir, wal = tmp_path / "saved.db", tmp_path / "m0", tmp_path / "wal"
        shutil.rmtree(data_dir / "member" / "wal")
        export_file(data_dir / "member" / "store", saved)
        shutil.rmtree(data_dir)
        target = Target("m0", data_dir, wal, f"m0={member.peer_url}", "other", member.peer_url)
        restore(saved, target, skip_hash_check=True)
        assert "give the --wal-dir that it had" in start_refused(member)
        member.arguments.append(f"--wal-dir={wal}")
        cluster.start_members()
        with cluster.client() as client:
            assert len(client.get_prefix(b"k")) == 50


@pytest.mark.long
def test_another_clusters_peer_is_noticed_before_anything_is_written(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        other = cluster.members[0]
        arguments = list(other.arguments)
        arguments[arguments.index("--name") + 1] = "new"
        arguments[arguments.index("--data-dir") + 1] = str(tmp_path / "new")
        for flag in ("--listen-client-urls", "--advertise-client-urls"):
            arguments[arguments.index(flag) + 1] = "http://127.0.0.1:1"
        for flag in ("--listen-peer-urls", "--initial-advertise-peer-urls"):
            arguments[arguments.index(flag) + 1] = "http://127.0.0.1:0"
        position = arguments.index("--initial-cluster") + 1
        arguments[position] = f"new=http://127.0.0.1:0,m0={other.peer_url}"
        stranger = Process("new", arguments, "", "", tmp_path / "new.log")
        assert "is a member of cluster" in start_refused(stranger)
        assert not (tmp_path / "new").exists()


@pytest.mark.long
def test_a_restored_member_does_not_apply_its_former_log(tmp_path: Path) -> None:
    wal, snapshot = tmp_path / "wal", tmp_path / "snapshot"
    with Cluster("raftkv", tmp_path, flags=[f"--wal-dir={wal}"]) as cluster:
        (member,) = cluster.members
        with cluster.client() as client:
            client.put(b"state", b"good")
            with snapshot.open("wb") as file:
                client.snapshot(file.write)
            client.delete(b"state")
        member.stop()
        shutil.rmtree(tmp_path / "m0")
        peer = member.peer_url
        target = Target("m0", tmp_path / "m0", None, f"m0={peer}", "etcd-cluster", peer)
        restore(snapshot, target, skip_hash_check=False)
        assert "is from before that: move it away" in start_refused(member)
        wal.rename(tmp_path / "former")
        for _ in range(2):
            cluster.start_members()
            with cluster.client() as client:
                assert client.get(b"state") == b"good"
            member.kill()


@pytest.mark.long
def test_a_founder_that_was_not_restored_is_refused_or_gets_the_rows(tmp_path: Path) -> None:
    snapshot = tmp_path / "snapshot"
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        with cluster.client() as client, snapshot.open("wb") as file:
            client.put(b"state", b"good")
            client.snapshot(file.write)
        cluster.kill()
        founders = ",".join(f"{one.name}={one.peer_url}" for one in cluster.members)
        for one in cluster.members:
            shutil.rmtree(tmp_path / one.name)
        *restored, forgotten = cluster.members
        for one in restored:
            data_dir = tmp_path / one.name
            target = Target(one.name, data_dir, None, founders, "etcd-cluster", one.peer_url)
            restore(snapshot, target, skip_hash_check=False)
            one.start()
        cluster.wait_healthy()
        assert "is a member of cluster" in start_refused(forgotten)
        forgotten.arguments.append("--initial-cluster-state=existing")
        forgotten.start()
        cluster.wait_healthy()
        with cluster.client([forgotten.client_url]) as client:
            assert client.get(b"state") == b"good"


def is_stored(store: Path, value: bytes) -> bool:
    environment = Environment(store, readonly=True)
    try:
        return any(value in row for _, row in environment.view().scan(Table.ROWS))
    finally:
        environment.close()


def plant_flip(store: Path) -> None:
    """Change one stored value, and its checksum too, as a defect would."""
    environment = Environment(store)
    changed = [
        (Table.ROWS, key, row.replace(b"good", b"goof"))
        for key, row in environment.view().scan(Table.ROWS)
        if b"good" in row
    ]
    assert len(changed) == 1
    environment.write_rows(changed)
    environment.commit()
    environment.close()


@pytest.mark.long
def test_a_scrub_finds_a_value_that_rotted_and_that_nobody_asks_for(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        with cluster.client() as client:
            client.put(b"state", b"good")
        member = cluster.members[1]
        store = tmp_path / member.name / "member" / "store"
        wait_for(lambda: is_stored(store, b"good"), 15, "the value is in the store")
        member.stop()
        plant_flip(store)
        for one in cluster.members:
            if one is not member:
                one.stop()
            one.arguments += ["--experimental-corrupt-check-time=1s"]
            one.start()
        assert member.process is not None
        assert member.process.wait(20) == 1
        with cluster.client() as client:
            assert client.get(b"state") == b"good"
        log = (tmp_path / f"{member.name}.log").read_text()
        assert "a majority has another state than this member" in log


@pytest.mark.long
@pytest.mark.parametrize("is_leader", [False, True])
def test_a_member_that_differs_is_stopped_by_the_next_write_that_shows_it(
    tmp_path: Path, *, is_leader: bool
) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        with cluster.client() as client:
            client.put(b"state", b"good")
        member = cluster.members[1]
        store = tmp_path / member.name / "member" / "store"
        wait_for(lambda: is_stored(store, b"good"), 15, "the value is in the store")
        member.stop()
        plant_flip(store)
        member.start()
        cluster.wait_healthy()
        with Client([member.client_url]) as client:
            assert client.get(b"state", serializable=True) == b"goof"
        if is_leader:
            cluster.lead(member)
        with cluster.client() as client:
            compare = m.Compare(
                m.CompareResult.EQUAL, m.CompareTarget.VALUE, b"state", value=b"good"
            )
            put = m.RequestOp(request_put=m.PutRequest(b"next", b"step"))

            def is_carried_out() -> bool:
                try:
                    return client.txn(m.TxnRequest([compare], [put], [])).succeeded
                except Unavailable:  # the leader ended before it could say so
                    return False

            wait_for(is_carried_out, 20, "the transaction is carried out")
            assert member.process is not None
            assert member.process.wait(10) == 1
            assert client.get(b"next") == b"step"
            client.put(b"more", b"x")
        log = (tmp_path / f"{member.name}.log").read_text()
        assert "a majority has another state than this member" in log
        assert read_reason(member) == "diverged"
        assert "its files are kept as they are" in start_refused(member)
        assert read_reason(member) == "diverged"
        assert (store / "data.mdb").exists()
