"""Recoveries that take several attempts, with real members and `raftkvctl`."""

import re
import shutil
import subprocess
import sys
import time
from contextlib import contextmanager

import pytest

from kvclient.archive.times import format_time
from tests.integration.daemon.kvbackup.test_archive import wait_for_another_second
from tests.integration.daemon.kvbackup.test_backups_in_repositories import (
    KEY,
    NUMBERS,
    operator,
    store,
)
from tests.kit.releases import unpack_release
from tests.kit.servers import SOURCES, Cluster
from tests.kit.waiting import wait_for

__all__ = ["operator", "store"]

pytestmark = pytest.mark.long

BILLION = 10**9
A_MONTH_AHEAD = """
import runpy, time
time.time = lambda real=time.time: real() + 30 * 86400
runpy.run_module("raftkvctl", run_name="__main__")
"""


@pytest.fixture(params=["current", "bbfb904e"])
def sources(request, tmp_path):
    """The code that writes the repository first."""
    if request.param == "current":
        return SOURCES
    if not unpack_release(request.param, tmp_path, "src"):
        pytest.skip(f"needs commit {request.param}: use a full clone")
    return str(tmp_path / "src")


@contextmanager
def restored(operator, *source):
    """Work with a restored cluster, and then go back to the former one. Give its first status."""
    former, other = operator.cluster, Cluster("raftkv", operator.home / f"new-{next(NUMBERS)}")
    other.directory.mkdir()
    bump = (f"--bump-revision={BILLION}", "--mark-compacted")
    said = operator.hear(
        "snapshot", "restore", *source, "--data-dir", other.directory / "m0", *bump
    )
    with other, other.client() as client:
        operator.cluster, operator.environment["ETCDCTL_ENDPOINTS"] = other, other.endpoints[0]
        assert (f"starts at revision {client.status().revision}." in said) == ("://" in source[0])
        yield client.status()
    operator.cluster, operator.environment["ETCDCTL_ENDPOINTS"] = former, former.endpoints[0]


def save_and_archive(operator, value):
    with operator.archiving():
        operator.run("snapshot", "save", operator.url)
        return operator.archive("a", value)


def test_an_undone_restore_leaves_the_first_cluster_the_latest(operator, sources):
    operator.environment["PYTHONPATH"] = sources
    save_and_archive(operator, "first")
    with restored(operator, operator.url):
        save_and_archive(operator, "abandoned")
    wait_for_another_second()
    for writer in (sources, SOURCES, sources):
        operator.environment["PYTHONPATH"] = writer
        with operator.archiving(), operator.cluster.client() as client:
            for number in range(20):
                client.put(f"more/{number}", "value")
            last = operator.archive("a", "last")
        operator.environment["PYTHONPATH"] = SOURCES
        assert f"Revision {last} can" in operator.run("snapshot", "verify", operator.url)
    assert operator.restore(operator.url) == operator.digest(last)
    assert operator.storage.list_objects(f"{operator.folder}/changes/writers")[1:], "both records"
    operator.environment["PYTHONPATH"] = sources
    operator.run("snapshot", "save", operator.url, "--keep=1")
    assert operator.restore(operator.url) == operator.digest(last)


def test_a_snapshot_that_is_dated_ahead_is_the_oldest(operator, sources):
    save = ("snapshot", "save", operator.url, "--keep=3")
    environment = operator.environment | {"PYTHONPATH": sources}
    command = [sys.executable, "-c", A_MONTH_AHEAD, *save]
    ahead = subprocess.check_output(command, env=environment, text=True).split()[-1]
    with operator.cluster.client() as client:
        for expired in ([], [], [ahead]):
            last = client.put("a", "value")
            assert re.findall("Deleted (.*)", operator.hear(*save)) == expired
            assert f"Revision {last} can" in operator.run("snapshot", "verify", operator.url)
    assert operator.restore(operator.url) == operator.digest(last)


def test_a_second_restore_continues_above_the_first(operator):
    with operator.archiving():
        operator.run("snapshot", "save", operator.url)
        good = operator.archive("a", "good")
        operator.run("snapshot", "save", "plain.db")
        wait_for_another_second()
        earlier = (operator.url, "--to-time", format_time(int(time.time())))
        last = operator.archive("a", "mistake")
    with restored(operator, operator.url) as status:
        assert status.revision == last + BILLION
        machines = set()
        for value in ("before one machine's restore", "before another's"):
            save_and_archive(operator, value)
            with restored(operator, *earlier) as again:
                machines.add((again.revision, again.cluster_id))
    assert machines == {(good + 2 * BILLION, again.cluster_id)}
    with restored(operator, "plain.db") as status:
        assert status.revision == good + BILLION


def test_verify_fails_until_a_forced_survivor_has_a_snapshot(operator, tmp_path):
    cluster, (member,) = operator.cluster, operator.cluster.members
    member.stop()
    shutil.copytree(data := cluster.directory / member.name, tmp_path / "stale")
    cluster.start_members()
    for value in ("lost", "lost too"):
        save_and_archive(operator, value)
    member.stop()
    shutil.rmtree(data)
    shutil.move(tmp_path / "stale", data)
    member.arguments.append("--force-new-cluster")
    cluster.start_members()
    operator.run("put", "a", "in no backup")
    with operator.archiving():
        wait_for(lambda: len(operator.repository.list_folders()) == 2, 60, "a history begins")
        with operator.archiving():
            errors = operator.fail("snapshot", "verify", operator.url)
            assert "the current history has no snapshot" in errors
            operator.run("snapshot", "save", operator.url)
    assert operator.restore(operator.url) == operator.digest(0)


def test_an_archiver_stops_when_its_key_is_retired(operator):
    (operator.home / "new").write_text(KEY * 2)
    with operator.start("archive", operator.url, "--age=1s") as old:
        try:
            assert any("need a new snapshot" in line for line in old.stderr)
            before = operator.archive("a", "under the old key")
            operator.run(
                "snapshot", "save", operator.url, "--encryption-key-file=new", "--new-key"
            )
            operator.run("put", "a", "secret")
            assert old.wait(120) == 1
        finally:
            old.kill()
        assert f"the key of {operator.url} has changed" in old.stderr.read()
    assert max(operator.list_segments()) == before
    assert "--new-key" in operator.fail("archive", operator.url)
    (operator.home / "key").write_text(KEY * 2)
    with operator.archiving():
        last = operator.archive("b", "under the new key")
    assert operator.restore(operator.url) == operator.digest(last)


def test_a_mistyped_url_writes_nothing(operator):
    assert "s3:/b/e is neither" in operator.fail("archive", "s3:/b/e")
    assert not (operator.home / "s3:").exists()
