"""The latest state is the one that was written last, whatever names and clocks say."""

import io
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from etcdwire.changes.segments import SegmentBuilder, name_segment
from etcdwire.hot import encode_key_value
from kvbackup.archiver.uploading import Archiver, ArchiverOptions
from kvbackup.errors import BackupError, RetiredKeyError
from kvbackup.repository.catalogue import Present
from kvbackup.repository.latest import demand_current, list_doubts
from kvbackup.repository.layout import Kind, format_place, name_snapshot
from kvbackup.repository.planning import Point
from kvbackup.repository.repository import LOOKED_AT, NEWEST, Repository
from kvbackup.repository.restoring import Restorer
from kvbackup.repository.retention import DAY_S, Retention
from kvbackup.storage import encryption
from kvclient.archive.times import format_time
from raftkv.snapshot.restore import choose_bump
from tests.kit.memory_storage import FakeStore
from tests.unit.etcd_charm.reconcile.actions.test_archives import KEY, NOON

BILLION = 10**9
MONTH_S = 30 * DAY_S
RECORD = "app/changes/writers/order"


class Writer:
    """Writes to the repository `app`. Each write takes a minute."""

    def __init__(self):
        self.store, self.now_s = FakeStore(), NOON
        self.repository = Repository(self.store, "app")

    def save(self, cluster, revision, error_s=0, kind=Kind.SCHEDULED):
        self.now_s += 60
        name, place = name_snapshot(self.now_s + error_s), format_place(cluster, *[revision] * 2)
        name = self.repository.add_snapshot(name, io.BytesIO(b"%d" % revision), kind, place)
        self.store.made[name] = format_time(self.now_s)
        return name

    def archive(self, cluster, first, last, error_s=0):
        self.now_s += 60
        builder, name = SegmentBuilder(cluster), name_segment(first, last)
        for revision in range(first, last + 1):
            row = encode_key_value(b"k", 2, revision, 1, b"v", 0)
            builder.add([(revision << 21, row)], self.now_s + error_s)
        self.repository.claim(f"{cluster:x}", last)
        self.repository.write_segment(f"{cluster:x}", name, builder.finish({}))
        self.store.made[f"app/changes/{cluster:x}/{name}"] = format_time(self.now_s)

    def undo_a_restore(self, error_s=0):
        """Return a snapshot of the first cluster, and one of the abandoned cluster."""
        first = self.save(1, 4)
        self.archive(1, 5, 9)
        abandoned = self.save(2, BILLION + 4)
        self.archive(2, BILLION + 5, BILLION + 54)
        self.archive(1, 10, 30, error_s)
        return first, abandoned

    def choose(self, **point):
        return Restorer(self.repository).choose(Point(**point))


@pytest.fixture
def writer(monkeypatch):
    monkeypatch.setattr(encryption, "SCRYPT_N", 2)
    return Writer()


@pytest.mark.parametrize("error_s", [0, -MONTH_S])
def test_after_an_undone_restore_the_first_cluster_is_the_latest(writer, error_s):
    ids = writer.undo_a_restore(error_s)
    assert writer.choose().last_revision == 30
    assert tuple(one.name for one in writer.repository.list_snapshots()) == ids


def test_times_and_revisions_find_the_cluster_that_had_them(writer):
    first, abandoned = writer.undo_a_restore()
    chosen = [writer.choose(second=NOON + second).history for second in (61, 121, 181, 240, 301)]
    assert chosen == ["1", "1", "2", "2", "1"]
    with pytest.raises(
        BackupError, match=f"cannot tell.*{first}.*revision {BILLION + 54}.*{abandoned}"
    ):
        writer.choose(second=NOON + 241)
    assert writer.choose(second=NOON + 241, snapshot_id=first).history == "1"
    assert writer.choose(second=writer.now_s).history == "1", "just before its first new write"
    assert [writer.choose(revision=one).history for one in (20, BILLION + 20)] == ["1", "2"]


def test_a_time_before_a_restored_clusters_first_snapshot_is_refused(writer):
    first = writer.save(1, 4)
    writer.archive(1, 5, 9)
    writer.archive(2, BILLION + 10, BILLION + 12)
    during_s = writer.now_s + 1
    writer.save(2, BILLION + 12)
    writer.archive(1, 10, 30)
    with pytest.raises(BackupError, match=f"cluster 2 took the writes.*{first}"):
        writer.choose(second=during_s)
    assert writer.choose(second=during_s, snapshot_id=first).history == "1"


def test_no_other_cluster_fills_a_gap(writer):
    for cluster, first in ((1, 2), (2, 5)):
        writer.save(cluster, 1)
        writer.archive(cluster, first, 9)
    assert writer.choose(revision=7).history == "2"


@pytest.mark.parametrize(
    "record",
    [b"", b"[]", b'{"version": 2}', b'{"version": 1, "histories": [["2", 0], ["1", 9]]}'],
    ids=["empty", "damaged", "newer", "outdated"],
)
def test_without_a_usable_record_clocks_that_agree_decide(writer, record):
    writer.undo_a_restore()
    writer.store.objects[RECORD] = record
    assert writer.choose().last_revision == 30
    for number, name in enumerate(sorted(writer.store.made)):
        writer.store.made[name] = format_time(NOON + DAY_S + number)
    assert writer.choose().last_revision == 30, "a copy has new times"


def test_clocks_that_disagree_leave_the_choice_to_the_operator(writer):
    first, abandoned = writer.undo_a_restore(-MONTH_S)
    writer.store.delete([RECORD])
    writer.repository.claim("3", 1)
    with pytest.raises(
        BackupError, match=f"(?s)cannot tell.*restore {abandoned}.*restore {first}"
    ):
        writer.choose()
    assert Restorer(writer.repository).choose(Point(), present=Present("", "1")).history == "1"
    assert writer.save(1, 30) == writer.choose().base.snapshot_id


@pytest.mark.parametrize(("silent_s", "latest"), [(0, "2"), (600, "1")])
def test_only_an_archiver_whose_cluster_answers_makes_it_current(
    writer, tmp_path, silent_s, latest
):
    writer.undo_a_restore()
    archiver = Archiver(ArchiverOptions((), 1), writer.repository, tmp_path, None)
    (tmp_path / "changes/2").mkdir(parents=True)
    archiver._begin_at = ("2", BILLION + 55)
    archiver._note(BILLION + 54, int(time.time()) - silent_s)
    archiver.flush()
    assert writer.choose().history == latest


@pytest.mark.parametrize("error_s", [MONTH_S, -MONTH_S])
@pytest.mark.parametrize("writes", [0, 1], ids=["only users or v2 keys change", "v3 keys change"])
def test_a_wrong_clock_changes_neither_the_latest_state_nor_pruning(writer, error_s, writes):
    ids = []
    for number, error in enumerate((0, error_s, 0, 0, 0)):
        ids.insert(0, writer.save(1, 5 + number * writes, error))
        writer.repository.prune_snapshots(ids[0], Retention(2))
        assert writer.choose().base.snapshot_id == ids[0]
        assert [one.name for one in writer.repository.list_snapshots()] == ids[:2]


def test_a_snapshot_with_an_early_name_is_found_among_many(writer):
    for revision in range(2, LOOKED_AT + 5):
        writer.save(1, revision, kind=Kind.MANUAL)
    assert writer.save(1, 99, -MONTH_S, Kind.MANUAL) == writer.choose().base.snapshot_id


def test_one_wrong_clock_does_not_empty_the_recovery_window(writer):
    ids, week = [writer.save(1, day, day * DAY_S) for day in (1, 2, 3)], Retention(1, 7 * DAY_S)
    assert writer.repository.prune_snapshots(writer.save(1, 4, MONTH_S), week) == []
    assert writer.repository.prune_snapshots(writer.save(1, 5, MONTH_S), week) == ids[:2]


def test_a_time_is_restored_from_a_snapshot_that_is_dated_ahead(writer):
    ahead = writer.save(1, 4, MONTH_S)
    writer.store.made[ahead] = format_time(NOON + MONTH_S)
    writer.archive(1, 5, 9)
    writer.archive(1, 10, 12)
    assert writer.choose(second=writer.now_s).base.snapshot_id == ahead


def test_a_lagging_snapshot_displaces_nothing_and_gets_a_warning(writer):
    good, lagging = writer.save(1, 9), writer.save(1, 5)
    assert writer.repository.prune_snapshots(lagging, Retention(1)) == []
    assert writer.choose().base.snapshot_id == good
    (doubt,) = list_doubts(writer.repository, writer.choose(), NEWEST)
    assert doubt.startswith(f"{lagging} has a later time but an earlier revision")


@pytest.mark.parametrize("history", [f"1-{NOON}-0-0", "2"])
def test_an_ended_history_restores_with_a_warning_but_fails_verification(writer, history):
    repository, saved = writer.repository, writer.save(1, 9)
    repository.begin(history)
    repository.claim(history, 5)
    with pytest.raises(BackupError, match=f"current history has no snapshot.*use {saved}"):
        demand_current(repository, writer.choose())
    assert "has no snapshot" in next(list_doubts(repository, writer.choose(), NEWEST))


def test_two_writers_agree_on_the_next_branch(writer):
    writer.repository.begin(f"1-{NOON}-0-0")
    assert writer.repository.choose_next_branch(1, "") == f"{NOON}-0-0"
    assert writer.repository.choose_next_branch(1, f"{NOON}-0-0").endswith(f"-{NOON}-0")


def test_the_highest_revision_outlives_its_objects(writer):
    writer.undo_a_restore()
    retention = Retention(1, keeps_other_clusters=False)
    writer.repository.prune_snapshots(writer.save(1, 30), retention)
    writer.repository.prune_segments("1", retention)
    assert not writer.repository.list_segments("2")
    assert writer.repository.find_highest_revision() == BILLION + 54


@given(st.integers(1, 10**4), st.integers(1, 100), st.integers(0, 10**4))
def test_a_bump_leads_beyond_every_seen_revision(revision, step, seen):
    assert revision + choose_bump(revision, step, seen) > max(revision, seen) + step // 2
    assert choose_bump(revision, step, 0) == step


def test_changes_between_the_restores_of_two_machines_do_not_change_the_bump():
    assert {choose_bump(4, BILLION, BILLION + more) for more in (0, 54, 10**6)} == {2 * BILLION}


@pytest.mark.parametrize(("old", "new"), [(KEY, KEY * 2), ("", KEY), (KEY, "")])
def test_no_snapshot_is_uploaded_under_a_retired_key(writer, old, new):
    writer.repository = Repository(writer.store, "app", old)
    writer.repository.adopt_key(is_new=False)
    Repository(writer.store, "app", new).adopt_key(is_new=bool(old))
    with pytest.raises(RetiredKeyError, match="the key of app has changed"):
        writer.save(1, 5)
    assert not writer.repository.list_snapshots()
