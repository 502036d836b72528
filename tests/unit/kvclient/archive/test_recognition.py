"""What the end of a folder says of keys."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire.changes.rows import rows_of
from etcdwire.changes.segments import SegmentBuilder, name_segment
from etcdwire.errors import AUTH_OLD_REVISION
from kvclient import Client, RequestError
from kvclient.archive.recognition import has_other_keys, read_newest_keys
from tests.kit.strict_server import Line, StrictServer


@pytest.mark.parametrize("seed", range(60))
def test_what_is_told_is_true_whatever_overlaps_lacks_or_is_damaged(
    seed: int, tmp_path: Path
) -> None:
    chance = random.Random(seed)
    events = {}
    for revision in range(2, 41):
        key = b"%d" % chance.randrange(12)
        deletion = m.Event(1, m.KeyValue(key, mod_revision=revision))
        events[revision] = chance.choice([deletion, m.Event(0, m.KeyValue(key, 2, revision, 1))])
    for last in [*chance.sample(range(2, 40), 8), 40]:
        first = max(last - chance.randrange(12), 2)
        builder = SegmentBuilder(1)
        builder.add(list(rows_of(events[n] for n in range(first, last + 1))), 0, is_late=False)
        is_damaged = last < 40 and chance.random() < 0.1
        (tmp_path / name_segment(first, last)).write_bytes(builder.finish({})[is_damaged:])
    state = {one.kv.key: None if one.type else one.kv for one in events.values() if one.kv}
    last, keys = read_newest_keys(tmp_path)
    assert last == 40
    assert keys
    assert keys == {key: state[key] for key in keys}


def test_a_change_of_users_does_not_pass_for_equal_keys(tmp_path: Path) -> None:
    builder = SegmentBuilder(1)
    builder.add(list(rows_of([m.Event(0, m.KeyValue(b"k", 2, 2, 1))])), 0, is_late=False)
    (tmp_path / name_segment(2, 2)).write_bytes(builder.finish({}))

    def refuse(line: Line, stream_id: int) -> None:
        line.fail(stream_id, AUTH_OLD_REVISION.code, AUTH_OLD_REVISION.message)

    with (
        StrictServer(refuse) as server,
        Client([server.url]) as client,
        pytest.raises(RequestError, match="auth store is old"),
    ):
        has_other_keys(client, tmp_path)
