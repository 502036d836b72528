"""A store whose index is in the backend answers as one that has it in memory."""

from __future__ import annotations

import copy
import random

import pytest

from etcdwire.changes.rows import REVISION_SHIFT, key_of
from etcdwire.hot import encode_key_value
from raftkv.store import limits
from raftkv.store.large import LargeStore
from raftkv.store.mvcc import ROW_END, KeyValueStore, bounds_of, main_revision
from raftkv.store.txn import in_range
from tests.kit.rows import DictRows
from tests.kit.sweeps import SWEEP

KEYS = [b"", b"\0", b"a", b"a\0", b"a\0\1", b"a\1", b"a/1", b"b", b"\xff", b"x" * 200, b"x" * 201]
ENDS = [b"", b"\0", b"a\1", b"b", b"x" * 201, b"\xff\xff"]


class Pair:
    """The same changes in both, flushed at different moments."""

    def __init__(self, chance: random.Random) -> None:
        self.chance = chance
        self.rows = (DictRows(), DictRows())
        self.usual = KeyValueStore(self.rows[0])
        self.large: KeyValueStore = LargeStore(self.rows[1], 1, 0, 0, 0)

    @property
    def stores(self) -> tuple[KeyValueStore, KeyValueStore]:
        return self.usual, self.large

    def put(self) -> None:
        key, value = self.chance.choice(KEYS), self.chance.randbytes(3)
        for store in self.stores:
            store.begin()
            store.put(key, value, 0)
            store.commit()

    def delete(self) -> None:
        key, end = self.chance.choice(KEYS), self.chance.choice(ENDS)
        deleted = []
        for store in self.stores:
            store.begin()
            deleted.append(store.delete_range(key, end))
            store.commit()
        assert deleted[0] == deleted[1]

    def repeat(self) -> None:
        """Take over rows of another store, which had the same ones before."""
        before = DictRows()
        before.rows.update(self.usual.rows_from(0))
        other = KeyValueStore.load(before, self.usual.revision, 0)
        assert other.origins(b"", b"\0") == self.large.origins(b"", b"\0")
        for _ in range(3):
            other.begin()
            other.put(self.chance.choice(KEYS), b"repeated", 0)
            other.commit()
        rows = [(change.row_id, change.row) for change in other.changes]
        for store in self.stores:
            store.repeat(rows)

    def migrate(self) -> None:
        """Take over a row that does not follow on its key's last one, as ``etcdctl migrate`` leaves them."""
        chance, main = self.chance, self.usual.revision + 1
        created = chance.randint(1, main)
        version = 1 if created == main else chance.randint(1, 5)
        row = encode_key_value(chance.choice(KEYS), created, main, version, b"migrated", 0)
        for store in self.stores:
            store.repeat([(main << REVISION_SHIFT, row)])

    def flush(self, number: int | None = None) -> None:
        number = self.chance.randrange(2) if number is None else number
        store, rows = self.stores[number], self.rows[number]
        changes, store.changes = store.changes, []
        rows.rows.update((change.row_id, change.row) for change in changes)
        store.forget_flushed([change.row_id for change in changes])

    def release(self) -> None:
        self.chance.choice(self.stores).release_slice()

    def commit_early(self) -> None:
        """The view shows rows of which the store has not heard that they are committed."""
        for store, rows in zip(self.stores, self.rows, strict=True):
            rows.rows.update((change.row_id, change.row) for change in store.changes)

    def compact(self) -> None:
        if self.usual.compact_revision < self.usual.revision:
            revision = self.chance.randint(self.usual.compact_revision + 1, self.usual.revision)
            for store in self.stores:
                store.compact(revision)

    def forget(self) -> None:
        for number, store in enumerate(self.stores):
            self.flush(number)
            for row_id in store.forget_slice(self.chance.randint(1, 9)):
                del self.rows[number].rows[row_id]

    def reopen(self) -> None:
        """Open the large one again, or begin it anew from the other."""
        store, rows = self.large, self.rows[1]
        rows.rows.update((change.row_id, change.row) for change in store.changes)
        if self.chance.random() < 0.5:
            self.large = LargeStore(
                rows, store.revision, store.compact_revision, store.live_count, 0
            )
        else:
            rows.rows.clear()
            rows.rows.update(self.usual.rows_from(0))
            for change in self.usual.changes:
                del rows.rows[change.row_id]
            self.large = LargeStore.continuing(self.usual, rows)
            self.large._overlay = dict(self.large._overlay)
            self.large._recent = self.large._recent.copy()
            self.large._created = copy.deepcopy(self.large._created)
            self.large._deleted = copy.deepcopy(self.large._deleted)
            self.large.changes = self.large.changes.copy()

    def compare(self) -> None:
        chance = self.chance
        revision = chance.randint(0, self.usual.revision)
        if revision < self.usual.compact_revision:
            revision = 0
        key, end = chance.choice(KEYS), chance.choice(ENDS)
        kept = dict(self.usual.rows_from(0)).keys() & dict(self.large.rows_from(0)).keys()
        row_id = chance.choice(sorted(kept) or [0])

        def seen_by(store: KeyValueStore) -> list[object]:
            found = store.row_ids(key, end, revision)
            visible = [
                one for one in store.visible_from(key, end or b"\0", revision, 100) if one[1]
            ]
            assert store.keys_at_most(key, end) >= len(found)
            count, rest, steps_max = 0, key, chance.choice((1, 2, 9, 100))
            while end and rest is not None:
                more, rest = store.count_from(rest, end, revision, steps_max)
                count += more
            assert not end or count == len(found)
            first = store.compact_revision + 1  # a watch finds what it has missed either way
            start, stop = bounds_of(key, end)
            indexed = sorted(one[1] for one in store.versions_from(start, ROW_END, stop))
            assert [one for one in indexed if main_revision(one) >= first] == [
                one for one, row in store.history(first) if in_range(key_of(row), key, end)
            ]
            return [
                found,
                store.rows(found),
                visible,
                store.latest(key),
                store.numbers(key),
                store.origins(key, end),
                store.live_count,
                store.previous_id(key, row_id),
                row_id and store.is_visible(row_id, store.row(row_id), revision),
            ]

        assert seen_by(self.large) == seen_by(self.usual)
        if not any(store.has_garbage or store._committed for store in self.stores):
            below = chance.choice((ROW_END, row_id or 1))
            bound = None if end in (b"", b"\0") else end
            one, other = (list(store.versions_from(key, below, bound)) for store in self.stores)
            assert one == other


@pytest.mark.parametrize("seed", [444, *range(20 * SWEEP)])
def test_answers_are_those_of_an_index_in_memory(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    chance = random.Random(seed)
    monkeypatch.setattr(limits, "KEYS_COUNTED", chance.choice((1, 5, 2048)))
    monkeypatch.setattr(limits, "FORGET_STEP_BYTES", chance.choice((1, 100, 2048)))
    monkeypatch.setattr(limits, "RELEASED_ROWS", chance.choice((1, 2, 5000)))
    monkeypatch.setattr(limits, "BLOCK_KEYS", chance.choice((1, 2, 512)))
    monkeypatch.setattr(limits, "CHANGES_PER_REVISION", chance.choice((2, 3, 1 << 20)))
    monkeypatch.setattr(limits, "BLOCKS_COUNTED", chance.choice((1, 8)))
    monkeypatch.setattr(limits, "LOGGED_KEYS", chance.choice((1, 5, 1000)))
    monkeypatch.setattr(limits, "COUNT_BLOCK_ROWS", chance.choice((1, 2, 9)))
    pair = Pair(chance)
    steps = [pair.put] * 5 + [pair.delete, pair.flush, pair.compact, pair.repeat, pair.reopen]
    steps += [pair.commit_early, pair.release]
    steps += [pair.migrate] * (seed % 2)
    steps += [pair.forget] * 4
    for _ in range(150):
        chance.choice(steps)()
        pair.compare()
    while pair.usual.has_garbage or pair.large.has_garbage:
        pair.forget()
    while pair.usual.release_slice() or pair.large.release_slice():
        pair.compare()
    assert list(pair.large.rows_from(0)) == list(pair.usual.rows_from(0))
    pair.flush(1)
    while pair.large.release_slice():
        pair.compare()
    assert isinstance(pair.large, LargeStore)
    left = {key_of(row) for row in pair.rows[1].rows.values()}
    assert pair.large._unordered <= left, "what is deleted takes no memory"


@pytest.mark.parametrize("is_large", [False, True])
def test_compactions_that_follow_each_other_put_off_no_deletion(is_large: bool) -> None:
    rows = DictRows()
    store = LargeStore(rows, 1, 0, 0, 0) if is_large else KeyValueStore(rows)
    for number in range(300):
        store.begin()
        store.put(b"k%03d" % min(number, 199), b"", 0)  # the last one again and again
        store.commit()
        rows.rows.update((change.row_id, change.row) for change in store.changes)
        store.forget_flushed([change.row_id for change in store.changes])
        store.changes = []
        if number >= 200:  # ten steps are not enough to look at all
            for row_id in store.forget_slice(10):
                rows.rows.pop(row_id, None)
            store.compact(store.revision)
    assert len(rows.rows) < 250
