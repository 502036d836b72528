"""Recoveries that take several attempts, with real members and `raftkvctl`."""

import re
import shutil
import signal
import subprocess
import sys
import time
from contextlib import contextmanager
from unittest.mock import Mock

import pytest

from kvclient.archive import ArchiveError
from kvclient.archive.collector import Collector
from kvclient.archive.following import Following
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
        names_revision = "://" in source[0] and operator.environment["PYTHONPATH"] == SOURCES
        assert (f"starts at revision {client.status().revision}." in said) == names_revision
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


def switch_data(cluster, aside, wanted, *flags):
    """Start the only member on another copy of its directory."""
    (member,) = cluster.members
    member.stop()
    data, arguments = cluster.directory / member.name, member.arguments
    data.rename(aside)
    shutil.copytree(wanted, data)
    member.arguments = [*arguments, *flags]
    cluster.start_members()
    member.arguments = arguments


def write_and_prune(operator, value, count):
    """Return the new snapshot's URL. A compaction leaves no earlier revision to compare."""
    with operator.cluster.client() as client:
        client.compact(max(client.put("a", value) for _ in range(count)))
    return operator.run("snapshot", "save", operator.url, "--keep=1").split()[-1]


def test_pruning_keeps_both_sides_of_a_forced_start(operator, tmp_path):
    cluster, stale, majority = operator.cluster, tmp_path / "stale", tmp_path / "majority"
    switch_data(cluster, stale, stale)
    first = write_and_prune(operator, "majority", 2)
    switch_data(cluster, majority, stale, "--force-new-cluster")
    survivor, forced = write_and_prune(operator, "survivor", 4), operator.digest(0)
    switch_data(cluster, tmp_path / "survivor", majority)
    for _ in range(2):
        last = write_and_prune(operator, "majority again", 4)
    assert operator.restore(survivor) == forced
    kept = [one.name.rpartition("/")[2] for one in operator.repository.list_snapshots()]
    assert kept == [one.rpartition("/")[2] for one in (last, survivor, first)]
    assert operator.restore(operator.url) == operator.digest(0)


def test_archived_changes_show_whether_a_cluster_has_left_its_history(operator, tmp_path):
    cluster, copy = operator.cluster, tmp_path / "copy"
    save = ("snapshot", "save", operator.url, "--keep=1")
    save_and_archive(operator, "shared")
    switch_data(cluster, tmp_path / "whole", tmp_path / "whole", "--force-new-cluster")
    assert ["new history" in operator.hear(*save) for _ in range(2)] == [True, False]
    switch_data(cluster, copy, copy)
    with operator.archiving():
        lost = operator.archive("a", "rolled back")
    switch_data(cluster, tmp_path / "lost", copy)
    with cluster.client() as client:
        assert [client.put("a", "other") for _ in range(2)] == [lost, lost + 1]
    assert "new history" in operator.hear(*save)
    assert lost in operator.list_segments()


@pytest.mark.parametrize("is_plain", [False, True], ids=["repository", "plain"])
def test_an_archiver_that_is_stopped_at_once_takes_its_backlog(operator, is_plain):
    saved = "saved.db" if is_plain else operator.url
    operator.run("snapshot", "save", saved)
    with operator.cluster.client() as client:
        last = max(client.put(f"k{number}", "value") for number in range(50))
    with operator.start("archive", *(("changes", "--rev=2") if is_plain else (saved,))) as process:
        assert any("Archiving changes" in line for line in process.stderr)
        process.terminate()
        assert f"Archived up to revision {last}\n" in process.stderr.read()
        assert process.wait(60) == 128 + signal.SIGTERM
    assert operator.restore(saved, *["--changes=changes"] * is_plain) == operator.digest(last)


def test_a_backlog_that_takes_too_long_is_named(operator, monkeypatch):
    monkeypatch.setattr("threading.Timer", lambda _, expire: Mock(start=expire))
    with operator.cluster.client() as client:
        client.put("a", "value")
        with pytest.raises(ArchiveError, match="revisions 2 to 2 are not archived"):
            Following(client, Collector(2), print, print).catch_up()


def test_an_archiver_that_stops_without_its_cluster_warns(operator):
    with operator.start("archive", operator.url) as process:
        assert any("Archiving changes" in line for line in process.stderr)
        operator.cluster.kill()
        process.terminate()
        assert "the last changes may be missing" in process.stderr.read()
    assert process.returncode == 128 + signal.SIGTERM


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
