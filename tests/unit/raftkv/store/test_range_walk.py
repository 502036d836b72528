"""A range in steps says what a range at once says, whatever is written in between."""

from __future__ import annotations

import gc
import random

import pytest

from etcdwire.messages import RangeRequest, SortOrder, SortTarget
from raftkv.store import limits
from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.range_walk import walk
from raftkv.store.ranges import LargeAnswerError, answer_range
from tests.kit.rows import DictRows


def write(store: KeyValueStore, chance: random.Random, count: int) -> None:
    for _ in range(count):
        key = b"k%04d" % chance.randrange(3000)
        store.begin()
        if chance.random() < 0.2:
            store.delete_range(key, b"")
        else:
            head = b"same" * 16 * (chance.random() < 0.5)
            store.put(key, head + chance.randbytes(chance.randrange(50)), 0)
        store.commit()
    store.changes = []


REQUESTS = [
    RangeRequest(b"k", b"l"),
    RangeRequest(b"k1", b"k2"),
    RangeRequest(b"\0", b"\0"),
    RangeRequest(b"k0500", b"\0", 7),
    RangeRequest(b"k", b"l", 100000),
    RangeRequest(b"k", b"l", keys_only=True),
    RangeRequest(b"k", b"l", count_only=True),
    RangeRequest(b"k", b"l", 3, count_only=True),
    RangeRequest(b"k", b"l", revision=2000),
    RangeRequest(b"z", b"\0"),
    RangeRequest(b"k", b"l", min_mod_revision=1000, max_mod_revision=3000),
    RangeRequest(b"k", b"l", 9, min_create_revision=500, max_create_revision=3500),
    RangeRequest(b"k", b"l", count_only=True, min_mod_revision=1000),
    RangeRequest(b"k", b"l", min_mod_revision=100_000),
    *(
        RangeRequest(b"k", b"l", limit, sort_order=order, sort_target=target)
        for limit in (0, 5)
        for order in SortOrder
        for target in SortTarget
    ),
]


@pytest.mark.long
@pytest.mark.parametrize("request_", REQUESTS, ids=repr)
def test_walked_is_answered(request_: RangeRequest) -> None:
    chance = random.Random(7)
    store = KeyValueStore(NoRows())
    write(store, chance, 4000)
    wanted = answer_range(store, request_)
    walked = walk(store, request_)
    while not walked.measure(97, 2000):
        write(store, chance, 5)
    pieces = []
    for piece in walked.pieces(20, 1000):
        write(store, chance, 5)
        pieces.append(piece)
    assert b"".join(pieces) + walked.tail == wanted
    assert sum(map(len, pieces)) == walked.size_bytes
    walked.close()


@pytest.mark.parametrize("merged_runs", [1, 3])
def test_groups_of_runs_keep_the_order(merged_runs, monkeypatch):
    monkeypatch.setattr(limits, "MERGED_RUNS", merged_runs)
    store = KeyValueStore(NoRows())
    write(store, random.Random(7), 150)
    for request in (one for one in REQUESTS if not one.revision):
        walked = walk(store, request)
        while not walked.measure(50, 2000):
            pass
        assert b"".join(walked.pieces(20, 1000)) + walked.tail == answer_range(store, request)


def test_sorted_keys_give_the_garbage_collector_little_to_track():
    store = KeyValueStore(NoRows())
    write(store, random.Random(7), 4000)
    gc.collect()
    before = len(gc.get_objects())
    walked = walk(store, RangeRequest(b"k", b"l", sort_target=SortTarget.VALUE))
    while walked.count < 1500:
        walked.measure(1000, 1 << 20)
    gc.collect()
    assert len(gc.get_objects()) - before < 150


def test_equal_long_values_are_not_read_to_be_compared(monkeypatch: pytest.MonkeyPatch) -> None:
    store = KeyValueStore(NoRows())
    for number in range(2000):
        store.begin()
        store.put(b"k%04d" % (number * 7 % 2000), bytes(300), 0)
        store.commit()
    reads: list[int] = []
    read = store.rows.get
    monkeypatch.setattr(store.rows, "get", lambda i: reads.append(i) or read(i))
    walked = walk(store, RangeRequest(b"k", b"l", sort_target=SortTarget.VALUE))
    while not walked.measure(100, 1 << 20):
        pass
    assert len(reads) == 2 * 2000, "once to be looked at, once to be measured"


def test_large_values_do_not_have_their_keys_looked_up_again_and_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    store = KeyValueStore(NoRows())
    store.begin()
    for number in range(2000):
        store.put(b"k%04d" % number, bytes(1000), 0)
    store.commit()
    request = RangeRequest(b"k", b"l")
    wanted = answer_range(store, request)
    looked_up: list[int] = []
    find = store.index.page
    monkeypatch.setattr(
        store.index, "page", lambda *span: looked_up.append(span[-1]) or find(*span)
    )
    walked = walk(store, request)
    while not walked.measure(1000, 10_000):
        pass
    assert b"".join(walked.pieces(250, 10_000)) + walked.tail == wanted
    assert sum(looked_up) < 3 * 2000


def forget_all(store: KeyValueStore, rows: DictRows) -> None:
    while store.compactor.has_garbage:
        for row_id in store.compactor.prune(7):
            rows.rows.pop(row_id, None)


@pytest.mark.parametrize("seed", range(10))
def test_a_slow_walk_holds_up_no_compaction(seed: int) -> None:
    chance = random.Random(seed)
    rows = DictRows()
    store = KeyValueStore(rows)
    write(store, chance, 300)
    request = RangeRequest(b"k", b"l", sort_target=chance.choice(list(SortTarget)))
    wanted = answer_range(store, request)
    slow = walk(store, request)
    for _ in range(3):
        write(store, chance, 100)
        rows.rows.update(store.rows.overlay)
        store.mark_flushed(list(store.rows.overlay))
        store.compact(chance.randrange(store.compact_revision + 1, store.revision + 1))
        slow.measure(20, 2000)
        forget_all(store, rows)
    while not slow.measure(20, 2000):
        pass
    assert b"".join(slow.pieces(20, 1000)) + slow.tail == wanted
    held_count = len(rows.rows)
    slow.close()
    slow.close()
    forget_all(store, rows)
    assert len(rows.rows) <= held_count
    again = KeyValueStore.load(rows, store.revision, store.compact_revision)
    forget_all(again, rows)
    for one in (again, store):
        assert {i for ids in one.index._histories.values() for i in ids[2:]} == rows.rows.keys()
    assert answer_range(again, request) == answer_range(store, request)


def test_rows_are_the_same_wherever_they_are() -> None:
    view = DictRows()
    store = KeyValueStore(view)
    write(store, random.Random(5), 2000)
    request = RangeRequest(b"k", b"l")
    expected = answer_range(store, request)
    for row_id in sorted(store.rows.overlay)[::3]:
        view.rows[row_id] = store.rows.get(row_id)
    store.mark_flushed(list(view.rows))
    assert answer_range(store, request) == expected
    assert answer_range(store, request, 1 << 30) == expected
    for row_id in sorted(store.rows.overlay):
        view.rows[row_id] = store.rows.get(row_id)
    store.mark_flushed(list(view.rows))
    assert answer_range(store, request, 1 << 30) == expected


def test_a_row_that_is_missing_is_named() -> None:
    store = KeyValueStore(DictRows())
    write(store, random.Random(5), 10)
    store.mark_flushed(list(store.rows.overlay))
    with pytest.raises(LookupError, match="in the index but not in the backend"):
        answer_range(store, RangeRequest(b"k", b"l"))


def test_too_many_bytes_are_noticed_before_they_are_put_together() -> None:
    store = KeyValueStore(NoRows())
    for number in range(100):
        store.begin()
        store.put(b"k%d" % number, bytes(1000 if number < 50 else 100_000), 0)
        store.commit()
    answer_range(store, RangeRequest(b"k", b"l", 50, revision=51), 1 << 20)
    with pytest.raises(LargeAnswerError):
        answer_range(store, RangeRequest(b"k", b"l"), 1 << 20)
    with pytest.raises(LargeAnswerError):
        answer_range(store, RangeRequest(b"k", b"l", sort_target=SortTarget.MOD), 1 << 20)


@pytest.mark.parametrize(
    ("first", "end"),
    [(b"", None), (b"k0100", b"k2000"), (b"k5", None), (b"k1", b"k1"), (b"x", b"a")],
)
def test_keys_of_a_range_are_counted(first: bytes, end: bytes | None) -> None:
    store = KeyValueStore(NoRows())
    write(store, random.Random(6), 4000)
    order = store.index._order
    names = [k for k in order.scan(b"", None) if first <= k and (end is None or k < end)]
    assert order.count(first, end) == len(names)
