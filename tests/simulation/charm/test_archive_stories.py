"""Writes, snapshots, rebuilds, restores and new keys in any order: what comes back is right.

A seed is one story of a bucket. Each value is written once, so a mix of two histories shows.
"""

import random
import shutil
import time
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import pytest

from etcd_charm.cluster.interfaces.buckets import TERMS
from etcdwire.changes.rows import Row
from etcdwire.changes.segments import (
    SegmentBuilder,
    SegmentError,
    make_link,
    name_segment,
    parse_name,
)
from etcdwire.hot import encode_key_value
from kvbackup.archiver import uploading as archiver
from kvbackup.archiver.report import SPOOL
from kvbackup.archiver.uploading import Archiver, ArchiverOptions
from kvbackup.errors import BackupError
from kvbackup.repository.catalogue import Present, Restorable
from kvbackup.repository.histories import make_branch, name_history, parse_history
from kvbackup.repository.layout import format_place
from kvbackup.repository.planning import Point
from kvbackup.repository.repository import Repository
from kvbackup.repository.restoring import Restorer
from kvbackup.repository.retention import Retention
from kvbackup.storage import encryption
from kvbackup.storage.encrypted import ENCRYPTED
from kvclient import Client
from kvclient.archive import ArchiveError
from kvclient.archive.chain import find_chain, find_end
from kvclient.archive.folder import History
from kvclient.archive.times import format_time
from tests.kit.memory_storage import FakeStore
from tests.kit.streamed_segments import stream_into
from tests.kit.sweeps import SWEEP, list_seeds, long_after_first
from tests.unit.etcd_charm.fake_engine import ENDS_OF_COPIES

SEEDS = 8 * SWEEP
FAILED_ONCE = {
    15251768: "in a copied bucket, a former cluster's renamed snapshot hid the current cluster",
    13844522: "pruning changes the positions in the list of ranges",
}
STEPS = 25
KEPT = 3
POINTS = 8
"""Restores after each step."""


def make_archiver(home: Path, archive: Repository) -> Archiver:
    """One that only brings what is on its machine."""
    return Archiver(ArchiverOptions((), 1, Retention(KEPT), collects=False), archive, home, Client)


class Story:
    """A cluster, and its bucket."""

    def __init__(self, seed: int, homes: Path) -> None:
        self.rng = random.Random(seed)
        self.store = FakeStore()
        self.second = 1_800_000_000
        self.key = ""
        self.rows: list[Row] = []
        """The cluster's history; the first row has revision 2."""
        self.seconds: dict[Row, int] = {}
        self.has_changed_key = False
        self.branch = ""
        self.cluster = 1
        self.raises_revisions = seed % 4 < 2
        self.floors = {"1": 1}
        """The revision at which each cluster began."""
        self.replaced: list[str] = []
        """The last history of each former cluster."""
        self.taken_in: dict[str, str] = {}
        self.histories = {self.history: self.rows}
        self.had: dict[int, list[Row]] = {}
        """What the cluster had when a second began."""
        self.history_at: dict[int, str] = {}
        self.strayed: dict[str, int] = {}
        """Histories whose folders have changes of the next one after a revision."""
        self.is_clock_right = seed % 2 == 0
        self.snapshots: dict[str, list[Row]] = {}
        self.homes = homes
        self.away: list[tuple[Path, Repository]] = []
        """Machines with changes that the bucket has not got."""

    @property
    def archive(self) -> Repository:
        return Repository(self.store, "app", self.key, TERMS)

    @property
    def history(self) -> str:
        return name_history(self.cluster, self.branch)

    def write(self) -> None:
        self.archive.write_segment(self.history, *self.make_segment())

    def make_segment(self) -> tuple[str, bytes]:
        count = len(self.rows)
        for _ in range(self.rng.randrange(1, 4)):
            revision = len(self.rows) + 2
            value = encode_key_value(b"k", 2, revision, revision - 1, b"%d" % self.second, 0)
            self.rows.append((revision << 21, value))
            self.seconds[self.rows[-1]] = self.second
        return self.pack(count)

    def pack(self, count: int) -> tuple[str, bytes]:
        """The rows after the first so many."""
        builder = SegmentBuilder(self.cluster, make_link(self.rows, count + 1))
        for row in self.rows[count:]:
            builder.add([row], self.second, is_late=self.seconds[row] < self.second)
        return name_segment(builder.first, builder.last), builder.finish({})

    def take_snapshot(self) -> None:
        start = "etcd-snapshot" if self.second % 4 else "kept"  # an operator has renamed it
        stamp = time.strftime("%Y-%m-%d-%H.%M.%S", time.gmtime(self.second))
        name = f"app/{start}-{stamp}.tar.gz{ENCRYPTED if self.key else ''}"
        self.store.objects[name] = b"".join(encryption.encrypt([b""], self.key, bytes(16)))
        self.store.places[name] = format_place(
            self.cluster, len(self.rows) + 1, len(self.rows) + 1, self.branch
        )
        behind_s = 9 if self.second % 4 == 1 else 0  # the bucket's clock
        self.store.made[name] = format_time(self.second - behind_s)
        self.snapshots[name], self.taken_in[name] = list(self.rows), self.history

    def restore(self) -> None:
        """Another cluster goes on from a snapshot; rows without a value stand for a jump."""
        rows = self.rng.choice([[], *self.snapshots.values()])
        end = max(map(len, self.histories.values())) + 3 if self.raises_revisions else 0
        self.rows = [*rows, *((revision << 21, b"") for revision in range(len(rows) + 2, end))]
        self.replaced.append(self.history)
        self.cluster += 1
        self.floors[f"{self.cluster:x}"] = len(self.rows) + 1
        self.histories[self.history] = self.rows
        assert self.archive.begin(self.history)

    def rebuild_unheard(self) -> None:
        """The bucket is away from one rebuild to another one."""
        for _ in range(self.rng.randrange(1, 3)):
            self.begin_branch()
            self.tick()
            self.make_segment()
            self.tick()
        self.rebuild()

    def begin_branch(self) -> int:
        """The survivor has applied less than it has, or does not tell; return how many rows it has."""
        fewest = self.floors[f"{self.cluster:x}"] - 1
        count = self.rng.choice((len(self.rows), self.rng.randrange(fewest, len(self.rows) + 1)))
        self.rows = self.rows[:count]
        shared = self.rng.choice((0, count + 1, count + 1, self.rng.randrange(count + 2)))
        behind_s = 0 if self.is_clock_right else self.rng.choice((0, 99))
        self.branch = make_branch(self.branch, self.second - behind_s, shared)
        self.histories[self.history] = self.rows
        return count

    def rebuild(self) -> None:
        """The archiver of the survivor catches up."""
        count = self.begin_branch()
        assert self.archive.begin(self.history)
        end = find_end(self.archive.list_segments(self.history))
        if 0 < end <= count:
            self.archive.write_segment(self.history, *self.pack(end - 1))

    def lose_leader(self) -> None:
        """Its last changes wait on its machine."""
        home = self.homes / str(self.second)
        folder = home / SPOOL / self.history
        folder.mkdir(parents=True)
        name, data = self.make_segment()
        (folder / name).write_bytes(data)
        self.away.append((home, self.archive))
        self.tick()
        self.rebuild()

    def tick(self) -> None:
        self.second += 1
        self.had[self.second] = list(self.rows)
        self.history_at[self.second] = self.history

    def come_back(self) -> None:
        while self.away:
            make_archiver(*self.away.pop()).run()

    def join(self) -> None:
        """Archivers replace segments by one: also those that have not heard of a rebuild."""
        for history in self.histories:
            self.join_last(history)

    def join_last(self, history: str) -> None:
        names = sorted(self.store.list_names(f"app/changes/{history}"))
        names = [name for name in names if parse_name(name)][-self.rng.randrange(2, 9) :]
        if len(names) < 2:
            return
        before = self.archive.list_continued()
        self.homes.mkdir(exist_ok=True)
        for name in names:
            (self.homes / name).write_bytes(self.store.objects[f"app/changes/{history}/{name}"])
        with suppress(SegmentError):  # there is a gap between them
            Repository(self.store, "app").write_joined(
                history, (self.homes / name for name in names)
            )
            self.store.delete(f"app/changes/{history}/{name}" for name in names)
        after = self.archive.list_continued()
        assert [one.last_revision for one in after] == [one.last_revision for one in before]

    def miss_rebuild(self) -> None:
        """The leader's machine goes on with the rebuilt cluster; it never saw what was lost."""
        history, count = self.history, len(self.rows)
        if find_end(self.archive.list_segments(history)) != count + 1:
            return
        self.make_segment()
        self.tick()
        self.tick()
        self.rows = self.rows[:count]
        self.branch = make_branch(self.branch, self.second, count + 1)
        self.histories[self.history] = self.rows
        assert self.archive.begin(self.history)
        self.tick()
        segment = self.make_segment()
        for one in (history, self.history):
            self.archive.write_segment(one, *segment)
        self.strayed[history] = count + 1

    def change_key(self) -> None:
        self.has_changed_key = True
        self.key = self.rng.choice(("", f"the phrase of {self.second}"))

    def drop(self) -> None:
        before = self.archive.list_continued()
        end = ENDS_OF_COPIES[self.second % len(ENDS_OF_COPIES)]
        copy = f"app/changes/{self.history}{end}/{name_segment(2, 2)}"  # an operator's
        uploads = (f"app/{start}{self.second}.tar.gz" for start in ("upload-", "etcd-snapshot-9"))
        self.store.objects |= dict.fromkeys((copy, *uploads), b"")
        twins = [name.replace("/", "/scheduled/") for name in sorted(self.snapshots)[:KEPT]]
        self.store.objects |= dict.fromkeys(twins, b"")
        self.archive.prune_segments(self.history, Retention(KEPT))
        self.store.delete(twins)
        assert copy in self.store.objects
        kept = sorted(name for name in self.snapshots if "/kept-" not in name)[-KEPT:]
        left = {
            (one.base, one.history): one.last_revision for one in self.archive.list_continued()
        }
        for one in before:
            if one.base.snapshot_id in kept:
                assert left.get((one.base, one.history)) == one.last_revision

    def check(self, found: Restorable, folder: Path) -> None:
        folder.mkdir()
        stream_into(self.archive, found, folder)
        own, whole = self.snapshots[found.base.snapshot_id], self.histories[found.history]
        changes = History(folder, found.base.revision).rows(found.last_revision, *own[-1:])
        assert [*own, *changes] == whole[: found.last_revision - 1]
        if found.base.history == found.history:
            assert self.restore_to(Point(0, found.last_revision, found.base.snapshot_id))
            assert found.last_revision - 1 == len(whole)
        if parse_history(found.history).cluster == f"{self.cluster:x}":
            assert bool(found.ended_s) == (found.history != self.history)
        is_dated = found.base.history == found.history == name_history(1)
        if own and found.chain[0].first <= found.base.revision and not self.has_changed_key:
            made = self.seconds[own[-1]]
            assert Restorer(self.archive).has_changes_of(found, made) or not is_dated
            assert not Restorer(self.archive).has_changes_of(found, made + 1)

    def check_key(self, found: Restorable) -> None:
        """The part that is listed for a key ends exactly where that opens no more."""
        part = self.archive.cut_to_key(found)
        assert (part == found) == self.archive.has_key(found)
        if part.last_revision > part.base.revision:
            assert self.archive.has_key(part)
            assert self.archive.read_end(part).last == part.last_revision
            longer = replace(found, chain=found.chain[: len(part.chain) + 1])
            assert part == found or not self.archive.has_key(longer)

    def check_loss(self, found: Restorable, folder: Path) -> None:
        """An object is lost or damaged: a restore goes as far as the others reach, or says how far."""
        span = self.rng.choice(found.chain)
        name, objects = found.segments[span], dict(self.store.objects)
        self.store.objects[name] = self.rng.choice((b"", objects[name][:-1]))
        if span != found.chain[-1] and self.rng.random() < 0.3:
            del self.store.objects[name]
        left = self.archive.list_segments(found.history)
        usable = [
            other
            for other, one in left.items()
            if one != name and self.archive.has_key(replace(found, chain=(other,), segments=left))
        ]
        last = find_end(find_chain(usable, found.base.revision))
        folder.mkdir()
        if last < found.last_revision:
            rest = f"is revision {last}$"
            rest += "|alone restores that snapshot$" if last <= found.base.revision else ""
            with pytest.raises(BackupError, match=rest):
                stream_into(self.archive, found, folder, revision=found.last_revision)
        if last > found.base.revision:
            stream_into(self.archive, found, folder, revision=last)
            own = self.snapshots[found.base.snapshot_id]
            changes = History(folder, found.base.revision).rows(last, *own[-1:])
            assert [*own, *changes] == self.histories[found.history][: last - 1]
        self.store.objects = objects

    def restore_to(self, point: Point) -> list[Row] | None:
        """What the action restores; nothing if it refuses."""
        present = Present(self.branch, f"{self.cluster:x}", not self.raises_revisions)
        shutil.rmtree(changes := self.homes / "restored", ignore_errors=True)
        changes.mkdir(parents=True)
        try:
            found = Restorer(self.archive).choose(point, Retention(KEPT), present)
            revision = Restorer(self.archive).fetch_until(found, point, changes)
            history = History(changes, found.base.revision)
            history.demand(revision)
            own = self.snapshots[found.base.snapshot_id]
            return [*own, *history.rows(revision, *own[-1:])]
        except ArchiveError:
            return None

    def check_present(self) -> None:
        """Whatever came before: a new snapshot and its changes give the times after it."""
        for step in (self.take_snapshot, self.write, self.write):
            self.tick()
            step()
        if self.is_clock_right:
            assert self.restore_to(Point(self.second)) == self.had[self.second]

    def check_copy(self) -> None:
        """All objects get the time of a copy. Times stay right, and a named snapshot stays of use."""
        self.second += -self.second % 4
        self.check_present()
        self.store.made = dict.fromkeys(self.store.made, format_time(self.second + 9))
        for _ in range(POINTS * 4):
            self.check_point(self.draw_point())
        if self.is_clock_right:
            assert self.restore_to(Point(self.second)) == self.had[self.second]

    def draw_point(self) -> Point:
        """Times are asked for only where the clocks were right."""
        second = self.rng.choice((0, self.rng.choice(list(self.had)))) * self.is_clock_right
        revision = self.rng.randrange(1, max(map(len, self.histories.values())) + 3)
        named = self.rng.choice(("", self.rng.choice(["", *self.snapshots])))
        return Point(second, self.rng.choice((0, revision)) if second else revision, named)

    def check_point(self, point: Point) -> None:
        """A restore gives what the manual says, or refuses."""
        restored = self.restore_to(point)
        if restored is not None and point.revision:
            meant = self.list_meant(point)
            assert restored in [self.histories[one][: point.revision - 1] for one in meant]
        elif restored is not None:
            assert restored == self.had[point.second]

    def list_meant(self, point: Point) -> list[str]:
        """The histories that a revision may be taken from."""
        meant = self.history_at[point.second] if point.second else self.history
        cluster = parse_history(meant).cluster
        if not point.snapshot_id:
            is_former = self.raises_revisions and point.revision <= self.floors[cluster]
            return [meant, *(self.replaced if is_former else ())]
        taken_in = self.taken_in[point.snapshot_id]
        if not point.second:
            end = self.strayed.get(taken_in) or find_end(self.archive.list_segments(taken_in))
            return [taken_in] if point.revision <= end else list(self.histories)
        is_known = any(one.history == meant for one in self.archive.list_continued())
        is_own = cluster == parse_history(taken_in).cluster
        return [meant] if is_known and is_own else list(self.histories)


@pytest.fixture(autouse=True)
def _derive_keys_quickly(monkeypatch):
    monkeypatch.setattr(encryption, "SCRYPT_N", 2)


@long_after_first("seed", sorted({*list_seeds(SEEDS), *FAILED_ONCE}))
def test_what_is_called_restorable_is_the_history_of_its_snapshot(seed, tmp_path):
    story = Story(seed, tmp_path / "machines")
    steps = (story.write, story.take_snapshot, story.rebuild, story.change_key, story.drop)
    steps += (story.lose_leader, story.come_back, story.join, story.rebuild_unheard)
    steps += (story.miss_rebuild, story.restore)
    for step in story.rng.choices(steps, (6, 3, 1, 1, 1, 1, 1, 1, 0.5, 0.5, 0.7), k=STEPS):
        story.tick()
        step()
        for _ in range(POINTS):
            story.check_point(story.draw_point())
    story.come_back()
    story.join()
    for number, found in enumerate(story.archive.list_restorable()):
        if story.archive.has_key(found) and found.history not in story.strayed:
            story.check(found, tmp_path / str(number))
            story.check_loss(found, tmp_path / f"lost-{number}")
        story.check_key(found)
    story.check_present()
    story.check_copy()


@long_after_first("seed", list_seeds(SEEDS))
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
        story.archive.write_segment("1", *segment)
    (found,) = story.archive.list_restorable()
    stream_into(story.archive, found, tmp_path)
    for last in range(found.base.revision, found.last_revision + 1):
        with suppress(ArchiveError):
            restored = [*kept, *History(tmp_path, found.base.revision).rows(last, kept[-1])]
            assert restored in [rows[: last - 1] for rows in histories]


@long_after_first("seed", list_seeds(SEEDS // 4))
def test_what_has_waited_for_the_bucket_is_joined_in_parts(seed, tmp_path, monkeypatch):
    story = Story(seed, tmp_path)
    size_max = story.rng.randrange(300, 2000)
    monkeypatch.setattr(archiver, "JOINED_BYTES", size_max)
    story.take_snapshot()
    folder = tmp_path / SPOOL / story.history
    folder.mkdir(parents=True)
    segments = dict(story.make_segment() for _ in range(40))
    for name, data in segments.items():
        (folder / name).write_bytes(data)
    make_archiver(tmp_path, story.archive).run()
    assert len(story.store.objects) < len(segments)
    largest = max(map(len, segments.values()))
    assert max(map(len, story.store.objects.values())) < size_max + largest
    assert story.restore_to(Point(0, len(story.rows) + 1)) == story.rows


@long_after_first("seed", list_seeds(SEEDS // 2))
def test_a_time_that_the_clock_had_twice_is_refused_as_by_raftkvctl(seed, tmp_path):
    """That has the whole folder, whereas the charm fetches only up to the time."""
    story, whole = Story(seed, tmp_path / "machines"), tmp_path / "whole"
    whole.mkdir()
    story.take_snapshot()
    start, step_at = story.second, story.rng.randrange(8, 16)
    for number in range(20):
        story.second += -story.rng.randrange(1, 20) if number == step_at else 3
        name, data = story.make_segment()
        story.archive.write_segment(story.history, name, data)
        (whole / name).write_bytes(data)
    for second in range(start + 4, start + 60):
        try:
            meant = story.rows[: History(whole, 1).find_revision(second) - 1]
        except ArchiveError:
            meant = None
        assert story.restore_to(Point(second)) == meant


@long_after_first("seed", list_seeds(SEEDS // 4))
def test_a_leader_that_was_cut_off_hides_no_times_of_the_next_one(seed, tmp_path):
    """When it is back it archives all that it has missed, late and in larger segments."""
    story = Story(seed, tmp_path / "machines")
    story.write()
    steps = [story.write] * 12
    steps.insert(story.rng.randrange(6), story.take_snapshot)
    for step in (*steps, story.write):
        story.tick()
        step()
    points = [Point(second) for second in story.had]
    known = [story.restore_to(point) for point in points]
    assert any(known)
    story.tick()
    rows, cuts = story.rows, sorted(story.rng.sample(range(len(story.rows)), 3))
    for first, end in pairwise(cuts):
        story.rows = rows[:end]
        name, data = story.pack(first)
        if name not in story.store.list_names(f"app/changes/{story.history}"):
            story.archive.write_segment(story.history, name, data)
    for point, restored in zip(points, known, strict=True):
        assert restored is None or story.restore_to(point) == restored


def test_a_snapshot_dates_its_changes_although_they_are_archived_later(tmp_path):
    story = Story(0, tmp_path)
    story.make_segment()
    for step in (story.take_snapshot, story.tick, story.tick):
        story.tick()
        step()
    story.archive.write_segment(story.history, *story.pack(0))
    second = story.second
    story.tick()
    story.write()
    assert story.restore_to(Point(second)) == story.had[second]
