"""Rows read from the bytes of an answer are those of its decoded events, or none."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from etcdwire import messages as m
from etcdwire.changes.events import read_rows
from etcdwire.changes.rows import CHANGES_MAX, rows_of
from etcdwire.protobuf import decode, encode

NUMBER = st.integers(1, 1 << 41)
PUTS = st.builds(
    lambda *kv: m.Event(kv=m.KeyValue(*kv)),
    st.binary(min_size=1, max_size=200), NUMBER, NUMBER, NUMBER, st.binary(max_size=200),
    st.integers(-(1 << 63), (1 << 63) - 1),
)  # fmt: skip
DELETIONS = st.builds(
    lambda key, revision: m.Event(1, m.KeyValue(key, mod_revision=revision)),
    st.binary(min_size=1, max_size=200), NUMBER,
)  # fmt: skip


@settings(max_examples=100, derandomize=True)
@given(st.lists(PUTS | DELETIONS, min_size=1, max_size=6), st.integers(0, 200))
def test_rows_are_those_of_the_events(events: list[m.Event], watch_id: int) -> None:
    body = encode(m.WatchResponse(m.ResponseHeader(1, 2, 3, 4), watch_id, events=events))
    leases = {event.kv.lease for event in events if event.kv and event.kv.lease}
    assert read_rows(body) == (list(rows_of(events)), leases)


EVENT = m.Event(kv=m.KeyValue(b"k", 2, 2, 1, b"v"))


@pytest.mark.parametrize(
    "answer",
    [
        m.WatchResponse(created=True),
        m.WatchResponse(m.ResponseHeader(revision=5)),
        m.WatchResponse(canceled=True, compact_revision=7, events=[EVENT]),
        m.WatchResponse(fragment=True, events=[EVENT]),
        m.WatchResponse(events=[m.Event(kv=EVENT.kv, prev_kv=EVENT.kv)]),
        m.WatchResponse(events=[m.Event()]),
    ],
)
def test_other_answers_are_for_the_tables(answer: m.WatchResponse) -> None:
    assert read_rows(encode(answer)) is None


@settings(max_examples=200, derandomize=True)
@given(st.data())
def test_a_damaged_answer_is_read_as_the_tables_read_it_or_not_at_all(data: st.DataObject) -> None:
    body = bytearray(encode(m.WatchResponse(events=[EVENT, EVENT])))
    body[data.draw(st.integers(0, len(body) - 1))] = data.draw(st.integers(0, 255))
    found = read_rows(bytes(body))
    if found is not None:
        events = decode(m.WatchResponse, bytes(body)).events
        assert [number for number, _ in found[0]] == [number for number, _ in rows_of(events)]


@pytest.mark.long
def test_no_place_runs_into_the_revision() -> None:
    deletion = encode(m.WatchResponse(events=[m.Event(1, m.KeyValue(b"k", mod_revision=2))]))
    assert read_rows(deletion * (CHANGES_MAX + 1)) is None
