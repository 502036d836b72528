"""Writes, snapshots, rebuilds and new keys in any order: what is called restorable comes back right.

A seed is one story of a bucket. Each value is written once, so a mix of two histories shows.
"""

import random
from pathlib import Path

import pytest

from etcd_charm.cluster.interfaces.buckets import ENCRYPTED, format_place
from etcd_charm.workload.archives.store import ArchiveStore, Restorable
from etcd_charm.workload.backups import encryption
from etcdwire.changes.rows import Row
from etcdwire.changes.segments import SegmentBuilder, name_segment
from etcdwire.hot import encode_key_value
from kvclient.archive.folder import History
from kvclient.archive.times import format_time
from tests.unit.etcd_charm.fake_engine import FakeStore

SEEDS = 60
STEPS = 25
KEPT = 3


class Story:
    """A cluster, and its bucket."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.store = FakeStore()
        self.second = 1_800_000_000
        self.key = ""
        self.rows: list[Row] = []
        """The cluster's history; the first row has revision 2."""
        self.seconds: dict[Row, int] = {}
        self.has_changed_key = False
        self.snapshots: dict[str, tuple[list[Row], list[Row]]] = {}
        """The rows of each, and of the history that it is part of."""

    @property
    def archive(self) -> ArchiveStore:
        return ArchiveStore(self.store, "app", self.key)

    def write(self) -> None:
        builder = SegmentBuilder(1)
        for _ in range(self.rng.randrange(1, 4)):
            revision = len(self.rows) + 2
            value = encode_key_value(b"k", 2, revision, revision - 1, b"%d" % self.second, 0)
            self.rows.append((revision << 21, value))
            self.seconds[self.rows[-1]] = self.second
            builder.add(self.rows[-1:], self.second)
        self.archive.put("1", name_segment(builder.first, builder.last), builder.finish({}))

    def take_snapshot(self) -> None:
        name = f"app/etcd-snapshot-{self.second}.tar.gz{ENCRYPTED if self.key else ''}"
        self.store.objects[name] = b"".join(encryption.encrypt([b""], self.key, bytes(16)))
        self.store.places[name] = format_place(1, len(self.rows) + 1, len(self.rows) + 1)
        self.store.made[name] = format_time(self.second)
        self.snapshots[name] = (list(self.rows), self.rows)

    def rebuild(self) -> None:
        self.rows = self.rows[: self.rng.randrange(len(self.rows) + 1)]
        self.archive.set_aside(1, self.second)

    def change_key(self) -> None:
        self.has_changed_key = True
        self.key = self.rng.choice(("", f"the phrase of {self.second}"))

    def drop(self) -> None:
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
    story = Story(seed)
    steps = (story.write, story.take_snapshot, story.rebuild, story.change_key, story.drop)
    for step in story.rng.choices(steps, weights=(6, 3, 1, 1, 1), k=STEPS):
        story.second += 1
        step()
    for number, found in enumerate(story.archive.list_restorable()):
        if story.archive.has_key(found):
            story.check(found, tmp_path / str(number))
