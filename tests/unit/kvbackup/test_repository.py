"""A repository among neighbours, in a storage that restricts it, and the requests that it makes."""

import io
from pathlib import Path

import pytest

from etcdwire.changes.segments import name_segment
from kvbackup.archiver import uploading
from kvbackup.errors import ColdError, DeniedError
from kvbackup.repository.layout import Kind, format_place, name_snapshot
from kvbackup.repository.ownership import find_repository, list_repositories
from kvbackup.repository.planning import Point, needs_changes
from kvbackup.repository.ranges import describe_ranges
from kvbackup.repository.repository import Repository
from kvbackup.repository.restoring import Restorer
from kvbackup.repository.retention import DAY_S, Retention
from kvbackup.storage import encryption
from kvbackup.storage.folder import FolderStorage
from tests.kit.memory_storage import FakeStore
from tests.unit.etcd_charm.reconcile.actions.test_archives import KEY, NOON, make_segment


class Store(FakeStore):
    allowed, cold, can_delete, gets = "", (), True, 0

    def list_objects(self, folder, skipped=""):
        if not f"{folder}/".startswith(self.allowed):
            raise DeniedError("it denies access")
        return super().list_objects(folder, skipped)

    def read_many(self, names, size_bytes=0):
        for name, data in super().read_many(names, size_bytes):
            self.gets += 1
            if name in self.cold:
                raise ColdError(f"{name} is in cold storage")
            yield name, data

    def read_metadata(self, name):
        self.gets += 1
        return super().read_metadata(name)

    def delete(self, names):
        if names and not self.can_delete:
            raise DeniedError("it denies access")
        super().delete(names)


@pytest.fixture
def store(monkeypatch):
    monkeypatch.setattr(encryption, "SCRYPT_N", 2)
    return Store()


def add_snapshot(repository, after_s=0, revision=1, kind=Kind.SCHEDULED):
    place = format_place(1, revision, revision)
    return repository.add_snapshot(name_snapshot(NOON + after_s), io.BytesIO(), kind, place)


def add_segment(repository, first, last):
    repository.write_segment("1", name_segment(first, last), make_segment(first, last))


@pytest.mark.parametrize("name", ["etcd/staging", "etcd/daily", "etcd/daily/daily"])
@pytest.mark.parametrize("kind", [Kind.MANUAL, Kind.SCHEDULED])
def test_nested_repositories_of_earlier_releases_stay_apart(store, name, kind):
    ids = {}
    for folder in ("etcd", name):
        ids[folder] = add_snapshot(Repository(store, folder), len(ids), kind=kind)
        add_segment(Repository(store, folder), 2, 3)
    store.origins.clear()
    assert list_repositories(store, "", nested=True) == list(ids)
    for folder, snapshot_id in ids.items():
        assert (
            list_repositories(store, folder) == [find_repository(store, snapshot_id)] == [folder]
        )
        assert [one.name for one in Repository(store, folder).list_snapshots()] == [snapshot_id]
    store.delete([ids["etcd"]])
    assert list_repositories(store, "etcd") == ["etcd"], "its changes show that it is one"


@pytest.mark.parametrize("is_earlier", [False, True])
def test_a_key_that_is_limited_to_the_repository_finds_it(store, is_earlier):
    store.allowed = "team/etcd/"
    snapshot_id = add_snapshot(Repository(store, "team/etcd"))
    if is_earlier:
        store.origins.clear()
    assert find_repository(store, snapshot_id) == "team/etcd"


def test_a_snapshot_that_was_taken_during_the_last_writes_gets_them_replayed(store):
    repository = Repository(store, "etcd")
    store.places[add_snapshot(repository)] = format_place(1, 5, 9)
    add_segment(repository, 2, 9)
    assert needs_changes(Restorer(repository).choose(Point()), Point())


def test_listing_a_month_takes_a_few_requests_for_each_snapshot(store):
    for day in range(30):
        if day % 7 == 0:  # the archiver restarts
            writer = Repository(store, "etcd", KEY)
        add_snapshot(writer, day * DAY_S, day * 135 + 1)
        for revision in range(day * 135 + 2, day * 135 + 137):
            add_segment(writer, revision, revision)
    store.gets = 0
    reader = Repository(store, *list_repositories(store, ""), KEY)
    assert len(reader.list_snapshots()) == 30
    (line,) = describe_ranges(reader, Retention(1000))
    assert line.endswith("(revision 4051)")
    assert store.gets <= 5 * 30


def test_cold_snapshots_stop_neither_saving_nor_pruning(store):
    repository = Repository(store, "etcd", KEY)
    times = (0, DAY_S, 5 * DAY_S, 5 * DAY_S + 1, 5 * DAY_S + 2)
    store.cold = ids = [add_snapshot(repository, after_s) for after_s in times]
    assert repository.prune_snapshots(ids[-1], Retention(1, DAY_S)) == ids[:1]
    add_segment(repository, 2, 3)
    assert repository.find_other_key() is None
    assert Repository(store, "etcd", KEY * 2).find_other_key(), "a segment tells instead"


def test_refused_deletes_make_no_upload_larger(store, tmp_path, monkeypatch):
    monkeypatch.setattr(uploading, "JOINED", 2)
    repository, store.can_delete = Repository(store, "etcd"), False
    archiver = uploading.Archiver(uploading.ArchiverOptions((), 1), repository, tmp_path, None)
    (spool := tmp_path / "changes/1").mkdir(parents=True)
    for revision in range(2, 12):
        (spool / name_segment(revision, revision)).write_bytes(make_segment(revision, revision))
        archiver.flush()
    assert set(repository.list_segments("1")) == {(2, 3), *((one, one) for one in range(2, 12))}


def test_lost_and_found_is_never_opened(tmp_path, monkeypatch):
    def list_as_a_user(path, iterdir=Path.iterdir):
        if path.name == "lost+found":
            raise PermissionError(13, "Permission denied")
        return iterdir(path)

    (tmp_path / "volume/lost+found").mkdir(parents=True)
    monkeypatch.setattr(Path, "iterdir", list_as_a_user)
    repository = Repository(FolderStorage(tmp_path), "volume")
    assert [add_snapshot(repository)] == [one.name for one in repository.list_snapshots()]
