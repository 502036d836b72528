"""The table of ``raftkvctl audit``."""

import pytest

from raftkvctl.cluster.auditing import HEADS, _row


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
