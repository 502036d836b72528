"""`raftkvctl` with a repository. The same tests run on a folder and on three servers of S3."""

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from contextlib import contextmanager
from itertools import count

import pytest

from etcdwire.changes.segments import parse_name
from kvbackup.errors import PLAIN_TERMS, BackupError
from kvbackup.key_digests import digest_keys
from kvbackup.repository.repository import Repository
from kvbackup.storage.s3 import PART_BYTES
from kvbackup.storage.urls import open_url
from kvclient.archive.times import format_time
from raftkvctl.keys import requests
from raftkvctl.past import repositories
from raftkvctl.past.backup_flags import add_get_flags
from raftkvctl.past.backup_keys import read_range
from tests.integration.daemon.kvbackup.test_archive import wait_for_another_second
from tests.kit.bucket_server import serve_bucket, serve_other
from tests.kit.releases import RELEASES, unpack_release
from tests.kit.servers import SOURCES, Cluster
from tests.kit.sweeps import long_after_first, weekly_after_first
from tests.kit.waiting import wait_for

KEY = "a key of 16 or more"
BUMP = ("--bump-revision=1000", "--mark-compacted")
NUMBERS = count()
RELEASED_CHARM = """
import os, sys, threading, time
from pathlib import Path
from etcd_charm.workload.admin import Admin
from etcd_charm.workload.archiver import Archiver
from etcd_charm.workload.archiver import ArchiveStore, Archiving, ObjectStore, Paths, host
if is_early := host.__name__ == "etcd_charm.workload.host":
    from etcd_charm.cluster.buckets import Bucket, format_place
    from etcd_charm.workload.snapshots import pack_snapshot
else:
    from etcd_charm.cluster.interfaces.buckets import Bucket, format_place
    from etcd_charm.workload.backups.snapshots import pack_snapshot
from kvclient import Client
host.change_owner = lambda *_: None
host.write_file = lambda path, text, **_: Path(path).write_text(text)
url, folder, key, home = *sys.argv[1:4], Path(sys.argv[4])
names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_ENDPOINT_URL")
path, _, folder = folder.rpartition("/")
bucket = Bucket("backups", *map(os.environ.get, names), path)
store = ObjectStore(bucket)
archive = ArchiveStore(store, folder, key)
if sys.argv[5] == "list":
    found = [one for one in archive.list_restorable() if is_early or archive.has_key(one)]
    print(max(one.last_revision for one in found))
    sys.exit()
with Client([url]) as client:
    revision = client.put("by/release", "before the snapshot")
    packed = pack_snapshot(client.snapshot, home, None, *([] if is_early else [home]))
    place = format_place(client.status().cluster_id, revision, revision)
store.put(packed.path, f"{folder}/scheduled", key, place)
order = Archiving(bucket, folder, key, 1, 7, (url,))
archiver = Archiver(order, archive, home, Admin(Paths(charm=home, root=home)))
threading.Thread(target=archiver.run).start()
if is_early:  # its archive begins with the next change
    while archiver._following is None:
        time.sleep(0.02)
    with Client([url]) as client:
        client.put("by/release", "the first change")
sys.stdin.read()
archiver.stop()
"""
FIRST_CHARM = """
import sys
from pathlib import Path
from etcd_charm.workload import host, snapshots
from kvclient import Client

host.change_owner = lambda *_: None
with Client(sys.argv[1:]) as client:
    client.put(b"by/release", b"before the snapshot")
    print(snapshots.pack_snapshot(client.snapshot, Path.home(), None).path)
"""
EARLY_CHARM = """
import os, sys
from pathlib import Path
from etcd_charm.cluster import buckets
from etcd_charm.workload import host, object_store, snapshots
from kvclient import Client

host.change_owner = lambda *_: None
url, folder, key = sys.argv[1:]
names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_ENDPOINT_URL")
store = object_store.ObjectStore(buckets.Bucket("backups", *map(os.environ.get, names)))
with Client([url]) as client:
    revision = client.put("by/release", "before the snapshot")
    packed = snapshots.pack_snapshot(client.snapshot, Path.home(), None)
    place = f"{client.status().cluster_id:x}/{revision}/{revision}"
print(store.put(packed.path, f"{folder}/scheduled", key, *[place] * hasattr(buckets, "format_place")))
"""
SERVERS = ("moto", "weed", "rclone")
in_a_bucket = weekly_after_first("store", SERVERS, indirect=True)
on_every_server = long_after_first("store", ["folder", *SERVERS], indirect=True)


@pytest.fixture(
    scope="module",
    params=[
        "folder",
        *(pytest.param(one, marks=pytest.mark.weekly) for one in SERVERS),
    ],
)
def store(request, tmp_path_factory):
    """A URL, and the variables that let in."""
    folder = tmp_path_factory.mktemp("store")
    if request.param == "folder":
        yield f"file://{folder}", {}
        return
    is_moto = request.param == "moto"
    with (
        serve_bucket("127.0.0.1", folder) if is_moto else serve_other(request.param, folder) as s3
    ):
        keys = {"AWS_ACCESS_KEY_ID": s3.access_key, "AWS_SECRET_ACCESS_KEY": s3.secret_key}
        yield "s3://backups", {**keys, "AWS_ENDPOINT_URL": s3.url}


class Operator:
    """Has a cluster, a key, and a repository of its own in the store."""

    def __init__(self, store, cluster, home):
        self.top = f"{store[0]}/test-{next(NUMBERS)}"
        self.url, self.cluster, self.home = f"{self.top}/etcd", cluster, home
        (home / "key").write_text(f"{KEY}\n")
        self.environment = {
            **store[1],
            "AWS_EC2_METADATA_DISABLED": "true",
            "HOME": str(home),
            "TMPDIR": str(home),
            "PYTHONPATH": SOURCES,
            "ETCDCTL_ENDPOINTS": cluster.endpoints[0],
            "ETCDCTL_ENCRYPTION_KEY_FILE": str(home / "key"),
        }
        self.storage, _, self.folder = open_url(self.url, self.environment, PLAIN_TERMS)
        self.repository = Repository(self.storage, self.folder, KEY)

    def start(self, *words, **variables):
        return subprocess.Popen(
            [sys.executable, "-m", "raftkvctl", *map(str, words)],
            env={**self.environment, **variables}, cwd=self.home, text=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        )  # fmt: skip

    def run(self, *words, **variables):
        process = self.start(*words, **variables)
        output, errors = process.communicate(timeout=120)
        assert process.returncode == 0, errors
        return output

    def hear(self, *words, **variables):
        """Return what a successful command says on standard error."""
        process = self.start(*words, **variables)
        _, errors = process.communicate(timeout=120)
        assert process.returncode == 0, errors
        return errors

    def fail(self, *words, **variables):
        """Return the error of a command that must leave no file behind."""
        before = set(self.home.rglob("*"))
        process = self.start(*words, **variables)
        _, errors = process.communicate(timeout=120)
        assert process.returncode in (1, 128), errors
        assert "Traceback" not in errors
        assert {path for path in set(self.home.rglob("*")) - before if path.is_file()} == set()
        return errors

    @contextmanager
    def archiving(self, *flags):
        metrics = self.home / "archive.prom"
        metrics.unlink(missing_ok=True)
        process = self.start("archive", self.url, "--age=1s", "--metrics-file", metrics, *flags)
        try:
            wait_for(metrics.exists, 60, "the archiver follows")
            yield
        finally:
            process.send_signal(signal.SIGTERM)
            _, errors = process.communicate(timeout=60)
        assert process.returncode == 128 + signal.SIGTERM, errors

    def list_segments(self):
        names = [one.name for one in self.storage.list_objects(f"{self.folder}/changes")]
        spans = {name: parse_name(name.rpartition("/")[2].removesuffix(".enc")) for name in names}
        return {span.last: name for name, span in spans.items() if span}

    def archive(self, key, value):
        with self.cluster.client() as client:
            revision = client.put(key, value)
        wait_for(lambda: revision in self.list_segments(), 60, "the write is archived")
        return revision

    def restore(self, source, *flags):
        """Return the digest of the keys that a member on the restored data has."""
        folder = self.home / f"restored-{next(NUMBERS)}"
        other = Cluster("raftkv", folder)
        folder.mkdir()
        other.make_members(["m1"])
        data = folder / other.members[0].name
        self.run("snapshot", "restore", source, "--data-dir", data, *flags)
        assert [path.name for path in folder.glob(".raftkvctl-*")] == []
        try:
            other.start_members()
            with other.client() as client:
                return digest_keys(client, 0)
        finally:
            other.kill()

    def digest(self, revision):
        with self.cluster.client() as client:
            return digest_keys(client, revision)


@pytest.fixture
def operator(store, tmp_path_factory):
    with Cluster("raftkv", tmp_path_factory.mktemp("cluster")) as cluster:
        yield Operator(store, cluster, tmp_path_factory.mktemp("home"))


@on_every_server
def test_a_storage_lists_reads_writes_and_deletes(operator):
    storage, folder, large = operator.storage, operator.folder, os.urandom(PART_BYTES + 5)
    small = {f"{folder}/changes/1/{number}": bytes([number]) * 50 for number in range(3)}
    assert storage.list_objects(folder) == []
    for name, data in small.items():
        storage.write(name, data)
    storage.upload(f"{folder}/a/large", [large[:9], large[9:]], len(large), {"place": "1/2/3"})
    (entry,) = storage.list_objects(folder, "changes")
    assert (entry.name, entry.size_bytes) == (f"{folder}/a/large", len(large))
    assert b"".join(storage.read(entry.name)) == large
    assert storage.read_metadata(entry.name)["place"] == "1/2/3"
    assert dict(storage.read_many(small)) == small
    assert dict(storage.read_many([entry.name], 40)) == {entry.name: large[:40]}
    storage.delete([*small, f"{folder}/never-there"])
    assert [one.name for one in storage.list_objects(folder)] == [entry.name]
    with pytest.raises(BackupError, match=r"[Nn]o such"):
        list(storage.read_many(small))


@pytest.mark.long
@on_every_server
def test_an_encrypted_repository_restores_any_time_with_the_key_alone(operator):
    with operator.archiving():
        first = operator.archive("app/a", "secret value")
        saved = operator.run("snapshot", "save", operator.url).split()[-1]
        good = operator.archive("app/b", "good")
        wait_for_another_second()
        when = format_time(int(time.time()))
        last = operator.archive("app/b", "mistake")
    for entry in operator.storage.list_objects(operator.folder):
        assert b"".join(operator.storage.read(entry.name)).startswith(b"etcdsnap")
    (listed,) = json.loads(operator.run("snapshot", "list", operator.top, "-w", "json"))
    assert (listed["repository"], listed["snapshots"][0]["url"]) == (operator.url, saved)
    assert listed["restorable"][0].endswith(f"(revision {last})")
    assert operator.restore(operator.top, *BUMP) == operator.digest(last)
    assert operator.restore(operator.url, "--to-time", when) == operator.digest(good)
    assert operator.run("snapshot", "verify", saved) == f"Revision {first} can be restored\n"

    with operator.cluster.client() as client:
        client.compact(client.put("other", "stays"))
        operator.run(
            "revert", "app/", "--prefix", "--backup", operator.url, "--to-time", when, "-y"
        )
        assert (client.get("app/b"), client.get("other")) == (b"good", b"stays")
        operator.run("snapshot", "replay", saved, "plain.db")
        assert operator.run("get", "app/a", "--backup", "plain.db") == "app/a\nsecret value\n"
        operator.run("revert", "app/", "--prefix", "--backup", "plain.db", "-y")
        assert (client.get("app/a"), client.get("app/b")) == (b"secret value", None)


@pytest.mark.long
@pytest.mark.parametrize(("keys_count", "compacts"), [(0, False), (2, False), (2, True)])
def test_the_first_backup_warns_only_of_keys_that_it_cannot_compare(
    operator, keys_count, compacts
):
    with operator.cluster.client() as client:
        for number in range(keys_count):
            client.put(f"old/{number}", "value")
        if compacts:
            client.compact(client.status().revision)
    with operator.archiving():
        operator.run("snapshot", "save", operator.url)
        operator.archive("app/a", "value")
    process = operator.start("snapshot", "verify", operator.url)
    _, errors = process.communicate(timeout=120)
    assert process.returncode == 0, errors
    assert ("A new snapshot ends this warning" in errors) == compacts, errors


@pytest.mark.long
def test_a_refusal_names_its_remedy_and_changes_nothing(operator):
    with operator.archiving():
        operator.run("snapshot", "save", operator.url)
        good, lost, _ = (operator.archive("a", str(number)) for number in range(3))
    restore = ("snapshot", "restore", operator.url, "--data-dir", "new")
    (operator.home / "other-key").write_text(KEY * 2)
    objects = operator.storage.list_objects(operator.folder)
    for words in (restore, ("snapshot", "save", operator.url), ("archive", operator.url)):
        errors = operator.fail(*words, "--encryption-key-file", "other-key")
        assert "another key: name the file with its key in --encryption-key-file" in errors
        assert "is encrypted: name the" in operator.fail(*words, ETCDCTL_ENCRYPTION_KEY_FILE="")
        if operator.url.startswith("s3:"):
            assert "set AWS_SECRET_ACCESS_KEY" in operator.fail(*words, AWS_SECRET_ACCESS_KEY="x")
    assert operator.storage.list_objects(operator.folder) == objects
    segment = operator.list_segments()[lost]
    operator.storage.write(segment, b"".join(operator.storage.read(segment))[:-1])
    assert "is damaged" in operator.fail("snapshot", "verify", operator.url)
    operator.storage.delete([segment])
    errors = operator.fail(*restore)
    assert f"lacks revisions {lost} to {lost}" in errors
    assert errors.endswith(f"is revision {good}\n")
    assert operator.restore(operator.url, "--to-revision", good) == operator.digest(good)
    operator.run(
        "snapshot", "save", operator.url, "--encryption-key-file", "other-key", "--new-key"
    )
    operator.run("snapshot", "save", f"{operator.top}/second")
    assert f"name one of {operator.url}, " in operator.fail("snapshot", "verify", operator.top)


@pytest.mark.long
def test_saving_with_a_count_deletes_what_has_expired(operator):
    with operator.archiving():
        for number in range(4):
            revision = operator.archive("a", str(number))
            operator.run("snapshot", "save", operator.url, "--keep=2")
    assert len(operator.repository.list_snapshots()) == 2
    assert sorted(operator.list_segments()) == [revision - 1, revision]
    operator.run("snapshot", "save", operator.url, "--recovery-window=1d")
    verified = operator.run("snapshot", "verify", operator.url, "--to-revision", revision)
    assert verified == f"Revision {revision} can be restored\n", "no changes follow that snapshot"
    assert operator.restore(operator.url) == operator.digest(revision)


@pytest.mark.long
def test_a_cluster_that_began_again_gets_a_history_of_its_own(operator):
    with operator.archiving():
        operator.run("snapshot", "save", operator.url)
        for value in ("lost", "lost too"):
            operator.archive("a", value)
    (member,) = operator.cluster.members
    member.kill()
    data = operator.cluster.directory / member.name
    data.rename(data.with_name("former"))
    operator.cluster.start_members()
    with operator.archiving():
        operator.run("snapshot", "save", operator.url)
        last = [operator.archive("b", str(number)) for number in range(3)][-1]
    assert operator.restore(operator.url) == operator.digest(last)


def test_a_plain_file_warns_that_the_key_is_not_used(operator):
    assert "x.db is not encrypted" in operator.hear("snapshot", "save", "x.db")
    assert "Warning" not in operator.hear(
        "snapshot", "save", "y.db", ETCDCTL_ENCRYPTION_KEY_FILE=""
    )


@pytest.mark.long
@pytest.mark.parametrize("name", ["staging", "scheduled"])
def test_a_nested_repository_changes_nothing(operator, name):
    digests = {}
    with operator.cluster.client() as client:
        for url, flags in ((operator.url, ["--keep=1"]), (f"{operator.url}/{name}", [])):
            digests[url] = operator.digest(client.put("whose", url))
            operator.run("snapshot", "save", url, *flags)
    assert {url: operator.restore(url) for url in digests} == digests


@pytest.mark.long
@pytest.mark.parametrize("has_same_id", [False, True])
def test_an_empty_cluster_does_not_prune_the_last_state_of_another(
    operator, has_same_id, tmp_path
):
    save = ("snapshot", "save", operator.url, "--keep=2")
    with operator.archiving():
        expired, kept = (operator.run(*save).split()[-1] for _ in range(2))
        last = operator.archive("a", "precious")
    wanted = operator.digest(last)
    operator.cluster.kill()
    shutil.rmtree(operator.cluster.directory / operator.cluster.members[0].name)
    operator.cluster.start_members()
    with Cluster("raftkv", tmp_path) as other:
        operator.environment["ETCDCTL_ENDPOINTS"] = (
            operator.cluster if has_same_id else other
        ).endpoints[0]
        assert re.findall("Deleted (.*)", operator.hear(*save) + operator.hear(*save)) == [expired]
        assert f"{kept} --to-revision={last}" in operator.fail("snapshot", "verify", operator.url)
        assert f"up to revision {last}" in operator.hear("snapshot", "verify", kept)
        assert operator.restore(kept, f"--to-revision={last}") == wanted
        assert f"Deleted {kept}" in operator.hear(*save, "--prune-other-clusters")
    assert not operator.list_segments()


@pytest.mark.long
def test_the_changes_just_after_a_rotation_need_both_keys(operator):
    operator.run("snapshot", "save", operator.url)
    (operator.home / "old").write_text(f"\ufeff{KEY}\r\n")
    (operator.home / "key").write_text(KEY * 2)
    with operator.archiving("--new-key"):
        last = operator.archive("a", "after the rotation")
    assert "--old-key-file" in operator.fail("snapshot", "verify", operator.url)
    assert operator.restore(operator.url, "--old-key-file=old") == operator.digest(last)


@pytest.mark.long
@pytest.mark.parametrize("commit", RELEASES[RELEASES.index("50802e05") :])
def test_the_repository_of_a_release_restores_and_continues(operator, release):
    released = release["PYTHONPATH"]
    for writer, reader in ((released, SOURCES), (SOURCES, released)):
        operator.environment["PYTHONPATH"] = writer
        with operator.archiving():
            operator.run("snapshot", "save", operator.url, "--keep=1")
            last = operator.archive("by", writer)
        operator.environment["PYTHONPATH"] = reader
        assert operator.restore(operator.url, *BUMP) == operator.digest(last)
        assert len(operator.repository.list_snapshots()) == 1


def test_get_answers_from_a_snapshot_as_the_member_did(tmp_path, monkeypatch):
    monkeypatch.setattr(repositories, "raise_signals", lambda: None)
    parser = argparse.ArgumentParser()
    requests.add_arguments("get", parser)
    add_get_flags(parser)
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        for number in range(20):
            client.put(f"k/{number * 3 % 7}", str(number * 5 % 21))
        client.delete("k/2")
        client.compact(5)
        with (tmp_path / "saved.db").open("wb") as file:
            client.snapshot(file.write)
        for flags in (
            "k/1", "k/2", "k/2 --rev=9", "k/1 k/4", "k/3 --from-key --keys-only", "k --prefix --limit=2",
            "k --prefix --order=DESCEND --limit=3", "k --prefix --sort-by=MODIFY",
            "k --prefix --min-mod-rev=17 --max-create-rev=6", "k --prefix --count-only",
        ):  # fmt: skip
            arguments = parser.parse_args([*flags.split(), f"--backup={tmp_path}/saved.db"])
            request = requests.build_range(arguments)
            ours, theirs = read_range(arguments, request), client.range(request)
            assert (ours.kvs, ours.count, ours.more) == (theirs.kvs, theirs.count, theirs.more), (
                flags
            )
    for request.revision, text in ((4, "no revision before 5"), (99, "ends at revision 22")):
        with pytest.raises(BackupError, match=text):
            read_range(arguments, request)


@pytest.fixture
def release(commit, tmp_path):
    if not unpack_release(commit, tmp_path, "src"):
        pytest.skip(f"needs commit {commit}: use a full clone")
    return {"PYTHONPATH": str(tmp_path / "src")}


@pytest.mark.long
@pytest.mark.parametrize("commit", ["47ef7f05", "a9408a65", "6cec0a17"])
@in_a_bucket
def test_the_bucket_of_a_released_charm_restores_and_continues(operator, release):
    words = [operator.cluster.endpoints[0], operator.folder, KEY, str(operator.home)]
    command, environment = (
        [sys.executable, "-c", RELEASED_CHARM, *words],
        operator.environment | release,
    )
    with subprocess.Popen([*command, "run"], stdin=subprocess.PIPE, env=environment):
        wait_for(operator.repository.list_snapshots, 60, "the release has saved a snapshot")
        wait_for(operator.list_segments, 60, "it archives")
        theirs = operator.archive("by/release", "after the snapshot")
    assert operator.restore(operator.url) == operator.digest(theirs)
    with operator.archiving():
        ours = operator.archive("by/us", "later")
    assert operator.restore(operator.url) == operator.digest(ours)
    listed = subprocess.run([*command, "list"], env=environment, check=True, capture_output=True)
    assert int(listed.stdout) == ours, "a rollback reads on"


@pytest.mark.long
@pytest.mark.parametrize("commit", RELEASES[RELEASES.index("47ef7f05") :])
def test_the_plain_folder_of_a_release_restores_and_continues(release, tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    with Cluster("raftkv", tmp_path_factory.mktemp("cluster")) as cluster:
        operator = Operator((f"file://{home}", {}), cluster, home)
        operator.run("snapshot", "save", "old.db", **release)
        for variables in (release, {}, release):
            with operator.start("archive", "changes", "--age=1s", **variables) as process:
                if not variables:  # the operator has a key, which a plain folder does not use
                    assert "is not encrypted" in process.stderr.readline()
                assert any("Archiving changes" in line for line in process.stderr)
                with cluster.client() as client:
                    last = client.put("a", str(next(NUMBERS)))
                name = f"changes/*{last}.changes"
                wait_for(lambda name=name: any(home.glob(name)), 30, "the write is archived")
                process.terminate()
            assert operator.restore("old.db", "--changes", "changes") == operator.digest(last)


@pytest.mark.long
@pytest.mark.parametrize("commit", ["c1ab5204", "47ef7f05"])
@in_a_bucket
def test_the_snapshots_of_the_first_buckets_restore_and_continue(operator, commit, tmp_path):
    if not unpack_release(commit, tmp_path, "src"):
        pytest.skip(f"needs commit {commit}: use a full clone")
    command = [
        sys.executable,
        "-c",
        EARLY_CHARM,
        *operator.cluster.endpoints,
        operator.folder,
        KEY,
    ]
    environment = operator.environment | {"PYTHONPATH": str(tmp_path / "src")}
    theirs = subprocess.check_output(command, env=environment, text=True).strip()
    assert operator.restore(f"s3://backups/{theirs}") == operator.digest(0)
    with operator.archiving():
        assert theirs in operator.hear("snapshot", "save", operator.url, "--keep=1")
        last = operator.archive("by/us", "later")
    assert operator.restore(operator.url) == operator.digest(last)


@pytest.mark.long
@pytest.mark.parametrize("commit", RELEASES[:1])
def test_a_snapshot_of_the_release_without_buckets_restores(release, tmp_path):
    with Cluster("raftkv", tmp_path, sources=release["PYTHONPATH"]) as cluster:
        operator = Operator((f"file://{tmp_path}", {}), cluster, tmp_path)
        command = [sys.executable, "-c", FIRST_CHARM, *cluster.endpoints]
        path = subprocess.check_output(command, env=operator.environment | release, text=True)
        assert operator.restore(path.strip()) == operator.digest(0)
