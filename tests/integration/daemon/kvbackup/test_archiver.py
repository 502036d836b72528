"""The archiver of a repository with a real cluster and a bucket in memory: away, handed over, full."""

from __future__ import annotations

import os
import shutil
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from etcdwire.changes.segments import SegmentBuilder, name_segment
from etcdwire.hot import encode_key_value
from etcdwire.messages import KeyValue
from etcdwire.protobuf import decode
from kvbackup.archiver import uploading as archiver
from kvbackup.archiver.report import REPORT, read_report, read_uploaded
from kvbackup.archiver.uploading import Archiver, ArchiverOptions
from kvbackup.errors import BackupError
from kvbackup.repository.histories import make_branch, name_history
from kvbackup.repository.layout import format_place
from kvbackup.repository.repository import Repository
from kvbackup.repository.retention import Retention
from kvbackup.storage import encryption
from kvbackup.storage.interface import Entry
from kvclient import Client
from kvclient.archive.chain import find_chain, find_end
from kvclient.archive.folder import History, list_spans
from tests.integration.daemon.replication.test_standby import standby_command
from tests.kit.memory_storage import FakeStore
from tests.kit.servers import Cluster
from tests.kit.streamed_segments import stream_into
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster("raftkv", tmp_path_factory.mktemp("cluster")) as made:
        yield made


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archiver, "PAUSE_S", 0.1)
    monkeypatch.setattr(archiver, "PAUSE_MAX_S", 0.5)
    monkeypatch.setattr(archiver, "LACKING_S", 0.1)
    monkeypatch.setattr(archiver, "JOINED", 2)


class Unit:
    """A machine with an archiver."""

    def __init__(self, cluster: Cluster, home: Path, store: FakeStore, key: str = "") -> None:
        self.home = home
        self._urls = tuple(cluster.endpoints)
        self.archive = Repository(store, "app", key)
        self.until_s = 0
        """What it shows to Prometheus."""
        self.branch = ""
        self.cluster_id = 0
        self.has_ended_branch = threading.Event()
        self.lacks_snapshot = False
        """What the last hook has read."""

    def run_hook(self) -> None:
        report = read_report(self.home)
        self.lacks_snapshot = report.lacks_snapshot
        if report.ended_branch == self.branch:
            self.has_ended_branch.set()

    def show(self, until_s: int) -> None:
        self.until_s = until_s

    @contextmanager
    def run(self, *, collects: bool = True) -> Iterator[threading.Thread]:
        options = ArchiverOptions(
            self._urls, 1, Retention(2), collects, self.branch, self.cluster_id
        )
        made = Archiver(options, self.archive, self.home, Client, self.show, self.run_hook)
        thread = threading.Thread(target=made.run)
        thread.start()
        try:
            yield thread
        finally:
            made.stop()
            thread.join()

    def report(self) -> str:
        file = self.home / REPORT
        return file.read_text() if file.exists() else ""

    def await_end(self) -> None:
        """The archiver asks for another branch; a hook gives it one."""
        assert self.has_ended_branch.wait(20)
        assert read_report(self.home).ended_branch == self.branch
        self.has_ended_branch.clear()
        self.branch = make_branch(self.branch, int(time.time()), 0)


def has_revision(
    archive: Repository, cluster_id: int, revision: int, branch: str = ""
) -> Callable[[], bool]:
    return lambda: find_end(archive.list_segments(name_history(cluster_id, branch))) >= revision


def note_snapshot(store: FakeStore, cluster_id: int, revision: int) -> None:
    store.places["app/a.tar.gz"] = format_place(cluster_id, revision, revision)
    store.objects["app/a.tar.gz"] = b""


def read_cluster_id(client: Client) -> int:
    return client.status().cluster_id


def test_no_change_is_missing_when_the_bucket_was_away_and_the_leader_changed(
    cluster: Cluster, tmp_path: Path
) -> None:
    store = FakeStore()
    for name in ("one", "two"):
        (tmp_path / name).mkdir()
    one, two = (Unit(cluster, tmp_path / name, store) for name in ("one", "two"))
    with cluster.client() as client:
        cluster_id = read_cluster_id(client)
        first = client.put("k", "0")
        with one.run():
            wait_for(lambda: 'lacks_snapshot": true' in one.report(), 10, "it has begun")
            revision = client.put("k", "1")
            wait_for(has_revision(one.archive, cluster_id, revision), 10, "it is in the bucket")
            wait_for(lambda: one.until_s, 10, "its age is shown")
            store.problem = "it is away"
            client.put("k", "2")
            wait_for(lambda: "it is away" in one.report(), 10, "the problem is reported")
            shown = one.until_s
            later = client.put("k", "2")
            spool = one.home / f"changes/{cluster_id:x}"
            wait_for(lambda: find_end(list_spans(spool)) >= later, 10, "more waits here")
            assert one.until_s == shown, "what is only here does not count"
        client.put("k", "3")
        store.problem = ""
        with two.run():
            last = client.put("k", "4")
            wait_for(has_revision(two.archive, cluster_id, last), 10, "the next one goes on")
        with one.run(collects=False) as thread:
            thread.join(timeout=30)
            assert not thread.is_alive(), "it ends when nothing is left"
    segments = one.archive.list_segments(name_history(cluster_id))
    assert find_end(find_chain(segments, first)) == last
    assert not list(one.home.glob("changes/*/*.changes"))


def test_a_hook_learns_when_a_snapshot_is_needed_and_when_there_is_one(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(archiver, "LACKING_S", 0.0)
    store = FakeStore()
    unit = Unit(cluster, tmp_path, store)
    with cluster.client() as client, unit.run():
        wait_for(lambda: unit.lacks_snapshot, 10, "a hook reads that one is needed")
        note_snapshot(store, read_cluster_id(client), client.put("k", "1"))
        client.put("k", "2")
        wait_for(lambda: not unit.lacks_snapshot, 20, "a hook reads that there is one")
    assert (read_report(tmp_path).requested_s, read_report(tmp_path).gap_s) == (0, 0)


def test_one_that_has_caught_up_shows_that_at_once(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Until then the status says that it is behind. In a quiet cluster no segment wakes it."""
    monkeypatch.setattr(archiver, "PAUSE_MAX_S", 3600.0)
    unit = Unit(cluster, tmp_path, FakeStore())
    with unit.run():
        wait_for(lambda: unit.until_s, 10, "its progress is shown")


class SlowStore(FakeStore):
    """Something happens before it lists a cluster's segments."""

    def __init__(self) -> None:
        super().__init__()
        self._turn = threading.Lock()
        self.meanwhile: list[Callable[[], object]] = []

    def list_objects(self, folder: str, skipped: str = "") -> list[Entry]:
        with self._turn:
            while self.meanwhile:
                self.meanwhile.pop()()
        return super().list_objects(folder, skipped)


def test_what_the_former_leader_brings_meanwhile_is_not_taken_for_lost(
    cluster: Cluster, tmp_path: Path
) -> None:
    """Both archive for a while, until the former one has run its hook."""
    store, slow = FakeStore(), SlowStore()
    slow.objects = store.objects
    one, two = Unit(cluster, tmp_path / "one", store), Unit(cluster, tmp_path / "two", slow)
    with cluster.client() as client, one.run():
        cluster_id = read_cluster_id(client)

        def archive() -> None:
            revision = client.put("k", "1")
            wait_for(has_revision(one.archive, cluster_id, revision), 20, "it is in the bucket")

        wait_for(lambda: one.until_s, 20, "it follows")
        slow.meanwhile.append(archive)
        with two.run():
            wait_for(lambda: two.until_s, 20, "the next one follows")
    assert not two.has_ended_branch.is_set()


def test_a_compaction_that_was_faster_asks_for_a_snapshot(
    cluster: Cluster, tmp_path: Path
) -> None:
    store = FakeStore()
    unit = Unit(cluster, tmp_path, store)
    with cluster.client() as client:
        cluster_id = read_cluster_id(client)
        revision = client.put("k", "0")
        note_snapshot(store, cluster_id, revision)
        with unit.run():
            wait_for(lambda: unit.report() == "" and has_begun(unit), 10, "it has begun")
            kept = client.put("k", "1")
            wait_for(has_revision(unit.archive, cluster_id, kept), 10, "it is in the bucket")
        client.put("k", "1 and a half")  # that nobody has archived
        client.compact(client.put("k", "2"))
        cluster.members[0].kill()  # it may still have in memory what is compacted
        cluster.members[0].start()
        cluster.wait_healthy()
        with unit.run():
            last = client.put("k", "3")
            wait_for(has_revision(unit.archive, cluster_id, last), 10, "it goes on")
            wait_for(lambda: 'lacks_snapshot": true' in unit.report(), 10, "a gap is reported")
    assert read_report(tmp_path).gap_s
    assert unit.archive.list_restorable()[0].last_revision == kept


def test_a_segment_that_went_from_the_bucket_asks_for_a_snapshot(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(archiver, "CARE_S", 0.0)
    monkeypatch.setattr(archiver, "JOINED", 64)
    store = FakeStore()
    unit = Unit(cluster, tmp_path, store)
    with cluster.client() as client:
        cluster_id, revision = read_cluster_id(client), client.put("k", "0")
        note_snapshot(store, cluster_id, revision)
        with unit.run():
            for _ in range(2):
                last = client.put("k", "1")
                wait_for(has_revision(unit.archive, cluster_id, last), 10, "it is in the bucket")
            segments = unit.archive.list_segments(name_history(cluster_id))
            store.delete(name for span, name in segments.items() if span.last == last - 1)
            client.put("k", "2")
            wait_for(lambda: read_report(tmp_path).lacks_snapshot, 10, "the gap is reported")
    assert read_report(tmp_path).gap_s


def test_a_problem_with_outdated_changes_stays_reported(cluster: Cluster, tmp_path: Path) -> None:
    """The status waits for two minutes without a break."""
    said: list[str] = []

    class LockedStore(FakeStore):
        def delete(self, names: Iterable[str]) -> None:
            said.append(read_report(tmp_path).problem)
            raise BackupError("access is denied")

    with Unit(cluster, tmp_path, LockedStore()).run():
        wait_for(lambda: len(said) > 2, 10, "it has tried again")
    assert said[1:3] == ["access is denied"] * 2
    assert read_report(tmp_path).lacks_snapshot, "it still looks for a snapshot"


def test_a_problem_with_a_change_stays_reported_while_it_is_tried_again(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    said: list[str] = []

    def refuse(*_: object) -> None:
        said.append(read_report(tmp_path).problem)
        raise OSError("no inode")

    monkeypatch.setattr(archiver, "write_segment", refuse)
    store = FakeStore()
    with cluster.client() as client:
        revision = client.put("k", "0")
        note_snapshot(store, read_cluster_id(client), revision)
        client.put("k", "1")
    with Unit(cluster, tmp_path, store).run():
        wait_for(lambda: len(said) > 2, 20, "it has tried again")
    assert said[1:3] == ["no inode"] * 2


def test_a_problem_ends_with_the_order_that_had_it(cluster: Cluster, tmp_path: Path) -> None:
    store = FakeStore()
    unit = Unit(cluster, tmp_path, store)
    with cluster.client() as client:
        revision = client.put("k", "0")
        note_snapshot(store, read_cluster_id(client), revision)
        store.problem = "the secret key is wrong"
        with unit.run():
            wait_for(lambda: store.problem in unit.report(), 10, "the problem is reported")
        store.problem = ""
        with unit.run():
            wait_for(lambda: '"problem": ""' in unit.report(), 10, "it is taken back")


def test_a_disk_without_room_is_reported(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(archiver, "FREE_BYTES_MIN", 1 << 62)
    unit = Unit(cluster, tmp_path, FakeStore())
    with cluster.client() as client, unit.run():
        wait_for(lambda: client.put("k", "0") and "make room" in unit.report(), 10, "it says so")
        monkeypatch.setattr(archiver, "FREE_BYTES_MIN", 0)
        wait_for(lambda: '"problem": ""' in unit.report(), 10, "it goes on")


def has_begun(unit: Unit) -> bool:
    return any(unit.home.glob("changes/*"))


def test_a_restored_cluster_begins_an_archive_of_its_own(tmp_path: Path) -> None:
    store = FakeStore()
    (tmp_path / "unit").mkdir()
    with Cluster("raftkv", tmp_path) as cluster:
        unit = Unit(cluster, tmp_path / "unit", store)
        with cluster.client() as client, unit.run():
            former = read_cluster_id(client)
            wait_for(lambda: has_begun(unit), 10, "it has begun")
            revision = client.put("k", "0")
            wait_for(has_revision(unit.archive, former, revision), 10, "it is in the bucket")
            (member,) = cluster.members
            member.kill()
            (tmp_path / member.name).rename(tmp_path / "former")
            member.arguments += ["--initial-cluster-token", "restored"]
            cluster.start_members()
            present = read_cluster_id(client)
            assert present != former
            wait_for((unit.home / f"changes/{present:x}").exists, 10, "it goes on")
            wait_for(lambda: '"problem": ""' in unit.report(), 5, "that is no problem any more")
            revision = client.put("k", "1")
            wait_for(has_revision(unit.archive, present, revision), 10, "it is in the bucket, too")


def test_another_cluster_at_the_address_of_a_member_is_left_out(
    cluster: Cluster, tmp_path: Path
) -> None:
    store = FakeStore()
    with Cluster("raftkv", tmp_path) as other, cluster.client() as client:
        unit = Unit(other, tmp_path / "unit", store)
        unit.cluster_id = own = read_cluster_id(client)
        with unit.run():
            wait_for(lambda: "another cluster" in unit.report(), 20, "it is refused")
        unit._urls += tuple(cluster.endpoints)
        with unit.run():
            wait_for(lambda: unit.until_s, 20, "it follows")
            revision = client.put("k", "1")
            wait_for(has_revision(unit.archive, own, revision), 20, "it is in the bucket")
    assert [folder.name for folder in unit.home.glob("changes/*")] == [f"{own:x}"]


def test_a_cluster_that_lost_changes_begins_an_archive_of_its_own(
    cluster: Cluster, tmp_path: Path
) -> None:
    """As after a rebuild from a member that lagged: it has other changes at the same revisions."""
    store = FakeStore()
    unit = Unit(cluster, tmp_path, store)
    with cluster.client() as client:
        cluster_id = read_cluster_id(client)
        with unit.run():
            wait_for(lambda: has_begun(unit), 10, "it has begun")
            revision = client.put("k", "0")
            wait_for(has_revision(unit.archive, cluster_id, revision), 10, "it is in the bucket")
        builder = SegmentBuilder(cluster_id)
        row = encode_key_value(b"k", revision + 1, revision + 1, 1, b"lost", 0)
        builder.add([(revision + 1 << 21, row)], 5)
        name = name_segment(revision + 1, revision + 1)
        unit.archive.write_segment(f"{cluster_id:x}", name, builder.finish({}))
        assert client.put("k", "another") == revision + 1
        with unit.run():
            unit.await_end()
        assert find_end(unit.archive.list_segments(name_history(cluster_id))) == revision + 1
        with unit.run():
            wait_for(lambda: '"problem": ""' in unit.report(), 10, "it goes on")
            last = client.put("k", "next")
            wait_for(has_revision(unit.archive, cluster_id, last, unit.branch), 10, "it is there")
    assert list(unit.archive.list_segments(name_history(cluster_id, unit.branch))) == [
        (last, last)
    ]


def test_a_snapshot_with_changes_that_the_cluster_lost_is_not_continued(
    cluster: Cluster, tmp_path: Path
) -> None:
    store = FakeStore()
    unit = Unit(cluster, tmp_path, store)
    with cluster.client() as client:
        cluster_id = read_cluster_id(client)
        lost = client.put("k", "0") + 2
        note_snapshot(store, cluster_id, lost)
        with unit.run():
            unit.await_end()
        with unit.run():
            is_beyond = has_revision(unit.archive, cluster_id, lost + 1, unit.branch)
            wait_for(lambda: client.put("k", "other") and is_beyond(), 10, "it goes on")
            wait_for(lambda: 'lacks_snapshot": true' in unit.report(), 10, "it asks for one")
    assert not unit.archive.list_restorable()


def test_changes_after_a_snapshot_are_not_lost_with_a_leader_that_had_stored_none(
    cluster: Cluster, tmp_path: Path
) -> None:
    store = FakeStore()
    unit = Unit(cluster, tmp_path, store)
    with cluster.client() as client:
        cluster_id = read_cluster_id(client)
        revision = client.put("k", "0")
        note_snapshot(store, cluster_id, revision)
        last = client.put("k", "1")
        with unit.run():
            wait_for(has_revision(unit.archive, cluster_id, last), 10, "it is in the bucket")
    assert unit.archive.list_restorable()[0].last_revision == last
    assert min(unit.archive.list_segments(name_history(cluster_id))).first == revision, (
        "a restore compares it"
    )


def test_a_new_key_asks_for_a_snapshot(cluster: Cluster, tmp_path: Path) -> None:
    store = FakeStore()
    unit = Unit(cluster, tmp_path, store)
    with cluster.client() as client:
        revision, name = client.put("k", "0"), "app/a.tar.gz.enc"
        store.objects[name] = b"".join(encryption.encrypt([b"data"], "the former one", bytes(16)))
        store.places[name] = format_place(read_cluster_id(client), revision, revision)
        with unit.run():
            wait_for(lambda: 'lacks_snapshot": true' in unit.report(), 10, "it asks for one")


def test_one_that_starts_after_a_retirement_brings_the_last_changes(tmp_path: Path) -> None:
    (tmp_path / "unit").mkdir()
    with Cluster("raftkv", tmp_path) as retiring, retiring.client() as client:
        unit, cluster_id = Unit(retiring, tmp_path / "unit", FakeStore()), read_cluster_id(client)
        with unit.run():
            wait_for(lambda: 'lacks_snapshot": true' in unit.report(), 10, "it has begun")
            wait_for(has_revision(unit.archive, cluster_id, client.put("k", "1")), 10, "it works")
        last = client.put("k", "2")
        assert standby_command(retiring, "retire") == 0
        with unit.run():
            wait_for(has_revision(unit.archive, cluster_id, last), 10, "the last one is there")
            wait_for(lambda: "took over" in unit.report(), 10, "it says why no more comes")


class Rebuilt:
    """A cluster that loses what is written after a snapshot, and the archivers of before and after."""

    def __init__(self, cluster: Cluster, home: Path, store: FakeStore) -> None:
        self._cluster, self.store, self._home = cluster, store, home
        self._data, self._copy = home / cluster.members[0].name, home / "lagging"
        for name in ("former", "next"):
            (home / name).mkdir()
        self.former, self.next = (Unit(cluster, home / name, store) for name in ("former", "next"))
        with cluster.client() as client:
            self.cluster_id = read_cluster_id(client)
        self.shared = self.put("0")
        note_snapshot(store, self.cluster_id, self.shared)
        cluster.members[0].stop()
        shutil.copytree(self._data, self._copy)
        cluster.start_members()

    def put(self, value: str) -> int:
        with self._cluster.client() as client:
            return client.put("k", value)

    def archive(self, value: str) -> int:
        revision = self.put(value)
        is_there = has_revision(self.next.archive, self.cluster_id, revision, self.next.branch)
        wait_for(is_there, 20, "it is in the bucket")
        return revision

    def spool(self, value: str) -> None:
        revision, folder = self.put(value), self.former.home / f"changes/{self.cluster_id:x}"
        wait_for(lambda: find_end(list_spans(folder)) >= revision, 20, "it waits on the unit")

    def lose_changes(self) -> None:
        self._cluster.kill()
        shutil.rmtree(self._data)
        self._copy.rename(self._data)
        self._cluster.start_members()

    def rebuild(self) -> None:
        """As the charm does it; the former leader hears of nothing."""
        self.lose_changes()
        self.next.branch = make_branch("", int(time.time()), self.shared)

    def restore(self) -> list[list[bytes]]:
        """What a restore writes after the snapshot, for each history."""
        values = []
        for found in self.next.archive.list_restorable():
            folder = self._home / found.history
            folder.mkdir()
            stream_into(self.next.archive, found, folder)
            history = History(folder, found.base.revision)
            rows = history.rows(history.last_revision)
            values.append([decode(KeyValue, row).value for _, row in rows])
        return values


@pytest.fixture
def rebuilt(tmp_path: Path) -> Iterator[Rebuilt]:
    with Cluster("raftkv", tmp_path) as cluster:
        yield Rebuilt(cluster, tmp_path, FakeStore())


def spool_lost_changes(rebuilt: Rebuilt) -> None:
    """The bucket gets none of them, so the next leader finds nothing wrong there."""
    with rebuilt.former.run():
        wait_for(lambda: rebuilt.former.until_s, 20, "the bucket has all until now")
        rebuilt.store.problem = "it is away"
        rebuilt.spool("lost 1")
        rebuilt.spool("lost 2")
    rebuilt.store.problem = ""


def bring_rest(unit: Unit) -> None:
    with unit.run(collects=False) as thread:
        thread.join()


@pytest.mark.parametrize("after", range(4))
def test_lost_changes_go_to_their_history_whenever_they_come(rebuilt: Rebuilt, after: int) -> None:
    spool_lost_changes(rebuilt)
    rebuilt.rebuild()
    with rebuilt.next.run():
        for count in range(4):
            if count == after:
                bring_rest(rebuilt.former)
            rebuilt.archive(str(count))
    assert rebuilt.restore() == [[b"lost 1", b"lost 2"], [b"0", b"1", b"2", b"3"]]


def test_a_snapshot_from_before_a_rebuild_is_continued(rebuilt: Rebuilt) -> None:
    """Also by what was written before the next archiver started."""
    with rebuilt.former.run():
        rebuilt.archive("lost")
    rebuilt.rebuild()
    rebuilt.put("1")
    with rebuilt.next.run():
        rebuilt.archive("2")
    assert rebuilt.restore() == [[b"lost"], [b"1", b"2"]]
    report = read_report(rebuilt.next.home)
    assert not report.lacks_snapshot
    assert report.requested_s, "the new history gets a base of its own"


@pytest.mark.parametrize("has_lost", [True, False])
def test_a_machine_that_comes_back_takes_no_more_changes(
    rebuilt: Rebuilt, *, has_lost: bool
) -> None:
    """Its service starts with the order that it had as the leader."""
    with rebuilt.former.run():
        wait_for(lambda: rebuilt.former.until_s, 20, "it follows")
    if has_lost:
        spool_lost_changes(rebuilt)
    rebuilt.rebuild()
    with rebuilt.next.run():
        rebuilt.archive("1")
        with rebuilt.former.run():
            rebuilt.former.await_end()
        bring_rest(rebuilt.former)
        rebuilt.archive("2")
    assert rebuilt.restore()[-1] == [b"1", b"2"]


def test_changes_that_were_lost_without_a_rebuild_replace_no_others(rebuilt: Rebuilt) -> None:
    spool_lost_changes(rebuilt)
    rebuilt.lose_changes()
    with rebuilt.next.run():
        for value in ("1", "2", "3"):
            rebuilt.archive(value)
    bring_rest(rebuilt.former)
    assert rebuilt.restore() == [[b"1", b"2", b"3"]]
    assert list_spans(rebuilt.former.home / archiver.LOST)


class AbsentStore(FakeStore):
    """Gives no content while it has a problem, and no names either unless ``lists`` is set."""

    lists = False

    def list_objects(self, folder: str, skipped: str = "") -> list[Entry]:
        if self.problem and not self.lists:
            raise BackupError(self.problem)
        return super().list_objects(folder, skipped)

    def read_many(self, names: Iterable[str], size_bytes: int = 0) -> Iterator[tuple[str, bytes]]:
        if self.problem:
            raise BackupError(self.problem)
        return super().read_many(names, size_bytes)


def archive_until_joined(rebuilt: Rebuilt, value: str) -> None:
    """The snapshot's revision and one more: then no segment is left on the unit."""
    with rebuilt.former.run():
        wait_for(has_revision(rebuilt.next.archive, rebuilt.cluster_id, 2), 20, "it follows")
        rebuilt.archive(value)
        wait_for(lambda: not any(rebuilt.former.home.glob("*/*/*.changes")), 20, "it has joined")


@pytest.mark.parametrize("is_same_unit", [True, False])
def test_lost_changes_are_noticed_although_the_bucket_was_away(
    tmp_path: Path, *, is_same_unit: bool
) -> None:
    """The unit has joined its segments, or never had any: the last change is in the bucket."""
    with Cluster("raftkv", tmp_path) as cluster:
        store = AbsentStore()
        store.lists = not is_same_unit
        rebuilt = Rebuilt(cluster, tmp_path, store)
        archive_until_joined(rebuilt, "lost")
        rebuilt.lose_changes()
        rebuilt.put("1")
        rebuilt.put("2")
        rebuilt.store.problem = "it is away"
        unit = rebuilt.former if is_same_unit else rebuilt.next
        with unit.run():
            wait_for(lambda: "it is away" in unit.report(), 20, "it has tried")
            rebuilt.store.problem = ""
            unit.await_end()
    assert rebuilt.restore() == [[b"lost"]]


def test_changes_are_taken_after_a_restart_while_the_bucket_is_away(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster:
        rebuilt = Rebuilt(cluster, tmp_path, AbsentStore())
        archive_until_joined(rebuilt, "1")
        rebuilt.store.problem = "it is away"
        with rebuilt.former.run():
            rebuilt.spool("2")


def test_a_survivor_that_began_without_the_bucket_does_not_write_beside_lost_changes(
    tmp_path: Path,
) -> None:
    """It led once, and its disks are rolled back: its own segments show nothing wrong."""
    with Cluster("raftkv", tmp_path) as cluster:
        rebuilt = Rebuilt(cluster, tmp_path, AbsentStore())
        survivor = rebuilt.former
        with survivor.run():
            wait_for(has_revision(survivor.archive, rebuilt.cluster_id, 2), 20, "it follows")
        with rebuilt.next.run():
            for value in ("kept", "lost 1", "lost 2"):
                rebuilt.archive(value)
        rebuilt.lose_changes()
        rebuilt.store.problem, survivor.until_s = "it is away", 0
        with survivor.run():
            rebuilt.spool("kept")
            rebuilt.store.problem = ""
            wait_for(lambda: survivor.until_s, 20, "it has brought that")
            rebuilt.put("other")
            survivor.await_end()
    assert rebuilt.restore() == [[b"kept", b"lost 1", b"lost 2"]]


def test_changes_keep_the_key_that_they_were_archived_with(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The snapshot before them has the former key, and a restore takes only one."""
    monkeypatch.setattr(encryption, "SCRYPT_N", 2)
    monkeypatch.setattr(archiver, "JOINED", 3)
    store = FakeStore()
    old, new = (Unit(cluster, tmp_path, store, key) for key in ("the former key", "the next key"))
    with cluster.client() as client:
        cluster_id, revision = read_cluster_id(client), client.put("k", "0")
        note_snapshot(store, cluster_id, revision)
        for unit, count in ((old, 1), (new, 6)):
            with unit.run():
                for _ in range(count):
                    last = client.put("k", "1")
                    wait_for(has_revision(unit.archive, cluster_id, last), 20, "in the bucket")
    (tmp_path / "fetched").mkdir()
    (found,) = old.archive.list_restorable()
    stream_into(old.archive, found, tmp_path / "fetched", revision=revision + 1)
    assert History(tmp_path / "fetched", revision).last_revision == revision + 1


def test_it_asks_for_a_snapshot_when_changes_outweigh_theirs_or_are_lost(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(archiver, "OUTWEIGHING_BYTES_MIN", 5000)
    store = FakeStore()
    unit = Unit(cluster, tmp_path, store)
    with cluster.client() as client:
        cluster_id = read_cluster_id(client)
        note_snapshot(store, cluster_id, client.put("k", "0"))
        with unit.run():
            wait_for(has_revision(unit.archive, cluster_id, client.put("k", "1")), 10, "it runs")
            assert not read_report(tmp_path).outweighed_s
            client.put("k", os.urandom(20_000))
            wait_for(lambda: read_report(tmp_path).outweighed_s, 10, "it has weighed them")
            assert not read_report(tmp_path).requested_s
        monkeypatch.setattr(archiver, "CARE_S", 0.1)
        with unit.run():
            last = client.put("k", "2")
            wait_for(lambda: read_uploaded(tmp_path, f"{cluster_id:x}") == last, 10, "it runs")
            store.delete(
                [name for name in list(store.objects) if name.endswith(f"0{last}.changes")]
            )
            wait_for(lambda: unit.lacks_snapshot, 10, "it misses the newest segment")
