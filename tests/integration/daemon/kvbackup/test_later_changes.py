"""A restore gives the last archived write, whichever history has it. Real members and `raftkvctl`."""

import re
import shlex
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvbackup.key_digests import digest_keys
from kvbackup.repository.repository import Repository
from kvclient import Unavailable
from kvclient.archive.times import format_time
from tests.integration.daemon.kvbackup.test_archive import wait_for_another_second
from tests.integration.daemon.kvbackup.test_backups_after_recoveries import switch_data
from tests.integration.daemon.kvbackup.test_backups_in_repositories import (
    KEY,
    Operator,
    operator,
    store,
)
from tests.kit.releases import unpack_release
from tests.kit.servers import SOURCES, Cluster, command_of, free_ports
from tests.kit.waiting import wait_for

__all__ = ["operator", "store"]

pytestmark = pytest.mark.long

RELEASE_0_5 = "d66394c6"


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    folder = tmp_path_factory.mktemp("release")
    if not unpack_release(RELEASE_0_5, folder, "src"):
        pytest.skip(f"needs commit {RELEASE_0_5}: use a full clone")
    return str(folder / "src")


@pytest.fixture(params=["raftkv", "etcd"])
def either(request, store, tmp_path_factory):
    """An operator of either engine."""
    if command_of(request.param) is None:
        pytest.skip("needs etcd")
    with Cluster(request.param, tmp_path_factory.mktemp("cluster")) as cluster:
        yield Operator(store, cluster, tmp_path_factory.mktemp("home"))


@contextmanager
def archiving(operator, sources):
    operator.environment["PYTHONPATH"] = sources
    with operator.archiving():
        operator.environment["PYTHONPATH"] = SOURCES
        yield


def grow_to_three(cluster):
    def add(client, peer):
        try:
            return client.member_add([peer], is_learner=False)
        except Unavailable as error:  # etcd wants its members connected for five seconds
            if "unhealthy cluster" not in str(error):
                raise
            return None

    for name in ("second", "third"):
        url, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
        with cluster.client(cluster.endpoints[:1]) as client:
            wait_for(lambda client=client, peer=peer: add(client, peer), 60, "it is added")
            peers = {one.name: one.peer_url for one in cluster.members} | {name: peer}
            member = cluster.add_member(name, url, peer, peers)
            member.arguments += ["--initial-cluster-state", "existing"]
            member.start()
            cluster.wait_healthy()
            wait_for(lambda: not any(one.is_learner for one in client.member_list()), 60, "voters")


def save_around_growth(operator, sources=SOURCES):
    operator.run("snapshot", "save", operator.url, PYTHONPATH=sources)
    grow_to_three(operator.cluster)
    operator.run("snapshot", "save", operator.url, PYTHONPATH=sources)
    operator.archive("k", "middle")
    return operator.archive("k", "last")


def list_commands(errors):
    return [shlex.split(one) for one in re.findall("raftkvctl snapshot restore (.*)", errors)]


@pytest.mark.parametrize("is_archiver_old", [False, True], ids=["current", "0.5.0"])
def test_a_quiet_cluster_that_grows_restores_its_last_write(either, released, is_archiver_old):
    either.run("put", "k", "first")
    with archiving(either, released if is_archiver_old else SOURCES):
        last = save_around_growth(either)
        assert f"Revision {last} can" in either.run("snapshot", "verify", either.url)
        assert either.run("get", "k", "--backup", either.url) == "k\nlast\n"
        assert either.restore(either.url) == either.digest(last)
        assert either.restore(either.url, f"--to-revision={last}") == either.digest(last)
    folders = either.repository.list_folders()
    if either.cluster.engine == "raftkv":
        assert len(folders) == 1, "membership is no evidence"
    elif not is_archiver_old:
        assert ["-" in one for one in folders if folders[one]] == [True], "writers agree"


@pytest.mark.parametrize("is_provable", [False, True])
def test_a_repository_that_a_release_has_split_gives_the_last_write(
    operator, released, is_provable
):
    """An archiver's first segment has no link. It needs one, unless the cluster was empty before."""
    if not is_provable:
        operator.run("put", "k", "first")
    with archiving(operator, released):
        last = save_around_growth(operator, released)
        assert any("-" in one for one in operator.repository.list_folders()), "it is split"
        if is_provable:
            assert operator.restore(operator.url) == operator.digest(last)
            return
        _, command = list_commands(operator.fail("snapshot", "verify", operator.url))
        assert operator.restore(*command) == operator.digest(last)
        operator.run("snapshot", "save", operator.url)
        assert operator.restore(operator.url) == operator.digest(last)


def test_a_forced_start_begins_one_history_and_an_old_archiver_loses_nothing(
    operator, released, tmp_path
):
    save = ("snapshot", "save", operator.url, "--keep=1", "--prune-other-clusters")
    with archiving(operator, released):
        operator.run(*save)
        operator.archive("k", "before")
        switch_data(operator.cluster, tmp_path / "all", tmp_path / "all", "--force-new-cluster")
        assert "new history" in operator.hear(*save)
        grow_to_three(operator.cluster)
        assert "new history" not in operator.hear(*save)
        last = operator.archive("k", "last")
        assert operator.restore(operator.url) == operator.digest(last)
    assert len(operator.repository.list_folders()) == 2


@pytest.mark.parametrize("is_saver_old", [False, True], ids=["current", "0.5.0"])
def test_abandoned_changes_are_never_applied(operator, released, tmp_path, is_saver_old):
    """They follow the very revision of the new snapshot, so their link fits."""
    cluster, copy = operator.cluster, tmp_path / "copy"
    with operator.archiving():
        operator.run("snapshot", "save", operator.url)
        operator.archive("k", "kept")
    switch_data(cluster, copy, copy)
    with operator.archiving():
        lost = operator.digest(operator.archive("k", "abandoned"))
    wait_for_another_second()
    switch_data(cluster, tmp_path / "lost", copy)
    if is_saver_old:
        operator.run("snapshot", "save", operator.url, PYTHONPATH=released)
        commands = list_commands(operator.fail("snapshot", "restore", operator.url))
        assert [operator.restore(*one) for one in commands] == [operator.digest(0), lost]
    operator.run("snapshot", "save", operator.url)
    assert operator.restore(operator.url) == operator.digest(0)
    assert len(operator.repository.list_folders()) == 2


def test_the_archive_continues_although_the_new_historys_snapshot_fails(either):
    if not either.url.startswith("file:"):
        pytest.skip("only a folder can be blocked by a file")
    either.run("put", "k", "first")
    with either.archiving():
        either.run("snapshot", "save", either.url)
        grow_to_three(either.cluster)
        Path(either.url.removeprefix("file://"), "scheduled").touch()
        assert "File exists" in either.fail("snapshot", "save", either.url, "--keep=1")
        assert "Revision 2 can" in either.run("snapshot", "verify", either.url)
        last = either.archive("k", "last")
        assert either.restore(either.url) == either.digest(last)


def test_a_failed_change_of_the_key_leaves_the_former_one_working(operator):
    """A limit on the size of files stands for a full `TMPDIR`."""
    (operator.home / "new").write_text(KEY * 2)
    change = ("snapshot", "save", operator.url, "--encryption-key-file=new", "--new-key")
    with operator.archiving():
        operator.run("snapshot", "save", operator.url)
        command = ["prlimit", "--fsize=4096", sys.executable, "-m", "raftkvctl", *change]
        failed = subprocess.run(
            command, env=operator.environment, cwd=operator.home, capture_output=True, check=False
        )
        assert (failed.returncode, b"too large" in failed.stderr) == (1, True), failed.stderr
        assert (
            b"set TMPDIR to another folder; the repository's key has not changed" in failed.stderr
        )
        last = operator.archive("k", "with the former key")
        operator.run("snapshot", "save", operator.url)
    operator.run(*change)
    assert operator.restore(operator.url, "--encryption-key-file=new") == operator.digest(last)


def test_a_change_of_the_key_that_a_release_left_halfway_goes_on_with_the_new_key(operator):
    operator.run("snapshot", "save", operator.url)
    Repository(operator.storage, operator.folder, KEY * 2).adopt_key(is_new=True)
    assert "has another key" in operator.fail("snapshot", "save", operator.url)
    (operator.home / "key").write_text(KEY * 2)
    operator.run("snapshot", "save", operator.url)


@pytest.mark.parametrize("state", ["the latest", "a snapshot", "a snapshot's time"])
def test_a_late_machine_joins_with_the_printed_command(operator, tmp_path, state):
    with operator.archiving():
        operator.archive("k", "replaced")
        saved = operator.archive("k", "saved")
        operator.run("snapshot", "save", operator.url)
        flags = []
        if state == "a snapshot's time":
            wait_for_another_second()
            flags = ["--to-time", format_time(int(time.time()))]
        last = saved if state == "a snapshot" else operator.archive("k", "last")
    wanted = operator.digest(saved if flags else last)
    new = Cluster("raftkv", tmp_path, size=3)
    new.make_members(["m1", "m2", "m3"])
    first, second, late = new.members
    members = ",".join(f"{one.name}={one.peer_url}" for one in new.members)
    said = operator.hear(
        "snapshot", "restore", operator.url, *flags, "--name=m1", f"--data-dir={tmp_path}/m1",
        f"--initial-cluster={members}", f"--initial-advertise-peer-urls={first.peer_url}",
        "--bump-revision=1000", "--mark-compacted",
    )  # fmt: skip
    commands = list_commands(said)
    try:
        operator.run("snapshot", "restore", *commands[0])
        first.start()
        second.start()
        new.wait_healthy()
        operator.run(
            "snapshot", "save", operator.url, "--keep=1", ETCDCTL_ENDPOINTS=first.client_url
        )
        operator.run("snapshot", "restore", *commands[1])
        late.start()
        new.wait_healthy()
        with new.client([late.client_url]) as client:
            assert digest_keys(client, 0) == wanted
            assert f"--bump-revision-to={client.status().revision}" in commands[1]
    finally:
        new.kill()


def test_an_exact_bump_is_checked(operator):
    operator.run("put", "k", "value")
    operator.run("snapshot", "save", "plain.db")
    restore = ("snapshot", "restore", "plain.db", "--mark-compacted")
    assert "has revision 2: name a higher" in operator.fail(*restore, "--bump-revision-to=2")
    assert "either" in operator.fail(*restore, "--bump-revision-to=9", "--bump-revision=9")
    assert "--mark-compacted" in operator.fail(*restore[:-1], "--bump-revision-to=9")
