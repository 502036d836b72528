"""What the last revisions around a compaction still show: before it, at it, and behind it.

Each case holds for the store that compacted, for one that was loaded from its rows (a restart, or a
snapshot that another member installed), and however far the forgetting has come.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from etcdwire import messages as m
from etcdwire.errors import COMPACTED, RequestError
from etcdwire.protobuf import decode, encode
from raftkv.api.access import Caller
from raftkv.api.v3.watch import WatchStream
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.ranges import answer_range
from raftkv.store.upkeep.hashes import KeyValueHash
from tests.kit.one_member import OneMember, Stream
from tests.kit.rows import DictRows

COMPACTED_AT = 5
Event = tuple[int, m.EventType, bytes, bytes]
"""(revision, type, key, value before)."""


def write(store: KeyValueStore) -> None:
    """Revisions 2 to 8; the fifth deletes ``gone``, and is compacted."""
    for step in (
        lambda: store.put(b"kept", b"1", 0),
        lambda: store.put(b"gone", b"1", 0),
        lambda: store.put(b"old", b"1", 0),
        lambda: [store.delete_range(b"gone", b""), store.put(b"kept", b"2", 0)],
        lambda: store.put(b"kept", b"3", 0),
        lambda: store.put(b"gone", b"2", 0),
        lambda: store.delete_range(b"old", b""),
    ):
        store.begin()
        step()
        store.commit()


def compacted(forgets: bool = True) -> KeyValueStore:
    store = KeyValueStore(DictRows())
    write(store)
    store.compact(COMPACTED_AT)
    while forgets and store.compactor.has_garbage:
        store.compactor.prune(1)
    return store


def loaded() -> KeyValueStore:
    rows = DictRows()
    rows.rows.update(compacted().history(0))
    store = KeyValueStore.load(rows, 8, COMPACTED_AT)
    while store.compactor.has_garbage:
        for row_id in store.compactor.prune(1):
            del rows.rows[row_id]
    return store


STORES = [compacted, lambda: compacted(forgets=False), loaded]
IDS = ["compacted", "still forgetting", "loaded"]


def watch(store: KeyValueStore, first: int) -> list[Event] | int:
    """The events from a revision on, or the compacted revision that the watch was ended with."""
    member, stream = OneMember(), Stream()
    member.machine.state.kv = store
    watching = WatchStream(member.api.watch, stream, Caller())  # type: ignore[arg-type]
    create = m.WatchCreateRequest(b"\0", b"\0", first, prev_kv=True)
    watching.receive(encode(m.WatchRequest(create_request=create)))
    member.deliver()
    answer = decode(m.WatchResponse, stream.sent[-1])
    if answer.canceled:
        return answer.compact_revision
    return [
        (e.kv.mod_revision, e.type, e.kv.key, e.prev_kv.value if e.prev_kv else b"")
        for e in answer.events
        if e.kv is not None
    ]


AFTER: list[Event] = [
    (6, m.EventType.PUT, b"kept", b"2"),
    (7, m.EventType.PUT, b"gone", b""),
    (8, m.EventType.DELETE, b"old", b"1"),
]
AT: list[Event] = [
    (5, m.EventType.DELETE, b"gone", b""),
    (5, m.EventType.PUT, b"kept", b""),
]


@pytest.mark.parametrize("make", STORES, ids=IDS)
@pytest.mark.parametrize(("first", "seen"), [(4, COMPACTED_AT), (5, AT + AFTER), (6, AFTER)])
def test_a_watch(make: Callable[[], KeyValueStore], first: int, seen: list[Event] | int) -> None:
    assert watch(make(), first) == seen


@pytest.mark.parametrize("make", STORES, ids=IDS)
@pytest.mark.parametrize(
    ("revision", "values"),
    [
        (5, {b"kept": b"2", b"old": b"1"}),
        (6, {b"kept": b"3", b"old": b"1"}),
        (7, {b"gone": b"2", b"kept": b"3", b"old": b"1"}),
    ],
)
def test_a_range(
    make: Callable[[], KeyValueStore], revision: int, values: dict[bytes, bytes]
) -> None:
    request = m.RangeRequest(b"\0", b"\0", revision=revision)
    found = decode(m.RangeResponse, answer_range(make(), request))
    assert {kv.key: kv.value for kv in found.kvs} == values


@pytest.mark.parametrize("make", STORES, ids=IDS)
def test_what_is_compacted_is_refused(make: Callable[[], KeyValueStore]) -> None:
    with pytest.raises(RequestError) as refused:
        answer_range(make(), m.RangeRequest(b"kept", revision=4))
    assert refused.value == COMPACTED
    with pytest.raises(RequestError) as refused:
        KeyValueHash(make(), 4)
    assert refused.value == COMPACTED


@pytest.mark.parametrize("revision", [COMPACTED_AT, COMPACTED_AT + 1])
def test_all_hash_the_same(revision: int) -> None:
    """Members of earlier versions forget the deletion at the compacted revision: it must not count."""
    hashes = set()
    without = loaded()
    tombstone = next(row_id for row_id, _ in without.history(5) if row_id & 1)
    without.rows.view.rows.pop(tombstone)  # type: ignore[attr-defined]
    for store in (*(make() for make in STORES), without):
        work = KeyValueHash(store, revision)
        while not work.step():
            pass
        hashes.add(work.value)
    assert len(hashes) == 1
