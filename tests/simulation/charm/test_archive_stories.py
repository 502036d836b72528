"""Writes, snapshots, rebuilds and new keys in any order: what is called restorable comes back right.

A seed is one story of a bucket. Each value is written once, so a mix of two histories shows.
"""

import random
from contextlib import suppress
from pathlib import Path

import pytest

from etcd_charm.cluster.errors import NeedsOperator
from etcd_charm.cluster.interfaces.buckets import ENCRYPTED, Bucket, format_place
from etcd_charm.workload.admin import Admin
from etcd_charm.workload.archiver import KNOWN, Archiver
from etcd_charm.workload.archives.service import SPOOL
from etcd_charm.workload.archives.store import ArchiveStore, Restorable
from etcd_charm.workload.backups import encryption
from etcd_charm.workload.engines.interface import Archiving
from etcd_charm.workload.machine.paths import Paths
from etcdwire.changes.rows import Row
from etcdwire.changes.segments import SegmentBuilder, make_link, name_segment
from etcdwire.hot import encode_key_value
from kvclient.archive import ArchiveError
from kvclient.archive.folder import History
from kvclient.archive.times import format_time
from tests.unit.etcd_charm.fake_engine import FakeStore

SEEDS = 60
STEPS = 25
KEPT = 3


class BreakingStore(FakeStore):
    """A bucket whose next move may end after so many objects."""

    moves_left: int | None = None

    def move(self, folder: str, target: str) -> None:
        count, self.moves_left = self.moves_left, None
        for name in sorted(self.list_names(folder))[:count]:
            self.objects[f"{target}/{name}"] = self.objects.pop(f"{folder}/{name}")
        if count is not None:
            raise NeedsOperator("it is away")


def make_archiver(home: Path, archive: ArchiveStore) -> Archiver:
    """One that only brings what is on its machine."""
    order = Archiving(Bucket("b", "a", "s"), "app", "", 1, KEPT, (), collects=False)
    return Archiver(order, archive, home, Admin(Paths(charm=home, root=home)))


class Story:
    """A cluster, and its bucket."""

    def __init__(self, seed: int, homes: Path) -> None:
        self.rng = random.Random(seed)
        self.store = BreakingStore()
        self.second = 1_800_000_000
        self.key = ""
        self.rows: list[Row] = []
        """The cluster's history; the first row has revision 2."""
        self.seconds: dict[Row, int] = {}
        self.has_changed_key = False
        self.snapshots: dict[str, tuple[list[Row], list[Row]]] = {}
        """The rows of each, and of the history that it is part of."""
        self.homes = homes
        self.away: list[tuple[Path, ArchiveStore]] = []
        """Machines with changes that the cluster has lost, and that the bucket never got."""

    @property
    def archive(self) -> ArchiveStore:
        return ArchiveStore(self.store, "app", self.key)

    def write(self) -> None:
        self.archive.put("1", *self.make_segment())

    def make_segment(self) -> tuple[str, bytes]:
        builder = SegmentBuilder(1, make_link(self.rows, len(self.rows) + 1))
        for _ in range(self.rng.randrange(1, 4)):
            revision = len(self.rows) + 2
            value = encode_key_value(b"k", 2, revision, revision - 1, b"%d" % self.second, 0)
            self.rows.append((revision << 21, value))
            self.seconds[self.rows[-1]] = self.second
            builder.add(self.rows[-1:], self.second)
        return name_segment(builder.first, builder.last), builder.finish({})

    def take_snapshot(self) -> None:
        name = f"app/etcd-snapshot-{self.second}.tar.gz{ENCRYPTED if self.key else ''}"
        self.store.objects[name] = b"".join(encryption.encrypt([b""], self.key, bytes(16)))
        self.store.places[name] = format_place(1, len(self.rows) + 1, len(self.rows) + 1)
        self.store.made[name] = format_time(self.second)
        self.snapshots[name] = (list(self.rows), self.rows)

    def rebuild(self) -> None:
        self.rows = self.rows[: self.rng.randrange(len(self.rows) + 1)]
        self.store.moves_left = self.rng.choice((None, self.rng.randrange(4)))
        try:
            self.archive.set_aside(1, self.second)
        except NeedsOperator:  # and its process ends
            make_archiver(self.homes / "next", self.archive).run()

    def make_folder(self) -> tuple[Path, Path]:
        """The home of another machine, and its folder for the cluster."""
        home = self.homes / str(self.second)
        folder = home / SPOOL / "1"
        folder.mkdir(parents=True)
        (folder / KNOWN).write_text(" ".join(self.archive.list_aside("1")))
        return home, folder

    def rebuild_unnoticed(self) -> None:
        """The survivor goes on from its own segments: first with one that the bucket has, too."""
        home, folder = self.make_folder()
        kept = self.make_segment()
        self.archive.put("1", *kept)
        count = len(self.rows)
        self.write()
        self.rows = self.rows[:count]
        self.second += 1
        survivor = make_archiver(home, self.archive)
        for name, data in (kept, self.make_segment()):
            (folder / name).write_bytes(data)
            survivor._bring()
        if not folder.exists():  # it begins where the bucket ends, and finds another history
            self.archive.set_aside(1, self.second)

    def lose_leader(self) -> None:
        """Its last changes are nowhere else. The next leader may find nothing wrong in the bucket."""
        (home, folder), count = self.make_folder(), len(self.rows)
        name, data = self.make_segment()
        (folder / name).write_bytes(data)
        self.away.append((home, self.archive))
        if self.rng.random() < 0.5:
            self.rebuild()
            return
        del self.rows[count:]
        self.second += 1
        self.write()

    def come_back(self) -> None:
        while self.away:
            make_archiver(*self.away.pop()).run()

    def change_key(self) -> None:
        self.has_changed_key = True
        self.key = self.rng.choice(("", f"the phrase of {self.second}"))

    def drop(self) -> None:
        self.come_back()  # what is dropped cannot be compared, and no snapshot that is kept needs it
        self.archive.drop_outdated(1, KEPT)

    def check(self, found: Restorable, folder: Path) -> None:
        folder.mkdir()
        self.archive.fetch(found, folder)
        own, whole = self.snapshots[found.base.snapshot_id]
        changes = History(folder, found.base.revision).rows(found.last_revision, *own[-1:])
        assert [*own, *changes] == whole
        if own and found.chain[0].first <= found.base.revision and not self.has_changed_key:
            made = self.seconds[own[-1]]
            assert self.archive.has_changes_of(found, made)
            assert not self.archive.has_changes_of(found, made + 1)


@pytest.mark.parametrize("seed", range(SEEDS))
def test_what_is_called_restorable_is_the_history_of_its_snapshot(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(encryption, "SCRYPT_N", 2)
    story = Story(seed, tmp_path / "machines")
    steps = (story.write, story.take_snapshot, story.rebuild, story.change_key, story.drop)
    steps += (story.lose_leader, story.come_back, story.rebuild_unnoticed)
    for step in story.rng.choices(steps, weights=(6, 3, 1, 1, 1, 1, 1, 1), k=STEPS):
        story.second += 1
        step()
    story.come_back()
    for number, found in enumerate(story.archive.list_restorable()):
        if story.archive.has_key(found):
            story.check(found, tmp_path / str(number))


@pytest.mark.parametrize("seed", range(SEEDS))
def test_two_histories_that_arrive_in_any_order_are_never_mixed(seed, tmp_path):
    story = Story(seed, tmp_path / "machines")
    story.write()
    story.take_snapshot()
    kept, histories, segments = story.rows, [], []
    for _ in ("lost", "present"):
        story.rows = list(kept)
        for _ in range(story.rng.randrange(1, 5)):
            story.second += 1
            segments.append(story.make_segment())
        histories.append(story.rows)
    for segment in story.rng.sample(segments, len(segments)):
        story.archive.put("1", *segment)
    (found,) = story.archive.list_restorable()
    story.archive.fetch(found, tmp_path)
    for last in range(found.base.revision, found.last_revision + 1):
        with suppress(ArchiveError):
            restored = [*kept, *History(tmp_path, found.base.revision).rows(last, kept[-1])]
            assert restored in [rows[: last - 1] for rows in histories]
