"""A recovery window keeps what a restore to any time within it needs, and little more."""

import io
import random
from types import SimpleNamespace

import pytest

from etcdwire.changes.segments import name_segment
from kvbackup.repository import reading
from kvbackup.repository.layout import Kind, format_place, name_snapshot, read_second
from kvbackup.repository.repository import Repository
from kvbackup.repository.retention import DAY_S, Retention, list_expired_snapshots, parse_window
from kvbackup.storage import encryption
from tests.kit.memory_storage import FakeStore
from tests.kit.sweeps import SWEEP

START_S = 20_000 * DAY_S
STEP_S = 6 * 3600


def name(hour, kind=Kind.SCHEDULED):
    return f"app/{kind.value}/{name_snapshot(START_S + 3600 * hour)}".replace("//", "/")


@pytest.mark.parametrize(("text", "hours"), [("", 0), ("36h", 36), ("30d", 720), ("2w", 336)])
def test_windows(text, hours):
    assert parse_window(text) == 3600 * hours


@pytest.mark.parametrize("text", ["30", "0d", "-1d", "1.5d", "30 days", "3651d", "9" * 5000 + "d"])
def test_a_wrong_window_says_how_to_write_one(text):
    with pytest.raises(ValueError, match="such as 36h, 30d or 8w"):
        parse_window(text)


def test_hourly_snapshots_are_thinned_to_days_and_then_to_weeks():
    ids = set()
    for hour in range(50 * 24):
        ids.add(name(hour))
        expired = list_expired_snapshots(
            ids, "app", name(hour), Retention(7, 30 * DAY_S), lambda *_: True
        )
        ids.difference_update(expired)
    hours = sorted((read_second(one) - START_S) // 3600 for one in ids)
    assert hours[-7:] == list(range(1193, 1200))
    assert hours[:4] == [312, 480, 648, 816], "weeks begin at 144 + 168n, and the window at 479"
    assert hours[4:-7] == list(range(864, 1177, 24))


def test_without_a_window_the_count_keeps_its_meaning():
    ids = [name(0, Kind.MANUAL), *map(name, range(1, 11))]
    assert list_expired_snapshots(ids, "app", name(10), Retention(7)) == [
        name(1),
        name(2),
        name(3),
    ]


@pytest.mark.parametrize("seed", range(2 * SWEEP))
def test_no_revision_within_the_window_is_lost(seed, monkeypatch):
    """Gaps and new keys come at random, and the next snapshot may be of any kind."""
    monkeypatch.setattr(encryption, "SCRYPT_N", 2)
    chance, store, clock = random.Random(seed), FakeStore(), SimpleNamespace(now_s=0)
    clock.time = lambda: clock.now_s
    monkeypatch.setattr(reading, "time", clock)
    retention = Retention(chance.randint(1, 4), chance.randint(1, 6) * DAY_S)
    keys, restorable, has_base = ["the first key"], {}, False
    for step in range(1, 60):
        clock.now_s = START_S + step * STEP_S
        repository, revision = Repository(store, "app", keys[-1]), 10 * step
        if chance.random() < 0.8:
            kind = chance.choice([Kind.SCHEDULED] * 8 + [Kind.TRIGGERED, Kind.MANUAL])
            place = format_place(1, revision, revision)
            new = repository.add_snapshot(name_snapshot(clock.now_s), io.BytesIO(), kind, place)
            repository.prune_snapshots(new, retention)
            has_base = True
        repository.prune_segments("1", retention)
        trouble = chance.random()
        if trouble < 0.1:
            has_base = False
        else:
            repository.write_segment("1", name_segment(revision + 1, revision + 10), b"")
            restorable[clock.now_s] = (revision + 5, keys[-1]) if has_base else None
        if trouble > 0.93:
            keys, has_base = [*keys, f"key {step}"], False
    recent = [
        one for time_s, one in restorable.items() if time_s >= clock.now_s - retention.window_s
    ]
    for revision, key in filter(None, recent):
        repository = Repository(store, "app", key)
        found = map(repository.cut_to_key, repository.list_continued(retention))
        assert any(one.base.revision <= revision <= one.last_revision for one in found), revision
    assert sum("/scheduled/" in one for one in store.objects) < 20
    assert not any(name_segment(11, 20) in one for one in store.objects) or any(
        one.count("/") == 1 for one in store.objects
    ), "only a manual snapshot keeps old changes"
