"""A store returns the same results with either index."""

from __future__ import annotations

import copy
import random

import pytest

from etcdwire.changes.rows import REVISION_SHIFT, key_of
from etcdwire.hot import encode_key_value
from raftkv.store import limits
from raftkv.store.index import ROW_END, bounds_of, last_row_id
from raftkv.store.lmdb_index import LmdbIndex
from raftkv.store.mvcc import KeyValueStore, main_revision
from raftkv.store.txn import in_range
from tests.kit.rows import DictRows
from tests.kit.sweeps import SWEEP

KEYS = [b"", b"\0", b"a", b"a\0", b"a\0\1", b"a\1", b"a/1", b"b", b"\xff", b"x" * 200, b"x" * 201]
ENDS = [b"", b"\0", b"a\1", b"b", b"x" * 201, b"\xff\xff"]


def open_with_lmdb_index(rows, revision=1, compact_revision=0, live_count=0) -> KeyValueStore:
    store = KeyValueStore(rows, revision, compact_revision)
    store.use_lmdb_index(live_count, 0)
    return store


class Pair:
    """The same changes in both, flushed at different moments."""

    def __init__(self, chance: random.Random) -> None:
        self.chance = chance
        self.rows = (DictRows(), DictRows())
        self.memory = KeyValueStore(self.rows[0])
        self.lmdb = open_with_lmdb_index(self.rows[1])

    @property
    def stores(self) -> tuple[KeyValueStore, KeyValueStore]:
        return self.memory, self.lmdb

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

    def replay(self) -> None:
        """Take over rows of another store, which had the same ones before."""
        before = DictRows()
        before.rows.update(self.memory.rows.scan(0))
        other = KeyValueStore.load(before, self.memory.revision, 0)
        assert other.index.origins(b"", b"\0") == self.lmdb.index.origins(b"", b"\0")
        for _ in range(3):
            other.begin()
            other.put(self.chance.choice(KEYS), b"repeated", 0)
            other.commit()
        rows = [(change.row_id, change.row) for change in other.changes]
        for store in self.stores:
            store.replay(rows)

    def migrate(self) -> None:
        """Take over a row that does not follow on its key's last one, as ``etcdctl migrate`` leaves them."""
        chance, main = self.chance, self.memory.revision + 1
        created = chance.randint(1, main)
        version = 1 if created == main else chance.randint(1, 5)
        row = encode_key_value(chance.choice(KEYS), created, main, version, b"migrated", 0)
        for store in self.stores:
            store.replay([(main << REVISION_SHIFT, row)])

    def flush(self, number: int | None = None) -> None:
        number = self.chance.randrange(2) if number is None else number
        store, rows = self.stores[number], self.rows[number]
        changes, store.changes = store.changes, []
        rows.rows.update((change.row_id, change.row) for change in changes)
        store.mark_flushed([change.row_id for change in changes])

    def evict(self) -> None:
        self.chance.choice(self.stores).evict_flushed()

    def commit_early(self) -> None:
        """The view shows rows of which the store has not heard that they are committed."""
        for store, rows in zip(self.stores, self.rows, strict=True):
            rows.rows.update((change.row_id, change.row) for change in store.changes)

    def compact(self) -> None:
        if self.memory.compact_revision < self.memory.revision:
            revision = self.chance.randint(self.memory.compact_revision + 1, self.memory.revision)
            for store in self.stores:
                store.compact(revision)

    def prune(self) -> None:
        for number, store in enumerate(self.stores):
            self.flush(number)
            for row_id in store.compactor.prune(self.chance.randint(1, 9)):
                del self.rows[number].rows[row_id]

    def reopen(self) -> None:
        """Reopen the LMDB store, or switch a copy of the other store to LMDB."""
        store, rows = self.lmdb, self.rows[1]
        rows.rows.update((change.row_id, change.row) for change in store.changes)
        if self.chance.random() < 0.5:
            self.lmdb = open_with_lmdb_index(
                rows, store.revision, store.compact_revision, store.index.live_count
            )
        else:
            rows.rows.clear()
            rows.rows.update(self.memory.rows.scan(0))
            for change in self.memory.changes:
                del rows.rows[change.row_id]
            self.lmdb = store = copy.deepcopy(self.memory, {id(self.rows[0]): rows})
            store.use_lmdb_index(store.index.live_count, store.compactor.pruned_revision)

    def compare(self) -> None:
        chance = self.chance
        revision = chance.randint(0, self.memory.revision)
        if revision < self.memory.compact_revision:
            revision = 0
        key, end = chance.choice(KEYS), chance.choice(ENDS)
        kept = dict(self.memory.rows.scan(0)).keys() & dict(self.lmdb.rows.scan(0)).keys()
        row_id = chance.choice(sorted(kept) or [0])

        def seen_by(store: KeyValueStore) -> list[object]:
            found = store.row_ids(key, end, revision)
            visible = store.index.page(key, end or b"\0", revision, 100)
            assert store.keys_at_most(key, end) >= len(found)
            count, rest, steps_max = 0, key, chance.choice((1, 2, 9, 100))
            while end and rest is not None:
                more, rest = store.count_from(rest, end, revision, steps_max)
                count += more
            assert not end or count == len(found)
            first = store.compact_revision + 1  # a watch finds what it has missed either way
            start, stop = bounds_of(key, end)
            indexed = sorted(one[1] for one in store.index.versions(start, ROW_END, stop))
            assert [one for one in indexed if main_revision(one) >= first] == [
                one for one, row in store.history(first) if in_range(key_of(row), key, end)
            ]
            return [
                found,
                store.rows.get_many(found),
                visible,
                store.latest(key),
                store.index.revisions(key),
                store.index.origins(key, end),
                store.index.live_count,
                store.previous_id(key, row_id),
                row_id and store.index.find(key_of(store.rows.get(row_id)), last_row_id(revision)),
            ]

        assert seen_by(self.lmdb) == seen_by(self.memory)
        if not any(store.compactor.has_garbage or store.rows.evictable for store in self.stores):
            below = chance.choice((ROW_END, row_id or 1))
            bound = None if end in (b"", b"\0") else end
            one, other = (list(store.index.versions(key, below, bound)) for store in self.stores)
            assert one == other


@pytest.mark.parametrize("seed", [444, *range(20 * SWEEP)])
def test_lmdb_index_matches_memory_index(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    chance = random.Random(seed)
    monkeypatch.setattr(limits, "KEYS_COUNTED", chance.choice((1, 5, 2048)))
    monkeypatch.setattr(limits, "FORGET_STEP_BYTES", chance.choice((1, 100, 2048)))
    monkeypatch.setattr(limits, "RELEASED_ROWS", chance.choice((1, 2, 5000)))
    monkeypatch.setattr(limits, "BLOCK_KEYS", chance.choice((1, 2, 512)))
    monkeypatch.setattr(limits, "PROGRESS_KEYS", limits.BLOCK_KEYS)
    monkeypatch.setattr(limits, "CHANGES_PER_REVISION", chance.choice((2, 3, 1 << 20)))
    monkeypatch.setattr(limits, "BLOCKS_COUNTED", chance.choice((1, 8)))
    monkeypatch.setattr(limits, "LOGGED_KEYS", chance.choice((1, 5, 1000)))
    monkeypatch.setattr(limits, "COUNT_BLOCK_ROWS", chance.choice((1, 2, 9)))
    pair = Pair(chance)
    steps = [pair.put] * 5 + [pair.delete, pair.flush, pair.compact, pair.replay, pair.reopen]
    steps += [pair.commit_early, pair.evict]
    steps += [pair.migrate] * (seed % 2)
    steps += [pair.prune] * 4
    for _ in range(150):
        chance.choice(steps)()
        pair.compare()
    while pair.memory.compactor.has_garbage or pair.lmdb.compactor.has_garbage:
        pair.prune()
    while pair.memory.evict_flushed() or pair.lmdb.evict_flushed():
        pair.compare()
    assert list(pair.lmdb.rows.scan(0)) == list(pair.memory.rows.scan(0))
    pair.flush(1)
    while pair.lmdb.evict_flushed():
        pair.compare()
    assert isinstance(pair.lmdb.index, LmdbIndex)
    left = {key_of(row) for row in pair.rows[1].rows.values()}
    assert pair.lmdb.index._long_keys <= left, "what is deleted takes no memory"


@pytest.mark.parametrize("uses_lmdb", [False, True])
def test_frequent_compactions_do_not_starve_pruning(uses_lmdb: bool) -> None:
    rows = DictRows()
    store = open_with_lmdb_index(rows) if uses_lmdb else KeyValueStore(rows)
    for number in range(300):
        store.begin()
        store.put(b"k%03d" % min(number, 199), b"", 0)  # the last one again and again
        store.commit()
        rows.rows.update((change.row_id, change.row) for change in store.changes)
        store.mark_flushed([change.row_id for change in store.changes])
        store.changes = []
        if number >= 200:  # ten steps are not enough to look at all
            for row_id in store.compactor.prune(10):
                rows.rows.pop(row_id, None)
            store.compact(store.revision)
    assert len(rows.rows) < 250
