"""Rows made from the events of a watch are the rows that the store holds."""

from __future__ import annotations

import random

import pytest

from etcdwire.changes import rows as change_rows
from etcdwire.changes.rows import CHANGES_MAX, decode_rows, encode_rows, revision_of, rows_of
from etcdwire.hot import encode_key_value
from etcdwire.messages import Event, KeyValue
from etcdwire.protobuf import DecodeError, decode
from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import Change, KeyValueStore


def as_event(change: Change) -> Event:
    return Event(change.row_id & 1, decode(KeyValue, change.row))


def test_events_give_the_rows_of_the_store():
    store = KeyValueStore(NoRows())
    for number in range(5):
        store.begin()
        store.put(b"a", b"%d" % number, 7 * (number % 2))
        store.put(b"b" * 200, b"", 0)
        store.commit()
    store.begin()
    store.delete_range(b"\0", b"\0")
    store.put(b"c", b"after", -1)
    store.commit()
    stored = [(change.row_id, change.row) for change in store.changes]
    rows = list(rows_of(map(as_event, store.changes)))
    assert rows == stored
    assert [revision_of(row) for row in rows] == [2, 2, 3, 3, 4, 4, 5, 5, 6, 6, 7, 7, 7]
    assert list(decode_rows(encode_rows(rows))) == rows


@pytest.mark.parametrize("cut", [1, 11, 14])
def test_rows_that_are_cut_short_are_refused(cut):
    data = encode_rows([(1 << 21, b"\x0a\x01a")])
    with pytest.raises(ValueError, match="cut short"):
        list(decode_rows(data[:cut]))


def test_more_changes_than_a_revision_can_number_are_refused(monkeypatch):
    """Their rows would be those of the next revision, and members that store them would stop."""
    assert CHANGES_MAX << 1 == 1 << 21, "place and deletion fill what the revision leaves"
    monkeypatch.setattr(change_rows, "CHANGES_MAX", 3)
    event = Event(1, KeyValue(b"a", mod_revision=4))
    assert len(list(rows_of([event] * 3))) == 3
    with pytest.raises(ValueError, match="revision 4 has more than 3 changes"):
        list(rows_of([event] * 4))


def test_the_short_way_to_a_lease_agrees_with_decoding():
    """Also for rows that are cut short or damaged, and for values that look like a lease."""

    def attempt(read, row):
        try:
            return read(row)
        except DecodeError as error:
            return str(error)

    chance = random.Random(0)
    for _ in range(5000):
        key, value = (chance.randbytes(chance.choice((1, 127, 128, 300))) for _ in range(2))
        value = chance.choice((b"", value, value + b"\x30\x07"))
        revision, lease = chance.getrandbits(40) + 1, chance.choice((0, 0, 7, -1))
        row = encode_key_value(key, revision, revision, 1, value, lease)
        assert change_rows.lease_of(row) == lease
        at = chance.randrange(len(row))
        for other in (row[:at], row[:at] + chance.randbytes(1) + row[at + 1 :]):
            expected = attempt(lambda one: change_rows.numbers_of(one)[2], other)
            assert attempt(change_rows.lease_of, other) == expected
