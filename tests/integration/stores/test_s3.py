"""Snapshots go to a server of S3 and come back, whole or not at all."""

import datetime as dt
import hashlib
import io
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from minio.commonconfig import ENABLED
from minio.versioningconfig import VersioningConfig

from kvbackup.repository.layout import Kind
from kvbackup.repository.repository import Repository, list_snapshots
from kvbackup.repository.retention import Retention
from kvbackup.storage import s3
from kvbackup.storage.bucket import Bucket
from kvbackup.storage.encryption import measure
from kvbackup.storage.s3 import PART_BYTES
from tests.kit.bucket_server import PROGRAMS, BucketServer, serve_bucket
from tests.unit.kvbackup.test_s3 import get_file, open_s3, put_file

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]
KEY = "a key of 16 or more"
INTERRUPTED = """
import sys, time
from pathlib import Path
from kvbackup.storage import s3
from kvbackup.storage.bucket import Bucket
send = s3.minio.Minio._upload_part
def stall(client, *words, **named):
    etag = send(client, *words, **named)
    print("a part is there", flush=True)
    time.sleep(600)
s3.minio.Minio._upload_part = stall
bucket, path = Bucket("backups", *sys.argv[2:], "etcd", uri_style="path"), Path(sys.argv[1])
s3.S3Storage(bucket).upload(f"prod-etcd/{path.name}", [path.read_bytes()], path.stat().st_size, {})
"""
UPLOAD = """
import sys
import boto3
session = boto3.Session(*sys.argv[2:4], region_name="us-east-1")
session.client("s3", endpoint_url=sys.argv[1]).put_object(Bucket="backups", Key=sys.argv[4])
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BucketServer]:
    with serve_bucket("127.0.0.1", tmp_path_factory.mktemp("store")) as server:
        yield server


def list_names(store: s3.S3Storage, folder: str) -> list[str]:
    return [entry.name.removeprefix(f"{folder}/") for entry in store.list_objects(folder)]


def keep_newest(store: s3.S3Storage, newest_id: str, kept: int) -> None:
    Repository(store, newest_id.partition("/")[0]).prune_snapshots(newest_id, Retention(kept))


def make_bucket(server: BucketServer) -> Bucket:
    keys = (server.access_key, server.secret_key)
    return Bucket("backups", *keys, server.url, "etcd", uri_style="path")


@pytest.fixture
def archive(tmp_path: Path) -> Path:
    """In three parts."""
    path = tmp_path / "etcd-snapshot-2026-01-01-00.00.00.tar.gz"
    path.write_bytes(os.urandom(2 * PART_BYTES + 5))
    return path


def test_an_archive_comes_back_as_it_went(server: BucketServer, archive: Path) -> None:
    store = open_s3(make_bucket(server))
    snapshot_id = put_file(store, archive, "prod-etcd")
    (entry,) = list_snapshots(store)
    assert (entry.name, entry.size_bytes) == (snapshot_id, archive.stat().st_size)
    back = io.BytesIO()
    get_file(store, snapshot_id, back)
    digests = {hashlib.sha256(data).digest() for data in (back.getvalue(), archive.read_bytes())}
    assert len(digests) == 1


def test_an_encrypted_archive_of_several_parts_comes_back(
    server: BucketServer, archive: Path
) -> None:
    store = open_s3(make_bucket(server))
    snapshot_id = put_file(store, archive, "secret-etcd", KEY)
    (entry,) = list_snapshots(store, "secret-etcd")
    assert entry.name == snapshot_id
    assert entry.size_bytes == measure(archive.stat().st_size)
    back = io.BytesIO()
    get_file(store, snapshot_id, back, KEY)
    assert (
        hashlib.sha256(back.getvalue()).digest() == hashlib.sha256(archive.read_bytes()).digest()
    )


def test_the_oldest_go_and_no_others(server: BucketServer, tmp_path: Path) -> None:
    store = open_s3(make_bucket(server))
    for day in range(1, 5):
        path = tmp_path / f"etcd-snapshot-2026-02-0{day}-00.00.00.tar.gz"
        path.write_bytes(b"data")
        put_file(store, path, "test-etcd", KEY if day % 2 else "", kind=Kind.SCHEDULED)
        put_file(store, path, "test-etcd2", kind=Kind.SCHEDULED)
    # The fourth is from a clock that was ahead.
    keep_newest(store, "test-etcd/scheduled/etcd-snapshot-2026-02-03-00.00.00.tar.gz.enc", 2)
    days = [Path(entry.name).name[19:24] for entry in list_snapshots(store, "test-etcd/scheduled")]
    assert days == ["02-04", "02-03", "02-02"]
    assert len(list_snapshots(store, "test-etcd2")) == 4


def test_what_is_deleted_in_a_bucket_with_versions_stays_as_a_former_version(
    server: BucketServer, tmp_path: Path
) -> None:
    """The charm sees it no more; a lifecycle rule frees its space, which this server never does."""
    store = open_s3(replace(make_bucket(server), name="versioned"))
    with store._connect() as client:
        client.make_bucket("versioned")
        client.set_bucket_versioning("versioned", VersioningConfig(ENABLED))
    paths = [tmp_path / f"etcd-snapshot-2026-02-0{day}-00.00.00.tar.gz" for day in (1, 2)]
    for path in paths:
        path.write_bytes(b"data")
    old, new = (put_file(store, path, "app", kind=Kind.SCHEDULED) for path in paths)
    segment = "app/changes/1/segment"
    store.write(segment, b"changes")
    store.delete([segment])
    for _ in range(2):  # the second time adds no marker
        keep_newest(store, new, 1)
    assert [entry.name for entry in list_snapshots(store, "app")] == [new]
    assert list_names(store, "app/changes") == []
    with store._connect() as client:
        versions = list(client.list_objects("versioned", recursive=True, include_version=True))
    kept = [(one.object_name, one.size) for one in versions if not one.is_delete_marker]
    assert sorted(kept) == [(f"etcd/{segment}", 7), (f"etcd/{old}", 4), (f"etcd/{new}", 4)]
    markers = [str(one.object_name) for one in versions if one.is_delete_marker]
    assert sorted(markers) == [f"etcd/{segment}", f"etcd/{old}"]


def list_unfinished(store: s3.S3Storage) -> list[Any]:
    with store._connect() as client:
        return list(client._list_multipart_uploads("backups").uploads)


def test_of_an_upload_that_was_killed_nothing_is_seen_and_nothing_stays(
    server: BucketServer, archive: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = open_s3(make_bucket(server))
    before = list_snapshots(store)
    other = archive.rename(archive.with_name("etcd-snapshot-killed.tar.gz"))
    process = subprocess.Popen(
        [
            *(sys.executable, "-c", INTERRUPTED, str(other)),
            *(server.access_key, server.secret_key, server.url),
        ],
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": str(ROOT / "src")},
    )
    with process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"a part is there\n"
        process.kill()
    assert list_snapshots(store) == before
    with monkeypatch.context() as patch:  # this server says 2010 of each upload
        patch.setattr(s3, "UNFINISHED", dt.timedelta(days=36_500))
        put_file(store, other, "prod-etcd")
        assert len(list_unfinished(store)) == 1, "it may still be under way"
    put_file(store, other, "prod-etcd")
    assert list_unfinished(store) == []


@pytest.mark.parametrize(
    ("change", "remedy"),
    [
        ({"name": "nowhere"}, "there is no such bucket: create it"),
        ({"access_key": "other"}, "set the provider's access-key"),
        ({"secret_key": "other"}, "set the provider's secret-key"),
        ({}, ""),
    ],
)
def test_what_is_wrong_is_said_before_there_is_a_snapshot(
    server: BucketServer, change: dict[str, str], remedy: str
) -> None:
    found = open_s3(replace(make_bucket(server), **change)).find_problem()
    assert remedy in found
    assert bool(remedy) is bool(found)


def test_small_objects_are_listed_read_moved_and_removed(
    server: BucketServer, tmp_path: Path
) -> None:
    store = open_s3(replace(make_bucket(server), path="apart"))
    names = [f"app/changes/1/{number:02d}" for number in range(20)]
    for name in names:
        store.write(name, name.encode() * 100)
    snapshot = tmp_path / "etcd-snapshot-1.tar.gz"
    snapshot.write_bytes(b"data")
    snapshot_id = put_file(store, snapshot, "app", place="1/5/7", kind=Kind.SCHEDULED)
    assert store.read_metadata(snapshot_id)["place"] == "1/5/7"
    assert [entry.name for entry in list_snapshots(store, "app")] == [snapshot_id]
    assert list_names(store, "app/changes") == [
        name.removeprefix("app/changes/") for name in names
    ]
    assert list(store.read_many(names)) == [(name, name.encode() * 100) for name in names]
    assert dict(store.read_many(names, 5)) == {name: name.encode()[:5] for name in names}
    store.write(names[0], b"")
    assert list(store.read_many(names[:1], 5)) == [(names[0], b"")]
    store.delete([f"app/changes/1/{number:02d}" for number in range(21)])
    assert list_names(store, "app") == ["scheduled/etcd-snapshot-1.tar.gz"]


@pytest.mark.parametrize(
    "made", ["", "app/", "app/kept/", "app/scheduled/", "app/changes/1/", "app//x.tar.gz"]
)
def test_a_folder_that_was_made_by_hand_is_no_obstacle(
    server: BucketServer, tmp_path: Path, made: str
) -> None:
    """A console makes it an empty object whose name ends with a slash. That is listed within itself."""
    store = open_s3(replace(make_bucket(server), path=tmp_path.name))
    path = tmp_path / "etcd-snapshot-2026-02-01-00.00.00.tar.gz"
    path.write_bytes(b"data")
    snapshot_id = put_file(store, path, "app", kind=Kind.SCHEDULED)
    with store._connect() as client:
        client.put_object(make_bucket(server).name, f"{tmp_path.name}/{made}", io.BytesIO(), 0)
    keep_newest(store, snapshot_id, 1)
    for folder in ("", "app"):
        assert [entry.name for entry in list_snapshots(store, folder)] == [snapshot_id]
    assert not Repository(store, "app").list_segments("1")


def test_a_name_with_a_dot_for_a_folder_is_no_snapshot(server: BucketServer) -> None:
    """Amazon's client sends it as it is typed; ours cannot ask for it."""
    name = "dotted/app/./etcd-snapshot-2026-02-01-00.00.00.tar.gz"
    words = (server.url, server.access_key, server.secret_key, name)
    subprocess.run([PROGRAMS / "python", "-c", UPLOAD, *words], check=True)
    store = open_s3(replace(make_bucket(server), path="dotted"))
    assert list_names(store, "app") == [name.removeprefix("dotted/app/")]
    assert not Repository(store, "app").list_continued()
