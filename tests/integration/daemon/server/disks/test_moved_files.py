"""An operator moves, replaces or deletes the files of a running member."""

from __future__ import annotations

import errno
import hashlib
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvclient import Client, KvClientError
from raftkvctl.__main__ import run
from tests.conformance.api.runner import Server
from tests.kit.notify_socket import hearing, list_statuses
from tests.kit.servers import Cluster, Process, is_healthy
from tests.kit.waiting import assert_within, wait_for
from tests.kit.writer import ContinuousWriter, fill

CHANGES = {
    "data directory moved": "mv real aside",
    "data directory deleted": "rm -r real",
    "member deleted": "rm -r m0/member",
    "store replaced": "mv m0/member/store aside && cp -a aside m0/member/store",
    "database deleted": "rm m0/member/store/data.mdb",
    "log moved": "mv log aside",
    "segment deleted": "rm log/*.wal",
    "segment overwritten": "cp backup/log/*.wal log",
    "link swapped": "ln -sfn backup/real m0",
    "mount on top": "mount -t tmpfs none real",
}


def has_noticed(member: Process) -> bool:
    return "files moved: " in member.log.read_text()


def describe_files(*directories: Path) -> dict[Path, object]:
    paths = [path for one in directories if one.exists() for path in (one, *one.rglob("*"))]
    return {
        path: hashlib.sha256(path.read_bytes()).digest()
        if path.is_file()
        else path.stat().st_mtime_ns
        for path in paths
    }


@contextmanager
def writing(endpoints: list[str]) -> Iterator[ContinuousWriter]:
    writer = ContinuousWriter(endpoints, interval_s=0.005)
    writer.start()
    try:
        writer.wait_acknowledged(10, 20)
        yield writer
    finally:
        writer.stop()


@contextmanager
def restoring(snapshot: Path) -> Iterator[Cluster]:
    folder = snapshot.with_name("restored")
    folder.mkdir()
    assert run(["snapshot", "restore", str(snapshot), "--data-dir", str(folder / "m0")]) == 0
    with Cluster("raftkv", folder) as cluster:
        yield cluster


def save(member: Process, path: Path) -> Path:
    assert run(["--endpoints", member.client_url, "snapshot", "save", str(path)]) == 0
    return path


def test_a_member_whose_directory_was_swapped_keeps_every_write(tmp_path: Path) -> None:
    place, aside = tmp_path / "m0/member", tmp_path / "aside"
    with Cluster("raftkv", tmp_path) as cluster, hearing(cluster.members[0]) as heard:
        member = cluster.members[0]
        member.stop()
        shutil.copytree(place, tmp_path / "backup")
        (tmp_path / "backup/loading").touch()  # a stop removes the member's own
        cluster.start_members()
        with writing(cluster.endpoints) as writer:
            place.rename(aside)
            (tmp_path / "backup").rename(place)
            before = describe_files(place)
            wait_for(lambda: list_statuses(heard)[-1].startswith("files moved"), 5, "it notices")
        assert f"ERRNO={errno.ESTALE}" in heard
        heard.clear()
        assert "raftkvctl snapshot save" in member.log.read_text()
        with cluster.client() as client:
            assert any(one.startswith("raftkv: files moved: ") for one in client.status().errors)
            assert client.status().leader_id == 0
            assert client.get(b"k", serializable=True) is None
        server = Server(member.client_url)
        for path in ("standby/status", "cluster/member/list"):
            assert server.ask("POST", f"/v3/{path}", b"{}", "")[0] == 200
        for method in ("put", "range"):
            assert server.ask("POST", f"/v3/kv/{method}", b'{"key": "aw=="}', "")[0] == 503
        for page, code in {"health": 503, "health?serializable=true": 503, "livez": 200}.items():
            assert server.ask("GET", f"/{page}", b"", "")[0] == code
        with restoring(save(member, tmp_path / "saved.db")) as restored:
            assert writer.lost(restored.endpoints) == []
        wait_for(lambda: "WATCHDOG=1" in heard, 5, "it feeds the watchdog")
        assert member.stop() == 0
        assert describe_files(place) == before

        shutil.rmtree(place)
        aside.rename(place)
        cluster.start_members()
        assert writer.lost(cluster.endpoints) == []


@pytest.mark.long
@pytest.mark.parametrize("change", CHANGES)
def test_each_change_is_noticed_within_a_second(tmp_path: Path, change: str) -> None:
    if change == "mount on top" and os.geteuid():
        pytest.skip("only root can mount")
    (tmp_path / "real").mkdir()
    (tmp_path / "m0").symlink_to("real")
    with Cluster("raftkv", tmp_path, flags=["--wal-dir", str(tmp_path / "log")]) as cluster:
        member = cluster.members[0]
        subprocess.run(
            ["sh", "-c", "mkdir backup; cp -a real log backup"], cwd=tmp_path, check=True
        )
        try:
            with writing(cluster.endpoints) as writer:
                writer.wait_acknowledged(100, 20)
                subprocess.run(["sh", "-c", CHANGES[change]], cwd=tmp_path, check=True)
                assert_within(lambda: has_noticed(member), 1, "it notices")
            names = set(describe_files(tmp_path / "m0", tmp_path / "log"))
            with restoring(save(member, tmp_path / "saved.db")) as restored:
                assert writer.lost(restored.endpoints) == []
            assert member.stop() == 0
            assert set(describe_files(tmp_path / "m0", tmp_path / "log")) == names
        finally:
            if (tmp_path / "real").is_mount():
                subprocess.run(["umount", tmp_path / "real"], check=True)


@pytest.mark.long
def test_a_copy_over_the_database_is_neither_served_nor_changed(tmp_path: Path) -> None:
    database = tmp_path / "m0/member/store/data.mdb"
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        member, backup = cluster.members[0], database.read_bytes()
        client.put(b"k", b"v")
        save(member, tmp_path / "committed.db")
        database.write_bytes(backup)
        wait_for(lambda: has_noticed(member), 5, "it notices")
        assert "data.mdb was overwritten. This member has lost its data" in member.log.read_text()
        with (
            Client(cluster.endpoints, timeout_s=2) as hasty,
            pytest.raises(KvClientError, match="overwritten"),
        ):
            hasty.get(b"k", serializable=True)
        with pytest.raises(KvClientError, match="overwritten"):
            client.snapshot(len)
        assert member.stop() == 0
        assert database.read_bytes() == backup


@pytest.mark.long
@pytest.mark.parametrize("program", ["raftkvctl", "etcdctl"])
def test_root_logs_in_to_save_a_snapshot_of_deleted_files(tmp_path: Path, program: str) -> None:
    if program == "etcdctl" and not shutil.which(program):
        pytest.skip("etcdctl is not installed")
    command = [program] if program == "etcdctl" else [sys.executable, "-m", program]
    with Cluster("raftkv", tmp_path, flags=["--workers=1"]) as cluster, cluster.client() as client:
        client.put(b"k", b"v")
        for name in ("root", "other"):
            client.user_add(name, "right")
        client.user_grant_role("root", "root")
        client.auth_enable()
        shutil.rmtree(tmp_path / "m0")
        wait_for(lambda: has_noticed(cluster.members[0]), 5, "it notices")
        command += ["--endpoints", cluster.endpoints[0], "snapshot", "save", "saved.db"]
        for user in ("root:wrong", "other:right", "root:right"):
            environment = {**os.environ, "ETCDCTL_USER": user}
            done = subprocess.run(command, cwd=tmp_path, env=environment, timeout=90, check=False)
            assert (done.returncode == 0) == (user == "root:right")
    with (
        restoring(tmp_path / "saved.db") as restored,
        restored.client(username="root", password="right") as client,
    ):
        assert client.get(b"k") == b"v"


@pytest.mark.long
def test_the_others_carry_on_and_cannot_count_on_it(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path, size=3) as cluster:
        leader, second, third = cluster.members
        cluster.lead(leader)
        with writing(cluster.endpoints) as writer:
            (tmp_path / "m0").rename(tmp_path / "aside")
            wait_for(lambda: has_noticed(leader), 5, "it notices")
            writer.wait_acknowledged(20, 20)
        third.kill()
        with Client([second.client_url], timeout_s=4) as client, pytest.raises(KvClientError):
            client.put(b"k", b"needs the first member")
        assert leader.stop() == 0
        assert not (tmp_path / "m0").exists()
        (tmp_path / "aside").rename(tmp_path / "m0")
        leader.start()
        cluster.wait_healthy()
        assert writer.lost([leader.client_url]) == []


@pytest.mark.long
def test_rotation_and_defragmentation_are_no_move_and_survive_one(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        member = cluster.members[0]
        assert member.process is not None
        with writing(cluster.endpoints) as writer, ThreadPoolExecutor(1) as pool:
            for _ in range(20):
                client.defragment()
            fill(client, b"large", 70)
            assert max(int(one.stem, 16) for one in tmp_path.glob("m0/member/wal/*.wal")) > 1
            assert is_healthy(member.client_url)
            defragmenting = pool.submit(client.defragment)
            wait_for((tmp_path / "m0/member/store.defrag").exists, 10, "the copy has begun")
            member.process.send_signal(signal.SIGSTOP)
            (tmp_path / "m0").rename(tmp_path / "aside")
            shutil.copytree(tmp_path / "aside", tmp_path / "m0")
            before = describe_files(tmp_path / "m0")
            member.process.send_signal(signal.SIGCONT)
            assert "moved or replaced" in str(defragmenting.exception())
        with restoring(save(member, tmp_path / "saved.db")) as restored:
            assert writer.lost(restored.endpoints) == []
        assert member.stop() == 0
        assert describe_files(tmp_path / "m0") == before
