"""Counting what fills the store, page by page and step by step."""

from __future__ import annotations

import random

import pytest

from etcdwire.own_services.usage import UsageRequest
from raftkv.store import limits
from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.upkeep import usage
from raftkvctl.cluster.usage import add, size_text


def count(store: KeyValueStore, prefix: bytes = b"", depth: int = 0) -> dict:
    """All pages together."""
    groups, start, steps = {}, b"", 0
    while True:
        page = usage.UsageCount(store, {}, UsageRequest(prefix, start, depth))
        while not page.step():
            steps += 1
        for name, group in page.groups.items():
            groups[name] = add(groups[name], group) if name in groups else group
        start = page.next_key
        if not start:
            return groups


@pytest.mark.parametrize("seed", range(5))
def test_pages_and_steps_count_each_row_once(seed, monkeypatch) -> None:
    chance = random.Random(seed)
    store = KeyValueStore(NoRows())
    for _ in range(400):
        store.begin()
        key = b"%d/%d" % (chance.randrange(5), chance.randrange(20))
        if chance.random() < 0.2:
            store.delete_range(key, b"")
        else:
            store.put(key, b"x" * chance.randrange(50), 0)
        store.commit()
    whole = count(store)
    assert sum(group.keys for group in whole.values()) == store.index.live_count
    rows = list(store.rows.scan(0))
    assert sum(group.keys + group.old_rows for group in whole.values()) == len(rows)
    total = sum(group.live_bytes + group.old_bytes for group in whole.values())
    assert total == sum(len(row) for _, row in rows)
    monkeypatch.setattr(limits, "USAGE_STEP_ROWS", 3)
    monkeypatch.setattr(limits, "USAGE_PAGE_KEYS", 7)
    monkeypatch.setattr(limits, "USAGE_PAGE_ROWS", 11)
    assert count(store) == whole


@pytest.mark.parametrize(
    ("key", "prefix", "depth", "group"),
    [
        (b"a/b/c", b"", 0, b"a/"),
        (b"a/b/c", b"", 2, b"a/b/"),
        (b"a/b/c", b"", 9, b"a/b/"),
        (b"a/b/c", b"a/", 0, b"a/b/"),
        (b"a", b"", 0, b""),
        (b"/a/b", b"", 0, b"/a/"),
        (b"/a", b"", 0, b"/"),
        (b"/registry/pods/ns/a", b"", 0, b"/registry/pods/"),
        (b"/registry/pods/ns/a", b"/registry/pods/", 0, b"/registry/pods/ns/"),
        (b"/registry/x.io/things/a", b"/reg", 0, b"/registry/x.io/things/"),
        (b"/registry/health", b"", 0, b"/registry/"),
    ],
)
def test_groups(key, prefix, depth, group) -> None:
    assert usage.group_of(key, prefix, depth) == group


def test_sizes() -> None:
    sizes = [size_text(size) for size in (0, 999, 1000, 1_500_000, 2 * 10**15)]
    assert sizes == ["0 B", "999 B", "1.0 kB", "1.5 MB", "2000.0 TB"]


def test_a_page_that_has_to_end_ends_behind_a_key(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "USAGE_STEP_ROWS", 2)
    store = KeyValueStore(NoRows())
    for key in (b"a", b"a", b"a", b"b"):
        store.begin()
        store.put(key, b"", 0)
        store.commit()
    page = usage.UsageCount(store, {}, UsageRequest())
    assert not page.step()
    page.end_page()
    assert page.step()
    assert page.next_key == b"b"
    assert [(group.keys, group.old_rows) for group in page.groups.values()] == [(1, 2)]
