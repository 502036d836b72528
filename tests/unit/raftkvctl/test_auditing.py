"""The table of ``raftkvctl audit``."""

import random

import pytest

from raftkv.api.audit.lines import _time_text
from raftkvctl.cluster.auditing import HEADS, _order, _row


@pytest.mark.parametrize(
    ("fields", "shown"),
    [
        ({"key": "äpp/", "range_end": "äpp0"}, '"äpp/" to "äpp0"'),
        ({"key_base64": "Yf8=", "range_end": "\0"}, r'"a\xff" to "\x00"'),
        ({"key": "a", "range_end_base64": "/w=="}, r'"a" to "\xff"'),
        ({"key": "\x9b2J"}, r'"\u009b2J"'),
        ({"changes": [{"method": "Put", "key_base64": "/w=="}]}, r'Put "\xff"'),
    ],
)
def test_a_key_is_shown_as_itself_and_no_terminal_obeys_it(fields: dict, shown: str) -> None:
    row = _row({"time": "2026-12-18T14:03:20.367Z", "method": "Txn", **fields}, (b"a", b""))
    assert row[HEADS.index("KEYS")] == shown


@pytest.mark.parametrize(
    ("keys", "result", "shown"),
    [(1, "ok", "ok"), (0, "ok", "ok, changed nothing"), (0, "timed out", "timed out")],
)
def test_who_found_no_key_has_not_deleted_it(keys: int, result: str, shown: str) -> None:
    row = _row(
        {"time": "", "method": "DeleteRange", "key": "a", "keys": keys, "result": result},
        (b"a", b""),
    )
    assert row[HEADS.index("RESULT")] == shown


@pytest.mark.parametrize("end", [b"", b"f"])
def test_the_key_that_was_asked_for_is_named_among_many(end: bytes) -> None:
    changes = [{"method": "Put", "key": key} for key in "abcdef"]
    row = _row({"time": "", "method": "Txn", "changes": changes}, (b"e", end))
    assert row[HEADS.index("KEYS")] == 'Put "e", Put "a", Put "b", and 3 more'


def make_line(ended_ms: int, took_ms: int = 0, member: str = "a", **fields: int) -> dict:
    return {"time": _time_text(10**12 + ended_ms), "ms": took_ms, "member": member, **fields}


@pytest.mark.parametrize("seed", range(20))
def test_lines_are_in_the_order_of_the_changes(seed: int) -> None:
    chance = random.Random(seed)
    clocks = {"a": 0, "b": chance.randrange(900), "c": -60_000}
    lines, now_ms = [], 0
    for first in (100, 90, 1):  # with restores between
        now_ms += 10_000
        for revision in range(first, first + 50):
            now_ms += chance.choice((0, 1, 300))
            member, late_ms = chance.choice("abc"), chance.choice((0, 2, 7000))
            ended_ms = now_ms + late_ms + clocks[member]
            lines.append(make_line(ended_ms, late_ms + 1, member, revision=revision))
    assert _order(chance.sample(lines, len(lines)), clocks) == lines


def test_a_line_without_a_revision_stays_behind_what_it_followed() -> None:
    late, put, expiry = make_line(9, 9, revision=1), make_line(1, revision=2), make_line(1)
    last = make_line(1, revision=4)
    assert _order([put, expiry, last, late], {"a": 0}) == [late, put, expiry, last]


def test_clocks_that_are_a_little_ahead_and_behind_add_up() -> None:
    clocks = {"a": 900, "b": 0, "c": -900}
    lines = [make_line(900, 0, "a", revision=1), make_line(-890, 0, "c", revision=2)]
    assert _order(lines, clocks) == lines
