"""How much history there is, and how much of it goes early."""

import random

import pytest

from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.upkeep.auto_compaction import Mode
from raftkv.store.upkeep.early_compaction import (
    RECENT_MS,
    RecentWrites,
    Retention,
    choose_revision,
)
from raftkv.store.upkeep.history_size import HistorySize, count_stored_bytes
from raftkv.watch.change_readers import ChangeReaders

PAGE = 4096


def put(store, key, size=3000):
    store.begin()
    store.put(key, bytes(size), 0)
    store.commit()


def measure(history, store):
    while not history.measure(store.revision):
        pass
    return history


def make_history(pages):
    """Revision n + 2 makes the nth page of history."""
    store = KeyValueStore(NoRows())
    for _ in range(pages + 1):
        put(store, b"k")
    return measure(HistorySize(store), store)


@pytest.mark.parametrize("seed", range(3))
def test_the_size_is_what_a_compaction_frees(seed):
    chance, store = random.Random(seed), KeyValueStore(NoRows())
    history = HistorySize(store)
    for _ in range(1500):
        key = b"%d" % chance.randrange(30)
        if chance.random() < 0.1:
            store.begin()
            store.delete_range(key, key + b"9")
            store.commit()
        else:
            put(store, key, chance.choice([0, 100, 3000, 20_000]))
        if chance.random() < 0.05:
            history.measure(store.revision)
    put(store, b"last")
    size = measure(history, store).size_bytes

    def compact(revision):
        store.compact(revision)
        return sum(
            count_stored_bytes(len(store.rows.get(one))) for one in store.compactor.prune(10**6)
        )

    freed = compact(history.find_revision(size // 2))
    assert freed == pytest.approx(size / 2, rel=0.03)
    assert measure(history, store).size_bytes == pytest.approx(size - freed, rel=0.001)
    assert freed + compact(store.revision) == size
    assert measure(history, store).size_bytes == 0


def test_what_is_not_measured_yet_is_taken_to_resemble_the_rest():
    store = KeyValueStore(NoRows())
    for _ in range(1000):
        put(store, b"k")
    history = HistorySize(store)
    assert not history.measure(store.revision)
    assert history.estimate_bytes(store.revision) == pytest.approx(1000 * PAGE, rel=0.1)


@pytest.mark.parametrize(
    ("live", "history", "needed", "kept"),
    [
        (10, 74, 0, 74),
        (10, 75, 0, 50),
        (10, 90, 13, 80),
        (10, 90, 1, 90),
        (10, 99, 1, 99),
        (10, 100, 1, 80),
        (10, 200, 0, 50),
        (100, 8, 0, 5),
        (110, 50, 0, 50),
    ],
)
def test_the_oldest_history_goes_as_far_as_that_relieves_a_quota_of_110(
    live, history, needed, kept
):
    assert count_kept(live, history, needed, make_recent(1000, 30)) == kept


def make_recent(after_revision, pages):
    recent = RecentWrites()
    recent.follow(0, after_revision, 0)
    recent.follow(RECENT_MS, 1000, pages * PAGE)
    return recent


def count_kept(live, history, needed, recent):
    used = (live + history) * PAGE
    revision = choose_revision(make_history(history), used, 110 * PAGE, needed, recent)
    return history - max(revision - 2, 0)


@pytest.mark.parametrize(("history", "growth"), [(86, 0), (109, 0), (86, 23)])
def test_nothing_goes_while_no_write_is_at_risk(history, growth):
    assert count_kept(0, history, 0, make_recent(1000, growth)) == history


def test_recent_history_stays_until_the_quota_is_full():
    assert count_kept(10, 99, 0, make_recent(12, 89)) == 89
    assert count_kept(10, 100, 0, make_recent(12, 90)) == 80
    assert not choose_revision(make_history(99), 109 * PAGE, 110 * PAGE, 0, make_recent(2, 99))


def test_writes_are_recent_for_five_minutes():
    recent, found = RecentWrites(), {}
    for second in range(400):
        recent.follow(second * 1000, *((7, 100) if second < 60 else (9, 500)))
        found[second] = recent.after_revision, recent.growth_bytes
    assert [found[second] for second in (299, 359, 360)] == [(0, 400), (7, 400), (9, 0)]


def test_a_retention_lets_revisions_go_by_age_or_by_number():
    by_age, by_number = Retention(Mode.PERIODIC, 1000), Retention(Mode.REVISION, 10)
    for now_ms in range(0, 1501, 50):
        assert now_ms > 1000 or not by_age.expired
        by_age.follow(now_ms, now_ms + 1)
        by_number.follow(now_ms, now_ms + 1)
    assert (by_age.expired, by_number.expired) == (501, 1491)


def test_a_reader_that_stalls_keeps_its_position_beside_one_that_goes_on():
    readers = ChangeReaders()
    for revision, following in ((100, 110), (10, 20), (110, 120), (120, 120), (120, 120)):
        readers.note(revision)
        readers.note_answer(revision, following)
    assert readers.list_needed(10) == [10, 120]
    assert readers.list_needed(11) == [120]


def test_readers_at_the_same_revision_have_a_position_each():
    readers = ChangeReaders()
    for revision in (10, 10, 11, 12, 13):
        readers.note(revision)
        readers.note_answer(revision, revision + 1)
    assert readers.list_needed(0) == [10, 13]
    readers.note(50)
    readers.note(11)
    assert readers.list_needed(0) == [11, 13, 50]
