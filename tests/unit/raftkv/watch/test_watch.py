"""Watchers and waiters: who is told what, once."""

from __future__ import annotations

import random
from itertools import product
from pathlib import Path

import pytest

from etcdwire.messages import PutRequest, WatchResponse
from etcdwire.protobuf import decode, encode
from raftkv.backend.schema import Table
from raftkv.replica.codecs.commands import (
    CommandKind,
    CommandV2,
    MethodV2,
    decode_v2,
    encode_expire,
    encode_v2,
)
from raftkv.replica.state.machine import Machine
from raftkv.replica.state.replicated import ReplicatedState
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.v2.errors import V2Error
from raftkv.store.v2.tree import EventV2, TreeV2
from raftkv.values import Index, Term
from raftkv.watch import limits
from raftkv.watch.cohort import Cohort
from raftkv.watch.history_v2 import (
    EVENTS_MAX,
    ROWS_MAX,
    EventWaiter,
    HistoryV2,
    decode_row,
    encode_rows,
)
from raftkv.watch.hub import Watcher, WatchHub
from tests.kit.rows import DictRows
from tests.kit.ways_back import WaysBack


def machine() -> Machine:
    return Machine(ReplicatedState(KeyValueStore(DictRows()), TreeV2()))


def put(target: Machine, key: bytes, value: bytes = b"v") -> None:
    command = bytes((CommandKind.PUT,)) + encode(PutRequest(key, value))
    target.apply(Index(1), Term(1), [command], True)


def delete(target: Machine, key: bytes, end: bytes = b"") -> None:
    from etcdwire.messages import DeleteRangeRequest  # noqa: PLC0415 - only here

    command = bytes((CommandKind.DELETE_RANGE,)) + encode(DeleteRangeRequest(key, end))
    target.apply(Index(1), Term(1), [command], True)


def set_v2(target: Machine, path: str, value: str = "v", **more: object) -> None:
    command = encode_v2(CommandV2(MethodV2.SET, path, value, **more))  # type: ignore[arg-type]
    target.apply(Index(1), Term(1), [command], True)


def events(target: Machine) -> list[tuple[int, int, list[tuple[int, bytes]]]]:
    """(watch id, revision, [(type, key)]) of what is owed."""
    out = []
    for delivery in target.local.hub.take_deliveries():
        response = decode(WatchResponse, b"".join(delivery.events))
        seen = [(e.type, e.kv.key if e.kv else b"") for e in response.events]
        ids = [watch_id for _, watch_ids in delivery.receivers for watch_id in watch_ids]
        out += [(watch_id, delivery.revision, seen) for watch_id in ids]
    return out


def test_key_range_and_open_end() -> None:
    target = machine()
    for watch_id, key, end in ((1, b"a", b""), (2, b"a", b"c"), (3, b"b", b"\0")):
        target.local.hub.add(Watcher("s", watch_id, key, end, 2))
    put(target, b"a")
    assert events(target) == [(1, 2, [(0, b"a")]), (2, 2, [(0, b"a")])]
    put(target, b"b")
    put(target, b"zzz")
    assert events(target) == [(2, 3, [(0, b"b")]), (3, 4, [(0, b"b"), (0, b"zzz")])]


def test_watchers_who_want_the_same_are_one_audience() -> None:
    target = machine()
    for watch_id in (1, 2):
        target.local.hub.add(Watcher("s", watch_id, b"a", b"c", 2))
    put(target, b"a")
    target.local.hub.add(Watcher("s", 3, b"a", b"c", 3))
    target.local.hub.add(Watcher("other", 1, b"a", b"c", 3))
    put(target, b"b")
    assert [(d.receivers, len(d.events)) for d in target.local.hub.take_deliveries()] == [
        ([("s", [1, 2])], 1),
        ([("s", [1, 2, 3]), ("other", [1])], 1),
    ]


def test_changes_of_one_revision_come_together() -> None:
    target = machine()
    put(target, b"a")
    put(target, b"b")
    target.local.hub.add(Watcher("s", 1, b"a", b"z", 4))
    delete(target, b"a", b"z")
    assert events(target) == [(1, 4, [(1, b"a"), (1, b"b")])]


def test_filters_and_previous_values() -> None:
    target = machine()
    put(target, b"a", b"old")
    target.local.hub.add(Watcher("s", 1, b"a", b"", 3, wants_previous=True, no_delete=True))
    put(target, b"a", b"new")
    delete(target, b"a")
    (delivery,) = target.local.hub.take_deliveries()
    (event,) = decode(WatchResponse, b"".join(delivery.events)).events
    assert event.prev_kv is not None
    assert event.prev_kv.value == b"old"


def test_a_future_watch_waits_for_its_revision() -> None:
    target = machine()
    target.local.hub.add(Watcher("s", 1, b"a", b"", 4))
    for _ in range(4):
        put(target, b"a")
    assert events(target) == [(1, 5, [(0, b"a"), (0, b"a")])]


def test_a_removed_watcher_hears_nothing() -> None:
    target = machine()
    watcher = Watcher("s", 1, b"a", b"", 2)
    target.local.hub.add(watcher)
    target.local.hub.remove(watcher)
    target.local.hub.remove(watcher)
    put(target, b"a")
    assert events(target) == []
    assert not target.local.hub.watchers_count


def list_told(target: Machine) -> list[tuple[object, EventV2]]:
    found = [
        (w.call, event) for w, event in target.local.history_v2.deliveries if event is not None
    ]
    assert len(found) == len(target.local.history_v2.deliveries)
    return found


def owed(target: Machine) -> list[tuple[object, str, str]]:
    out = [(call, event.action, event.node.key) for call, event in list_told(target)]
    target.local.history_v2.deliveries = []
    return out


def wait(
    target: Machine, call: str, path: str, *, recursive: bool = False, stream: bool = False
) -> None:
    target.local.history_v2.add(EventWaiter(call, path, recursive, stream, 0))


def test_v2_waiters_by_path_and_below() -> None:
    target = machine()
    wait(target, "exact", "/a/b")
    wait(target, "above", "/a")
    wait(target, "recursive", "/a", recursive=True)
    wait(target, "root", "/", recursive=True)
    set_v2(target, "/a/b")
    assert {call for call, _, _ in owed(target)} == {"exact", "recursive", "root"}
    assert target.local.history_v2.waiters_count == 1


def test_v2_hidden_keys_reach_only_those_who_name_them() -> None:
    target = machine()
    wait(target, "root", "/", recursive=True)
    wait(target, "named", "/_h", recursive=True)
    set_v2(target, "/_h/x")
    assert {call for call, _, _ in owed(target)} == {"named"}


def test_v2_a_stream_goes_on() -> None:
    target = machine()
    wait(target, "stream", "/a", stream=True)
    set_v2(target, "/a")
    set_v2(target, "/a")
    assert len(owed(target)) == 2


def test_v2_removing_a_directory_tells_those_inside() -> None:
    target = machine()
    set_v2(target, "/d/x")
    wait(target, "inside", "/d/x")
    command = encode_v2(CommandV2(MethodV2.DELETE, "/d", recursive=True))
    target.apply(Index(1), Term(1), [command], True)
    assert owed(target) == [("inside", "delete", "/d")]


def test_v2_expiry_is_replicated_and_heard() -> None:
    target = machine()
    set_v2(target, "/a", expires_ms=1000)
    wait(target, "waiter", "/a")
    target.apply(Index(1), Term(1), [encode_expire(999)], False)
    assert owed(target) == []
    target.apply(Index(1), Term(1), [encode_expire(1000)], False)
    assert owed(target) == [("waiter", "expire", "/a")]


def test_v2_a_waiter_for_a_later_index_is_told_of_the_first_event_from_there_on() -> None:
    target = machine()
    for stream in (False, True):
        since = target.state.tree.index + 3
        target.local.history_v2.add(EventWaiter(stream, "/a", False, stream, since))
    for _ in range(4):
        set_v2(target, "/a")
    told = [(call, event.store_index) for call, event in list_told(target)]
    assert told == [(False, since), (True, since), (True, since + 1)]


def test_v2_a_new_tree_has_lost_nothing() -> None:
    target = machine()
    for index in range(1, target.state.tree.index + 1):
        assert (
            target.local.history_v2.find("/a", index, target.state.tree.index, recursive=False)
            is None
        )
    set_v2(target, "/a")
    history, index = target.local.history_v2, target.state.tree.index
    found = history.find("/a", 1, index, recursive=False)
    assert found is not None
    assert found.store_index == index
    ring: dict[int, bytes] = {}
    save(target, ring)
    assert load(ring, index).find("/a", 1, index, recursive=False) == found


def test_v2_history_answers_what_was_missed_and_says_when_it_cannot() -> None:
    target = machine()
    for i in range(EVENTS_MAX + 10):
        set_v2(target, f"/k{i % 7}")
    history, index = target.local.history_v2, target.state.tree.index
    found = history.find("/k3", index - 20, index, recursive=False)
    assert found is not None
    assert found.node.key == "/k3"
    assert history.find("/k3", index + 1, index, recursive=False) is None
    with pytest.raises(V2Error) as caught:
        history.find("/k3", 5, index, recursive=False)
    assert caught.value.number == 401


def test_v2_commands_there_and_back() -> None:
    command = CommandV2(
        MethodV2.COMPARE_AND_SWAP, "/p\u00e9", "v\u20ac", "old", 7, 123, 99, True, True, True
    )
    assert decode_v2(encode_v2(command)) == command


def save(target: Machine, ring: dict[int, bytes]) -> int:
    """Write what is new to a ring; how many rows that were."""
    rows = encode_rows(target.local.history_v2.take_unsaved())
    ring.update(rows)
    return len(rows)


def load(ring: dict[int, bytes], index: int) -> HistoryV2:
    again = HistoryV2()
    rows = reversed(ring.values())
    again.load((event for row in rows for event in decode_row(row)), index)
    return again


def test_the_last_event_with_a_ttl_tells_what_time_it_was() -> None:
    target = machine()
    assert not target.known_ms
    set_v2(target, "/a", expires_ms=60_000, now_ms=50_300)
    set_v2(target, "/b")
    assert target.known_ms == 50_000
    target.apply(Index(1), Term(1), [encode_expire(60_000)], True)
    assert not target.known_ms  # nothing will end


def test_v2_events_go_on_over_a_restart() -> None:
    target = machine()
    for number in range(3):
        set_v2(target, "/a", f"<{number}>\udc80")
    ring: dict[int, bytes] = {}
    assert save(target, ring) == 1
    assert save(target, ring) == 0
    set_v2(target, "/b")
    assert save(target, ring) == 1
    index = target.state.tree.index
    again = load(ring, index)
    for since in range(index - 3, index + 1):
        expected = target.local.history_v2.find("/", since, index, recursive=True)
        assert again.find("/", since, index, recursive=True) == expected
        assert expected is not None


def test_v2_events_are_saved_whatever_they_say() -> None:
    target = machine()
    values = ["plain", '"\\', "\x00\n\x1f\x7f", "<&>", "\u00e9\u20ac\U0001f600", "\udc80"]
    for value in (
        *values,
        *(part + 100 * "v" for part in values),
        *(100 * part for part in values),
    ):
        set_v2(target, f"/dir/{value.replace('/', '')}", value)
        set_v2(target, "/dir/key", value, expires_ms=7_000_000)
    for path in ("/dir/key", "/dir"):
        delete_v2 = CommandV2(MethodV2.DELETE, path, recursive=True)
        target.apply(Index(1), Term(1), [encode_v2(delete_v2)], True)
    events = target.local.history_v2.take_unsaved()
    assert any(event.deleted_paths for event in events)
    assert [event for _, row in encode_rows(events) for event in decode_row(row)] == events


@pytest.mark.parametrize(("missing", "kept"), [(3, 0), (1, 2), (0, 3)])
def test_v2_events_before_a_gap_are_left(missing: int, kept: int) -> None:
    target = machine()
    for _ in range(4):
        set_v2(target, "/a")
    ring: dict[int, bytes] = {}
    save(target, ring)
    (events,) = (decode_row(row) for row in ring.values())
    del events[missing]
    again = HistoryV2()
    again.load(events, target.state.tree.index)
    assert len(again._events) == kept
    index = target.state.tree.index
    with pytest.raises(V2Error, match="cleared"):
        again.find("/a", index - kept, index, recursive=False)


@pytest.mark.parametrize("step", [1, 7, 50, 333, EVENTS_MAX + 5])
def test_v2_events_that_are_still_held_are_saved_whenever_that_is_done(step: int) -> None:
    target, ring = machine(), dict[int, bytes]()
    for number in range(2 * EVENTS_MAX + 30):
        set_v2(target, "/a", f"{number}")
        if number % step == 0:
            save(target, ring)
    save(target, ring)
    assert len(ring) <= ROWS_MAX
    again = load(ring, target.state.tree.index)
    assert list(again._events) == list(target.local.history_v2._events)


def test_v2_waiters_go_on_over_an_installed_snapshot() -> None:
    behind, ahead = machine(), machine()
    set_v2(behind, "/a")
    once = EventWaiter("once", "/a", recursive=False, stream=False, since_index=0)
    always = EventWaiter("always", "/", recursive=True, stream=True, since_index=0)
    elsewhere = EventWaiter("elsewhere", "/b", recursive=False, stream=False, since_index=0)
    for waiter in (once, always, elsewhere):
        behind.local.history_v2.add(waiter)
    for value in "123":
        set_v2(ahead, "/a", value)
    behind.replace(ahead)
    told = [(call, event.node.value) for call, event in list_told(behind)]
    assert told == [("once", "2"), ("always", "2"), ("always", "3")]
    set_v2(behind, "/b")
    assert behind.local.history_v2.deliveries[-2][0] is elsewhere or (
        behind.local.history_v2.deliveries[-1][0] is elsewhere
    )
    assert behind.local.history_v2.waiters_count == 1


@pytest.mark.parametrize("seed", range(12))
def test_v2_waiters_miss_nothing_over_a_snapshot_unless_they_are_broken_off(seed: int) -> None:
    chance = random.Random(seed)
    behind, ahead = machine(), machine()
    for _ in range(chance.choice((0, 3))):
        for target in (behind, ahead):
            set_v2(target, "/a")
    first = behind.state.tree.index + 1
    calls = list(product(("/a", "/b", "/quiet"), (False, True), (0, first, first + 1, first + 5)))
    for target, call in product((behind, ahead), calls):
        target.local.history_v2.add(EventWaiter(call, call[0], False, call[1], call[2]))
    lost_count = (-1, 0, 1, 2, 5, 6)[seed % 6]
    for _ in range(EVENTS_MAX + lost_count):
        set_v2(ahead, chance.choice(("/a", "/b")))
    expected = list_told(ahead)
    behind.replace(ahead)
    for call in calls:
        told = [
            event for waiter, event in behind.local.history_v2.deliveries if waiter.call == call
        ]
        if max(call[2], first) < first + lost_count:
            assert told == [None]
        else:
            assert told == [event for one, event in expected if one == call]


@pytest.mark.long
def test_v2_events_with_large_values_come_back_in_small_rows(tmp_path: Path) -> None:
    """Fifty of 700 kB with what they replaced were one row of 70 MB."""
    ways = WaysBack(tmp_path)
    target = ways.machine
    for number in range(100):
        set_v2(target, "/a", f"{number}" + "v" * 700_000)
        if number == 70:
            ways.flush()
    expected = list(target.local.history_v2._events)
    for way, again in ways.go():
        assert way == "snapshot" or list(again.local.history_v2._events) == expected
    assert ways.find_largest(Table.META) < 16 << 20
    for _ in range(EVENTS_MAX + 50):
        set_v2(target, "/a", "small")
    ways.flush()
    assert ways.find_largest(Table.META) < 1 << 20
    ways.close()


@pytest.mark.parametrize(("key", "end"), [(b"q/1", b""), (b"q/", b"q0"), (b"q", b"\0")])
def test_a_watch_of_quiet_keys_catches_up_in_one_step(key: bytes, end: bytes) -> None:
    """Thousands resume at once, and each step of each of them lengthens a turn of the loop."""
    target = machine()
    for _ in range(3):
        put(target, b"q/1")
        for _ in range(limits.SLICE_ROWS):
            put(target, b"busy")
    delete(target, b"q/1")
    cohort = Cohort(Watcher("s", 1, key, end, 3).interest, 3)
    assert cohort.read_slice(target.state.kv, target.local.hub)
    assert (cohort.is_read, cohort.next_revision) == (True, target.state.kv.revision + 1)
    found = decode(WatchResponse, b"".join(cohort.events)).events
    assert [(one.type, one.kv.version) for one in found if one.kv] == [(0, 2), (0, 3), (1, 0)]


def test_watches_of_later_revisions_cost_the_writes_before_nothing() -> None:
    looked_at = []

    class Hub(WatchHub):
        def _place(self, revision: int) -> None:
            looked_at.append(revision)
            super()._place(revision)

    target = machine()
    target.local.hub = Hub(target.state.kv.rows.get)
    target.local.hub.add(Watcher("s", 1, b"a", b"", 9))
    put(target, b"a")
    target.local.hub.add(Watcher("s", 2, b"a", b"", 6))
    for _ in range(7):
        put(target, b"a")
    assert looked_at == [2, 6, 9]
    assert [(one[0], len(one[2])) for one in events(target)] == [(2, 3), (2, 1), (1, 1)]
