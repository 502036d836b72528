"""Where watches begin, so that no compaction takes a deletion from them."""

from __future__ import annotations

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from kvclient.releases import defers_progress, keeps_deletions, orders_progress
from kvclient.watches import (
    ALL_WATCHES,
    CompactedError,
    Cursor,
)


def start_of(cursor: Cursor) -> int:
    request = decode(m.WatchRequest, cursor.request()).create_request
    assert request is not None
    return request.start_revision


def event(revision: int) -> m.Event:
    return m.Event(kv=m.KeyValue(b"k", revision, revision, 1))


def take(cursor: Cursor, revision: int, *events: m.Event) -> list[int]:
    answer = cursor.take(
        encode(m.WatchResponse(m.ResponseHeader(revision=revision), events=[*events]))
    )
    return [one.kv.mod_revision for one in answer.events if one.kv] if answer else []


def refuse(cursor: Cursor, compact_revision: int) -> CompactedError:
    answer = m.WatchResponse(m.ResponseHeader(), canceled=True, compact_revision=compact_revision)
    with pytest.raises(CompactedError) as caught:
        cursor.take(encode(answer))
    return caught.value


@pytest.mark.parametrize(("wanted", "asked"), [(0, 0), (1, 1), (2, 1), (7, 6)])
def test_a_watch_begins_one_revision_early(wanted: int, asked: int) -> None:
    assert start_of(Cursor("k", start_revision=wanted)) == asked


def test_what_comes_again_is_not_shown() -> None:
    cursor = Cursor("k", start_revision=7)
    cursor.request()
    assert take(cursor, 9, event(6)) == []
    assert take(cursor, 9, event(6), event(7), event(9)) == [7, 9]
    assert start_of(cursor) == 9
    assert take(cursor, 10, event(9), event(10)) == [10]


def test_a_server_that_keeps_deletions_may_begin_at_the_compacted_revision() -> None:
    cursor = Cursor("k", start_revision=7)
    assert start_of(cursor) == 6
    error = refuse(cursor, 7)
    assert not cursor.can_begin_there(error, "3.5.15")
    assert cursor.can_begin_there(error, "3.7.4")
    assert start_of(cursor) == 7
    assert not cursor.can_begin_there(refuse(cursor, 7), "3.7.4"), "it was refused there, too"
    assert not Cursor("k", start_revision=7).can_begin_there(refuse(cursor, 8), "3.7.4")


def test_another_server_is_not_known_to_keep_deletions() -> None:
    cursor = Cursor("k", start_revision=7)
    cursor.move_to("http://new")
    assert cursor.can_begin_there(refuse(cursor, 7), "3.5.16")
    cursor.move_to("http://new")
    assert start_of(cursor) == 7
    cursor.move_to("http://old")
    assert start_of(cursor) == 6
    comparing = Cursor("k", start_revision=7, is_exact=True)
    for endpoint in ("http://new", "http://old"):
        comparing.move_to(endpoint)
        assert start_of(comparing) == 7


@pytest.mark.parametrize(
    ("version", "is_kept"),
    [
        ("3.4.23", False),
        ("3.4.34", True),
        ("3.5.0", False),
        ("3.5.15", False),
        ("3.5.16", True),
        ("3.6.0-rc.1", True),
        ("", False),
    ],
)
def test_versions_that_keep_deletions(version: str, is_kept: bool) -> None:
    assert keeps_deletions(version) == is_kept


def test_an_answer_about_all_watches_may_come_before_changes() -> None:
    cursor = Cursor("k", start_revision=7)
    early = m.WatchResponse(m.ResponseHeader(revision=9), ALL_WATCHES)
    assert cursor.take(encode(early)) == early
    assert take(cursor, 9, event(8), event(9)) == [8, 9]
    cursor.reach(12)
    assert start_of(cursor) == 12


@pytest.mark.parametrize(
    ("version", "is_ordered"),
    [("3.4.24", False), ("3.4.25", True), ("3.5.7", False), ("3.5.8", True), ("", False)],
)
def test_versions_that_answer_requests_for_progress_in_order(
    version: str, is_ordered: bool
) -> None:
    assert orders_progress(version) == is_ordered


def test_versions_that_put_requests_for_progress_off() -> None:
    assert all(map(defers_progress, ("3.4.25", "3.4.30", "3.5.8", "3.5.12")))
    assert not any(map(defers_progress, ("3.4.24", "3.4.31", "3.5.7", "3.5.13", "3.6.0", "")))
