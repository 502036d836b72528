"""What an archiver makes of a watch's answers."""

from __future__ import annotations

import time

import pytest

from etcdwire import messages as m
from etcdwire.changes import rows as change_rows
from etcdwire.hot import encode_tombstone
from etcdwire.protobuf import encode
from kvclient.archive import ArchiveError
from kvclient.archive.collector import Collector
from kvclient.archive.errors import DivergedError
from kvclient.archive.following import RowCursor


def test_more_changes_than_can_be_numbered_end_it_with_the_remedy(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """An etcd has so many if a request deleted a million keys; they come in fragments."""
    monkeypatch.setattr(change_rows, "CHANGES_MAX", 3)
    events = [m.Event(1, m.KeyValue(b"k%d" % i, mod_revision=4)) for i in range(2)]
    cursor = RowCursor(Collector(4))
    assert cursor.take(encode(m.WatchResponse(fragment=True, events=events))) is None
    with pytest.raises(ArchiveError, match="compacted them; then run the command again"):
        cursor.take(encode(m.WatchResponse(events=events)))


def test_a_large_revision_that_comes_again_is_compared_in_linear_time() -> None:
    rows = [(5 << 21 | n << 1 | 1, encode_tombstone(b"k%d" % n, 5)) for n in range(60_000)]
    cursor = RowCursor(Collector(6, newest=rows))
    began = time.process_time()
    assert not cursor.take_rows(rows, set())
    with pytest.raises(DivergedError, match="another revision 5"):
        cursor.take_rows([*rows[:-1], (rows[-1][0], encode_tombstone(b"other", 5))], set())
    assert time.process_time() - began < 2, "60,000 times 60,000 comparisons take a minute"
