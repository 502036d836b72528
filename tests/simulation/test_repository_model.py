"""Real repositories in one storage, compared with a model of what their clusters wrote.

Saving, uploading, pruning and restoring are the shipped code. The clusters, the clock and the storage
are made up. Each planted bug is a fault that release 0.3.0 or 0.4.0 had.
"""

import io
import os
import re
import tempfile
from argparse import Namespace
from contextlib import redirect_stderr
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from etcdwire.changes.rows import key_of
from etcdwire.changes.segments import SegmentBuilder, make_link, name_segment, parse_name
from etcdwire.hot import encode_key_value, encode_tombstone
from etcdwire.messages import KeyValue
from etcdwire.protobuf import decode
from kvbackup import saving
from kvbackup.archiver import uploading
from kvbackup.archiver.report import SPOOL, read_uploaded
from kvbackup.errors import BackupError, RetiredKeyError
from kvbackup.repository import (
    forks,
    inventory,
    latest,
    layout,
    order,
    ownership,
    pruning,
    reading,
    writing,
)
from kvbackup.repository.histories import make_branch, name_history
from kvbackup.repository.planning import Point
from kvbackup.repository.repository import Repository
from kvbackup.repository.restoring import Restorer
from kvbackup.repository.retention import DAY_S, Retention
from kvbackup.storage import encryption
from kvbackup.storage.urls import Location
from kvclient.archive import ArchiveError
from kvclient.archive.chain import find_end
from kvclient.archive.times import format_time
from raftkv.bbolt.reader import Database
from raftkv.snapshot import live_rows
from raftkv.snapshot import restore as importing
from raftkv.snapshot.replay import read_rows
from raftkv.snapshot.source import database_bytes
from raftkvctl.offline.restore import replay
from raftkvctl.past import repositories
from raftkvctl.past.repositories import CATALOGUED
from tests.kit.memory_storage import FakeStore
from tests.kit.sweeps import SWEEP
from tests.simulation.test_verified_archives import save

pytestmark = pytest.mark.long

NAMES = ("etcd/staging", "etcd/scheduled", "etcd/daily", "etcd/changes", "etcd-2", "changes/etcd")
VERBS = ("write",) * 5 + ("save", "save_and_prune") * 2
VERBS += ("rotate", "rebuild", "replace_cluster", "lose", "fail_soon")
VERBS += ("restore_cluster", "undo", "save_with_wrong_clock", "save_lagging", "upload_late")
STEPS = st.lists(
    st.tuples(st.sampled_from((0, 0, 1)), st.sampled_from(VERBS), st.integers(0, 23)),
    min_size=10,
    max_size=30,
)
HOUR_S = 3600
BUMP = 10


class Store(FakeStore):
    """Has the clock, and fails one request when `fails_in` has counted down."""

    now_s = 1_800_000_000
    fails_in = 0

    def _count(self):
        self.fails_in -= 1
        if not self.fails_in:
            raise BackupError("the storage failed")

    def list_objects(self, *given):
        self._count()
        return super().list_objects(*given)

    def read_metadata(self, name):
        self._count()
        return super().read_metadata(name)

    def write(self, name, data):
        self._count()
        self.made[name] = format_time(self.now_s)
        super().write(name, data)

    def delete(self, names):
        for name in names:
            self._count()
            super().delete([name])


def reduce_rows(rows):
    last = {key_of(row[1]): row for row in rows}
    return sorted(row for row in last.values() if not row[0] & 1)


def make_archiver(repository, home):
    return uploading.Archiver(uploading.ArchiverOptions((), 1), repository, home, None)


@dataclass
class Life:
    """One history of a cluster. Revision 2 is its first row."""

    cluster_id: int
    branch: str = ""
    rows: list = field(default_factory=list)
    times: dict = field(default_factory=dict)

    @property
    def history(self):
        return name_history(self.cluster_id, self.branch)

    @property
    def revision(self):
        return len(self.rows) + 1

    def state(self, revision):
        return reduce_rows(self.rows[: revision - 1])


class Site:
    """A repository, the clusters that have written to it, and their operator."""

    def __init__(self, store, folder, home):
        self.store, self.folder, self.home = store, folder, home
        self.life = Life(1)  # equal flags give the neighbour the same ID
        self.lives = {"1": self.life}
        self.keys, self.snapshots, self.fails_in = [""], {}, 0
        self.is_whole = False
        """Whether the current state has a snapshot, and nothing was lost since."""
        self.former, self.archiver, self.has_lost = None, None, False
        self.uploaded = []
        """A second archiver has taken the same segments, and may upload them at any time."""
        home.mkdir()
        self._start()

    def _start(self):
        self.writer = Repository(self.store, self.folder, self.keys[-1])
        self.writer.adopt_key(is_new=True)
        self.archiver = make_archiver(self.writer, self.home)

    def _follow(self):
        """Do what the archiver's other thread does while its cluster answers."""
        (self.home / SPOOL / self.life.history).mkdir(parents=True, exist_ok=True)
        self.archiver._begin_at = (self.life.history, self.life.revision + 1)
        self.archiver._note(self.life.revision, self.store.now_s)

    def _attempt(self, work):
        """Do something that a storage error may cut short. Return whether it ended well."""
        self.store.fails_in, self.fails_in = self.fails_in, 0
        try:
            work()
        except BackupError as error:
            if "the storage failed" not in str(error):
                raise
            return False
        finally:
            self.store.fails_in = 0
        return True

    def fail_soon(self, number):
        self.fails_in = number + 1

    def write(self, number):
        life = self.life
        builder = SegmentBuilder(life.cluster_id, make_link(life.rows, life.revision))
        for at in range(number % 3 + 1):
            revision, key = life.revision + 1, b"key %d" % ((number + at) % 4)
            put = encode_key_value(key, 2, revision, 1, b"%d" % self.store.now_s, 0)
            row = (
                (revision << 21 | 1, encode_tombstone(key, revision))
                if number % 5 == 4
                else (revision << 21, put)
            )
            life.rows.append(row)
            life.times[revision] = self.store.now_s + at
            builder.add([row], life.times[revision])
        self._follow()
        path = Path(SPOOL, life.history, name_segment(builder.first, builder.last))
        self.uploaded.append((path, builder.finish({})))
        (self.home / path).write_bytes(self.uploaded[-1][1])
        if not self._attempt(self.archiver.flush):
            self.archiver.flush()

    def upload_late(self, number):
        if self.uploaded and not self.has_lost:
            path, data = self.uploaded[-1 - number % len(self.uploaded)]
            home = self.home / f"second-{self.store.now_s}"
            (home / path).parent.mkdir(parents=True)
            (home / path).write_bytes(data)
            make_archiver(Repository(self.store, self.folder, self.keys[-1]), home).flush()

    def snapshot(self, write):
        """What `save_snapshot` asks of a client."""
        save(self.home / "sent", self.life.rows, 0)
        write((self.home / "sent").read_bytes())

    def member_list(self):
        return [SimpleNamespace(member_id=1, is_learner=False)]

    def status(self):
        return SimpleNamespace(raft_term=2)

    def range(self, request):
        rows = (row for _, row in self.life.state(request.revision) if key_of(row) == request.key)
        return SimpleNamespace(kvs=[decode(KeyValue, row) for row in rows])

    def save(self, _, retention=None):
        before, said = set(self.store.objects), []
        self._attempt(
            lambda: saving.save_snapshot(self, self.writer, self.home, retention, said.append)
        )
        for name in filter(layout.is_snapshot, self.store.objects.keys() - before):
            self.snapshots[name] = (self.life, self.life.revision, retention is not None)
            self.is_whole = True
        for name in self.snapshots.keys() - self.store.objects.keys():
            assert f"Deleted {name}" in said, "a silent deletion"
            assert self.snapshots.pop(name)[2], "a manual snapshot was pruned"

    def save_with_wrong_clock(self, number):
        """A folder's times come from the same clock. Two wrong times in a row would pass for right."""
        self.fails_in = 0
        self.save(0)
        self.save_and_prune(number, 30 * DAY_S * (1 if number % 3 else -1))

    def save_lagging(self, number):
        """The charm saves what a member without a quorum has applied."""
        life = self.life
        own = [revision for one, revision, _ in self.snapshots.values() if one is life]
        if (revision := max(own, default=0) - 1 - number % 2) not in life.times:
            return
        save(self.home / "sent", life.rows[: revision - 1], 0)
        place = layout.format_place(life.cluster_id, revision, revision, life.branch)
        with (self.home / "sent").open("rb") as file:
            name = self.writer.choose_name(self.store.now_s)
            name = self.writer.add_snapshot(name, file, layout.Kind.MANUAL, place)
        self.snapshots[name] = (life, revision, False)

    def save_and_prune(self, number, error_s=0):
        retention = Retention(number % 2 + 1, number // 12 * 6 * HOUR_S)
        before, start_s = self.list_states(self.keys), self.store.now_s - retention.window_s
        ranks = {history: rank for rank, history in enumerate(self.lives)}
        ordered = sorted(
            self.snapshots,
            key=lambda name: (ranks[self.snapshots[name][0].history], self.snapshots[name][1]),
        )
        counted = ordered[-1:] if retention.count == 2 else []
        pairs = {one[:2] for one in before}
        newest = {
            life.cluster_id: name
            for life in self.lives.values()
            for name in ordered
            if (name, life.history) in pairs
        }
        newest.pop(self.life.cluster_id, None)
        self.store.now_s += error_s
        self.save(0, retention)
        self.store.now_s -= error_s
        after = self.list_states(self.keys)
        for name, history, revision in sorted(before - after):
            assert name not in (*counted, *newest.values()), "pruned against a promise"
            if self.lives[history].times.get(revision, 0) > start_s:
                assert any(one[1:] == (history, revision) for one in after), "pruned in the window"

    def rotate(self, number):
        self.keys.append(f"the key with number {number % 3}")
        retired, has_stopped = self.archiver, False
        self._start()
        try:
            retired.flush()
        except RetiredKeyError:
            has_stopped = True
        assert has_stopped == (self.keys[-1] != self.keys[-2]), "an archiver keeps a retired key"

    def rebuild(self, number):
        old = self.life
        shared = max(1, old.revision - number % 4)
        branch = make_branch(old.branch, self.store.now_s, shared)
        self._begin(Life(old.cluster_id, branch, old.rows[: shared - 1]))

    def replace_cluster(self, _, rows=()):
        self.former = self.life
        self._begin(Life(max(one.cluster_id for one in self.lives.values()) + 1, "", list(rows)))

    def restore_cluster(self, number):
        """Go back to a snapshot with a bump. Deletions of an unused key stand for the jump."""
        if not self.snapshots:
            return
        life, revision, _ = list(self.snapshots.values())[number % len(self.snapshots)]
        seen = repositories.find_highest_revision(self.folder)
        raised = revision + importing.choose_bump(revision, BUMP, seen)
        assert raised > max(one[2] for one in self.list_states(self.keys)), "a revision goes back"
        jump = range(revision + 1, raised + 1)
        rows = [(one << 21 | 1, encode_tombstone(b"unused", one)) for one in jump]
        self.replace_cluster(0, life.rows[: revision - 1] + rows)
        if number % 3:
            self.store.now_s += 60
            self.save(0)

    def undo(self, _):
        """Start the former cluster again."""
        if life := self.former:
            self.former = self.life
            self._begin(life)
            has_snapshot = any(one[0] is life for one in self.snapshots.values())
            self.is_whole = has_snapshot and not self.has_lost

    def _begin(self, life):
        self.life = self.lives[life.history] = life
        self.lives = dict(
            sorted(self.lives.items(), key=lambda one: one[1].cluster_id == life.cluster_id)
        )
        self.writer.begin(life.history)
        self._follow()
        self.archiver.flush()
        self.is_whole = False

    def lose(self, number):
        names = [*self.snapshots, *sorted(self.writer.list_segments(self.life.history).values())]
        if not names:
            return
        name, was_whole = names[-1 - number % len(names)], self.is_whole
        self.store.delete([name])
        self.is_whole, self.has_lost = False, True
        if self.snapshots.pop(name, None):
            assert name in self.restore(name)
        elif was_whole:
            with redirect_stderr(io.StringIO()) as said:
                result = self.restore(self.folder, Point(revision=self.life.revision))
            if "from an earlier cluster" in said.getvalue():
                end = find_end(self.writer.list_segments(self.life.history))
                assert end < self.life.revision, "another cluster fills a gap"
            elif result != self.life.state(self.life.revision):
                folder, _, file = name.rpartition("/")
                span = parse_name(file.removesuffix(".enc"))
                named = re.search(rf"segment with revision (\d+) in {folder}\b", result)
                assert named, result
                assert span.first <= int(named[1]) <= span.last, result

    def open(self, keys):
        return Repository(self.store, self.folder, old_keys=keys)

    def list_states(self, keys):
        """Return what the repository calls restorable: (snapshot, history, revision)."""
        reader = self.open(keys)
        return {
            (one.base.snapshot_id, one.history, revision)
            for one in map(reader.cut_to_key, reader.list_continued(CATALOGUED))
            if reader.has_key(one)
            for revision in range(one.base.revision, one.last_revision + 1)
        }

    def restore(self, url, point=None, keys=None, *, verifies=False):
        """Return the live rows as `raftkvctl` restores them, or its error."""
        files = []
        for key in filter(None, reversed(keys or self.keys)):
            (self.home / key).write_text(key)
            files.append(self.home / key)
        flags = Namespace(encryption_key_file=files[0] if files else None, old_key_file=files[1:])
        try:
            with repositories.open_backup(
                url, point or Point(), flags, self.home, verifies=verifies
            ) as backup:
                result = backup.scratch / "result"
                replay(backup.database, result, backup.continuation, compacts=True)
                with Database(result, database_bytes(result)) as database:
                    return reduce_rows(read_rows(database, None))
        except ArchiveError as error:
            return str(error)

    def check_latest(self):
        life, reader = self.life, self.open(self.keys)
        wanted = life.state(life.revision)
        if self.is_whole:
            result = self.restore(self.folder, verifies=True)
            if life.revision == 1 and "without v3 keys" in str(result):
                assert any(other.revision > 1 for other in self.lives.values())
                result = self.restore(result.rpartition("for that snapshot, use ")[2])
            assert result == wanted, "the latest state is wrong"
        elif self.snapshots and not self.has_lost:
            result = self.restore(self.folder, verifies=True)
            assert "no snapshot" in result or "without v3" in result or result == wanted, (
                "verify passes on an ended history"
            )
        uploaded = read_uploaded(self.home, life.history)
        try:
            latest.demand_uploaded(
                reader, Restorer(reader).choose(Point()), life.history, uploaded
            )
        except BackupError:
            assert not self.is_whole, "a drill fails without a reason"
            return
        if uploaded and not self.is_whole:
            result = self.restore(self.folder)
            assert isinstance(result, str) or result == wanted, "a drill passes on an older state"

    def check_all(self):
        assert {one.name for one in self.writer.list_snapshots()} == set(self.snapshots), (
            "a neighbour's snapshot"
        )
        for keys in (self.keys, self.keys[-1:]):
            for name, history, revision in sorted(self.list_states(keys))[::-3]:
                life = self.lives[history]
                if life is not self.snapshots[name][0]:
                    continue  # an ID means the snapshot's own history
                assert self.restore(name, Point(0, revision), keys) == life.state(revision)
        life, states = self.life, self.list_states(self.keys)
        for name, history, revision in sorted(states)[::-2]:
            if history == life.history and (name, history, revision - 1) in states:
                assert self.restore(self.folder, Point(0, revision)) == life.state(revision)
                is_dated = layout.read_second(name) <= life.times.get(revision, 0) or any(
                    span.first < revision <= span.last + 1
                    for span in self.writer.list_segments(history)
                )
                if is_dated and {revision - 1, revision} <= life.times.keys():
                    at = Point(life.times[revision])
                    assert self.restore(self.folder, at) == life.state(revision - 1)


def play(name, steps):
    store = Store()
    with tempfile.TemporaryDirectory() as home, pytest.MonkeyPatch.context() as patch:
        for module in (saving, forks, reading, writing, uploading):
            patch.setattr(module, "time", SimpleNamespace(time=lambda: store.now_s))
        patch.setattr(repositories, "locate", lambda url: Location(store, "", url))
        sites = [Site(store, "etcd", Path(home, "0")), Site(store, name, Path(home, "1"))]
        for at, verb, number in [(0, "save_and_prune", 0), *steps]:
            store.now_s += HOUR_S
            getattr(sites[at], verb)(number)
            sites[at].check_latest()
        for site in sites:
            site.check_latest()
            site.check_all()


@pytest.fixture(autouse=True)
def _borders(monkeypatch):
    monkeypatch.setattr(encryption, "SCRYPT_N", 2)
    monkeypatch.setattr(uploading, "JOINED", 3)
    monkeypatch.setattr(live_rows, "BUFFER_BYTES", 500)
    monkeypatch.setattr(os, "fsync", lambda _: None)
    monkeypatch.setattr(repositories, "raise_signals", lambda: None)
    monkeypatch.setattr(forks, "read_part", lambda _: SimpleNamespace(timeline=1))
    monkeypatch.setattr(saving, "_look", lambda site: (site.life.cluster_id, site.life.revision))


@settings(max_examples=25 * SWEEP)
@given(st.sampled_from(NAMES), STEPS)
def test_repositories_keep_their_promises(name, steps):
    play(name, steps)


@pytest.mark.parametrize("end", [("write",) * 7, ("write", "replace_cluster")])
def test_a_snapshot_that_a_rebuild_lost_does_not_replace_an_earlier_one(end):
    steps = [("write", 2), ("save_and_prune", 1), ("rebuild", 1), *((verb, 0) for verb in end)]
    steps.append(("save_and_prune", 0 if "replace_cluster" in end else 12))
    play("other", [(0, *step) for step in steps])


MIXED_UP = "latest state|neighbour|pruned|silent deletion|a drill"
"""A snapshot in the wrong repository breaks whichever promise is checked first."""
BUGS = {
    "the latest state is a snapshot alone": (
        repositories,
        "needs_changes",
        lambda _, point: point != Point(),
        "latest state",
    ),
    "a drill trusts the bucket's end": (
        latest,
        "demand_uploaded",
        lambda *_: None,
        "drill passes",
    ),
    "a repository owns all below it": (
        ownership.Survey,
        "find_home",
        lambda self, _: self._folder,
        MIXED_UP,
    ),
    "a name decides the repository": (
        ownership.Survey,
        "find_home",
        lambda _, name: layout.find_folder(name),
        MIXED_UP,
    ),
    "other clusters expire": (
        pruning,
        "select_needed",
        lambda *_: set(),
        "against a promise",
    ),
    "only one key reads": (
        repositories,
        "read_keys",
        lambda flags: [repositories.read_key(flags)],
        "another key",
    ),
    "the newest cluster is the latest": (
        inventory,
        "find_order",
        lambda ends, *_: order.Order(tuple(sorted({one[0] for one in ends}, reverse=True)), ends),
        "latest state|ended history",
    ),
    "names order the snapshots": (
        order.Order,
        "sort_bases",
        lambda _, bases: sorted(bases, key=lambda base: base.named_at, reverse=True),
        "latest state|pruned|ended history",
    ),
    "a bump counts from the restored revision": (
        repositories,
        "find_highest_revision",
        lambda _: 0,
        "a revision goes back",
    ),
    "verify accepts any history": (
        repositories,
        "demand_current",
        lambda *_: None,
        "ended history",
    ),
    "an archiver checks its key only once": (
        Repository,
        "demand_current_key",
        lambda _: None,
        "retired key",
    ),
}


@pytest.mark.parametrize("bug", BUGS)
def test_the_model_finds_a_planted_bug(bug, monkeypatch):
    *place, finding = BUGS[bug]
    monkeypatch.setattr(*place)

    @settings(max_examples=300, phases=[Phase.generate], report_multiple_bugs=False)
    @given(st.sampled_from(NAMES), STEPS)
    def search(name, steps):
        play(name, steps)

    with pytest.raises(AssertionError, match=finding):
        search()
