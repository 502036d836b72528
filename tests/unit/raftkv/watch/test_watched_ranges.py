"""A change reaches those who watch its key, and costs nothing for each of the others."""

from __future__ import annotations

import random

from etcdwire.key_ranges import prefix_end
from raftkv.store.mvcc import Change
from raftkv.store.txn import in_range
from raftkv.store.v2.tree import TreeV2
from raftkv.watch.history_v2 import EventWaiter, HistoryV2
from raftkv.watch.hub import Watcher, WatchHub


def reached(hub: WatchHub, key: bytes, revision: int) -> list[int]:
    hub.notify([Change(0, key, b"row", 0)], revision)
    deliveries = hub.take_deliveries()
    return sorted(i for one in deliveries for _, ids in one.receivers for i in ids)


def test_any_ranges_get_their_keys_while_watchers_come_and_go() -> None:
    chance, hub = random.Random(1), WatchHub(lambda _: b"")

    def draw() -> bytes:
        return bytes(chance.choices(b"\0ab\xff", k=chance.randrange(1, 4)))

    watchers: list[Watcher] = []
    for revision in range(2, 3000):
        key = draw()
        end = chance.choice((b"", b"\0", prefix_end(key), draw(), key + draw()))
        watchers.append(Watcher(None, revision, key, end, revision))
        hub.add(watchers[-1])
        if len(watchers) > 60:
            hub.remove(watchers.pop(chance.randrange(len(watchers))))
        key = draw()
        wanted = [one.watch_id for one in watchers if in_range(key, one.key, one.range_end)]
        assert reached(hub, key, revision) == wanted
    for watcher in watchers:
        hub.remove(watcher)
    assert not hub._ranges.by_length


def test_a_key_is_not_compared_with_every_prefix() -> None:
    compared: list[bytes] = []

    class Key(bytes):
        def __ge__(self, other: bytes) -> bool:
            compared.append(other)
            return bytes(self) >= other

    hub = WatchHub(lambda _: b"")
    for number in range(5000):
        prefix = b"/app/%d/" % number
        hub.add(Watcher(None, number, prefix, prefix_end(prefix), 2))
    assert reached(hub, Key(b"/app/1234/port"), 2) == [1234]
    assert 0 < len(compared) < 10


def test_waiters_of_version_2_are_not_searched_for_among_all_deleted_keys() -> None:
    class Paths(tuple[str, ...]):
        __slots__ = ()

        def __contains__(self, path: object) -> bool:
            raise AssertionError(f"{path} is searched for")

    tree = TreeV2()
    tree.set("/d/_hidden/key", "v", 0, 0, is_dir=False)
    history = HistoryV2(tree.index)
    for path in ("/", "/d", "/d/_hidden/key", "/d/other"):
        history.add(EventWaiter(None, path, recursive=True, stream=False, since_index=0))
    event = tree.delete("/d", 0, is_dir=True, recursive=True)
    history.notify(event._replace(deleted_paths=Paths(event.deleted_paths)))
    assert [waiter.path for waiter, _ in history.deliveries] == ["/d", "/", "/d/_hidden/key"]
