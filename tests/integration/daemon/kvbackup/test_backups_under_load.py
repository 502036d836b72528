"""Copies of a member that takes writes: each has all that was acknowledged, or is refused."""

from __future__ import annotations

import contextlib
import os
import random
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import FrameType

import pytest

from etcdwire.changes.rows import key_of
from etcdwire.messages import HashRequest, HashResponse
from kvclient import Client
from raftkv.bbolt.reader import Database
from raftkv.snapshot import etcd_form
from raftkv.snapshot.source import database_bytes
from raftkvctl.offline.backup import ATTEMPTS, Place, copy_member
from raftkvctl.options import UsageError
from tests.kit.readers import reading
from tests.kit.relayed_cluster import RelayedCluster
from tests.kit.servers import PATIENT_S, SOURCES, Cluster, Process
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long

HASH = b"/etcdserverpb.Maintenance/Hash"
STORED_REVISION = """
import pathlib, sys
from raftkv.backend import environment, schema
view = environment.Environment(pathlib.Path(sys.argv[1]), readonly=True).view()
print(view.number(schema.META_REVISION))
"""


@contextlib.contextmanager
def reach(source: Path, way: str) -> Iterator[Place]:
    """A member's directory as the command sees it."""
    seen = source.with_name("seen")
    if way == "directly":
        yield Place(source)
    elif way == "with another lock file":  # as on btrfs, in a container with its own /dev/shm
        Place(seen).store.mkdir(parents=True)
        os.link(Place(source).store / "data.mdb", Place(seen).store / "data.mdb")
        yield Place(seen, Place(source).log)
    else:
        seen.mkdir()
        if subprocess.run(["mount", "-o", "bind,ro", source, seen], check=False).returncode:
            pytest.skip("a mount needs root")
        try:
            yield Place(seen)
        finally:
            subprocess.run(["umount", "--lazy", seen], check=True)


def read_stored_revision(source: Path) -> int:
    """By another process: one may open a store only once."""
    command = [sys.executable, "-c", STORED_REVISION, Place(source).store]
    return int(subprocess.check_output(command, env={"PYTHONPATH": SOURCES}))


@pytest.mark.parametrize("written_count", [ATTEMPTS - 1, ATTEMPTS])
@pytest.mark.parametrize("way", ["directly", "read-only", "with another lock file"])
def test_no_copy_is_kept_whose_pages_the_member_may_have_used_again(
    tmp_path: Path, way: str, written_count: int
) -> None:
    source, copy = tmp_path / "m0", tmp_path / "copy"
    revisions: list[int] = []

    def write_while_copied(_: FrameType, event: str, called: object) -> None:
        is_copied = event == "c_return" and called.__qualname__ == "Environment.copy"
        if is_copied and len(revisions) < written_count:
            revisions.append(client.put("key", "value"))
            wait_for(lambda: read_stored_revision(source) == revisions[-1], 30, "a commit")

    is_refused = way != "directly" and written_count == ATTEMPTS
    refusal = pytest.raises(UsageError, match="the member cannot see a reader here")
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        first = client.put("key", "value")
        wait_for(lambda: read_stored_revision(source) == first, 30, "a commit")
        with reach(source, way) as place, refusal if is_refused else contextlib.nullcontext():
            sys.setprofile(write_while_copied)
            try:
                copy_member(place, Place(copy))
            finally:
                sys.setprofile(None)
    assert len(revisions) == (1 if way == "directly" else written_count)
    assert (copy / "member").exists() != is_refused
    if not is_refused:
        assert read_stored_revision(copy) == (first if way == "directly" else revisions[-1])


def list_files(process: int) -> list[Path]:
    """Those that it has open."""
    found = []
    with contextlib.suppress(OSError):  # it has ended
        for link in Path(f"/proc/{process}/fd").iterdir():
            with contextlib.suppress(OSError):
                found.append(link.readlink())
    return found


def find_writer(member: Process) -> int:
    """The process that has begun to write a snapshot; 0 if there is none."""
    assert member.process is not None
    for task in Path(f"/proc/{member.process.pid}/task").glob("*/children"):
        with contextlib.suppress(OSError):  # a thread that has ended
            for child in map(int, task.read_text().split()):
                if any(file.name.startswith("export-") for file in list_files(child)):
                    return child
    return 0


def save_slowly(member: Process, client: Client, target: Path, keys: list[bytes]) -> None:
    """Save a snapshot whose writer stands still during several commits; ``keys`` gets their keys."""
    with (
        target.open("wb") as file,
        Client([member.client_url], timeout_s=PATIENT_S) as saver,
        ThreadPoolExecutor(1) as threads,
    ):
        saved, writer = threads.submit(saver.snapshot, file.write), 0
        while not (writer or saved.done()):
            writer = find_writer(member)
        if writer:
            with contextlib.suppress(ProcessLookupError), contextlib.ExitStack() as stack:
                os.kill(writer, signal.SIGSTOP)
                stack.callback(os.kill, writer, signal.SIGCONT)
                for _ in range(4):
                    put_some(client, keys, 20)
                    client.call(HASH, HashRequest(), HashResponse)  # waits for a commit
        saved.result()


def put_some(client: Client, keys: list[bytes], count: int) -> None:
    for _ in range(count):
        keys.append(b"%d" % len(keys))
        client.put(keys[-1], bytes(1500))


def remove_lock_file(member: Process) -> None:
    assert member.process is not None
    for file in list_files(member.process.pid):
        if file.name == "lock.mdb":
            file.unlink()


@pytest.mark.parametrize("seed", range(2))
def test_snapshots_are_of_one_revision_whatever_came_before(tmp_path: Path, seed: int) -> None:
    steps = ["nothing", "the lock file is removed", "defragmentation", "restart"] * 2
    steps += ["a reader makes another"] * 3
    random.Random(seed).shuffle(steps)
    keys: list[bytes] = []
    with (
        Cluster("raftkv", tmp_path) as cluster,
        cluster.client() as client,
        contextlib.ExitStack() as readers,
    ):
        (member,) = cluster.members
        put_some(client, keys, 2000)
        for step in steps:
            if step == "the lock file is removed":
                remove_lock_file(member)
            elif step == "a reader makes another":
                remove_lock_file(member)
                readers.enter_context(reading(tmp_path / "m0/member/store"))
            elif step == "defragmentation":
                client.defragment()
            elif step == "restart":
                member.kill()
                cluster.start_members()
                client.get("0")  # on a new connection
            put_some(client, keys, 1)  # only the last commit has it
            acknowledged, target = keys[:], tmp_path / "snapshot.db"
            save_slowly(member, client, target, keys)
            with Database(target, database_bytes(target)) as database:
                found = [key_of(row) for _, row in database.rows(etcd_form.KEY)]
                own = dict(database.rows(etcd_form.OWN))
            assert found == acknowledged, step
            assert etcd_form.main_of(own[etcd_form.OWN_REVISION]) == len(found) + 1, step


def save_keys(client: Client, target: Path) -> list[bytes]:
    with target.open("wb") as file:
        client.snapshot(file.write)
    with Database(target, database_bytes(target)) as database:
        return [key_of(row) for _, row in database.rows(etcd_form.KEY)]


@pytest.mark.parametrize("step", ["nothing", "restart"])
def test_a_follower_catches_up_before_it_writes_a_snapshot(tmp_path: Path, step: str) -> None:
    keys: list[bytes] = []
    with RelayedCluster("raftkv", tmp_path, flags=["--election-timeout=5000"]) as cluster:
        leader, far, _ = cluster.members
        cluster.lead(leader)
        cluster.relays.conditions.distances_s[leader.name, far.name] = 1.5
        if step == "restart":
            far.stop()
        with cluster.client([leader.client_url]) as client:
            put_some(client, keys, 20)
        if step == "restart":
            far.start()
        with cluster.client([far.client_url]) as client:
            wait_for(lambda: client.status().leader_id, 30, "it knows its leader")
            assert save_keys(client, tmp_path / "snapshot.db") == keys


def test_a_new_leader_commits_before_it_writes_a_snapshot(tmp_path: Path) -> None:
    """It learns what was acknowledged only once its follower has caught up, here over a slow link."""
    keys: list[bytes] = []
    with RelayedCluster("raftkv", tmp_path) as cluster:
        former, heir, lagging = cluster.members
        cluster.lead(former)
        lagging.stop()
        with cluster.client([former.client_url]) as client:
            for _ in range(300):
                keys.append(b"%d" % len(keys))
                client.put(keys[-1], os.urandom(64 << 10))
            cluster.relays.conditions.distances_s[former.name, heir.name] = 0.3
            put_some(client, keys, 1)
        heir.kill()
        former.kill()
        cluster.relays.conditions.delay_s = 0.02
        heir.start()
        lagging.start()
        with cluster.client([heir.client_url]) as client:
            wait_for(lambda: client.status().leader_id, 30, "it leads")
            assert save_keys(client, tmp_path / "snapshot.db") == keys


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_a_member_without_a_quorum_saves_what_it_has(tmp_path: Path, role: str) -> None:
    keys: list[bytes] = []
    with Cluster("raftkv", tmp_path, 3) as cluster:
        survivor, *others = cluster.members
        cluster.lead(survivor if role == "leader" else others[-1])
        with cluster.client([survivor.client_url]) as client:
            put_some(client, keys, 20)
            for other in others:
                other.kill()
            assert save_keys(client, tmp_path / "snapshot.db") == keys
