"""Whole revisions, for who takes all of them."""

from __future__ import annotations

from etcdwire.changes.rows import decode_rows, revision_of
from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import KeyValueStore
from raftkv.watch.feed import Feed
from raftkv.watch.limits import FEED_BYTES, PIECE_BYTES


def write(store: KeyValueStore, feed: Feed, *sizes: int) -> bool:
    """One revision with a key of each size."""
    store.changes = []
    store.begin()
    for number, size in enumerate(sizes):
        store.put(b"k%d" % number, bytes(size), 0)
    return feed.add(store.changes, store.commit())


def read(feed: Feed, start_revision: int, size_bytes: int = 1 << 30) -> list[tuple[int, bytes]]:
    pieces = feed.read(start_revision, size_bytes)
    rows = list(decode_rows(b"".join(pieces)))
    if rows:
        assert feed.find_next(start_revision, len(pieces)) == revision_of(rows[-1]) + 1
    return rows


def test_two_readers_get_what_the_store_has() -> None:
    store = KeyValueStore(NoRows())
    write(store, Feed(store.revision), 10)
    feed = Feed(store.revision)
    starts = [store.revision + 1] * 2
    for number in range(500):
        assert write(store, feed, *[100] * (1 + number % 3))
        for reader, every in enumerate((7, 50)):
            if number % every == every - 1:
                rows = read(feed, starts[reader])
                assert rows == list(store.history(starts[reader]))
                starts[reader] = revision_of(rows[-1]) + 1
                assert starts[reader] == store.revision + 1
    assert read(feed, store.revision + 1) == []
    assert read(feed, 2) == [], "that was before"


def test_an_answer_has_whole_revisions() -> None:
    store = KeyValueStore(NoRows())
    feed = Feed(store.revision)
    for _ in range(100):
        write(store, feed, 1000, 1000)
    rows, start = [], 2
    while found := read(feed, start, 3 * PIECE_BYTES):
        assert len(found) % 2 == 0
        assert len(found) < 60
        rows += found
        start = revision_of(found[-1]) + 1
    assert rows == list(store.history(2))


def test_a_feed_that_nobody_reads_ends() -> None:
    store = KeyValueStore(NoRows())
    feed = Feed(store.revision)
    written = 1
    while write(store, feed, 100_000):
        written += 1
    assert written * 100_000 <= FEED_BYTES + 100_000
