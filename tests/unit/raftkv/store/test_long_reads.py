"""Ranges that are read step by step show one revision, whatever becomes of the store meanwhile."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire.hot import encode_field
from etcdwire.own_services.usage import UsageRequest
from etcdwire.protobuf import encode
from raftkv.backend import limits as backend_limits
from raftkv.replica.codecs.commands import CommandKind, encode_compact
from raftkv.store.lmdb_index import LmdbIndex
from raftkv.store.range_walk import RangeWalk, walk
from raftkv.store.upkeep.usage import UsageCount
from raftkv.values import Index, Term
from tests.kit.stored_member import StoredMember

REQUESTS = [
    m.RangeRequest(b"\0", b"\0"),
    m.RangeRequest(b"k", b"l", sort_order=m.SortOrder.DESCEND, sort_target=m.SortTarget.VALUE),
]


class Reading:
    """One range under way, and what it is to show."""

    def __init__(self, member: StoredMember, chance: random.Random) -> None:
        kv = member.machine.state.kv
        request = chance.choice(REQUESTS)
        self.walk: RangeWalk = walk(kv, request)
        rows = kv.rows.get_many(kv.row_ids(request.key, request.range_end, 0))
        self.expected = sorted(encode_field(b"\x12", row) for row in rows)
        self.seen: list[bytes] = []
        self.is_measured = False

    def step(self) -> bool:
        """Go on a little; whether that was the end."""
        if not self.is_measured:
            self.is_measured = self.walk.measure(2, 1 << 20)
            self.pieces = self.walk.pieces(1, 1 << 20)
            return False
        piece = next(self.pieces, None)
        if piece is not None:
            self.seen.append(piece)
            return False
        self.walk.close()
        assert sorted(self.seen) == self.expected
        return True


@pytest.mark.long
@pytest.mark.parametrize("seed", range(40))
def test_a_range_under_way_survives_what_the_store_does(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(backend_limits, "ROWS_IN_MEMORY", 15)
    chance = random.Random(seed)
    member = StoredMember(tmp_path)
    readings: list[Reading] = []
    was_moved_under_readings = False
    for number in range(1, 120):
        revision = member.machine.state.kv.revision
        key = b"k%d" % chance.randrange(12)
        command = bytes((CommandKind.PUT,)) + encode(m.PutRequest(key, chance.randbytes(3)))
        if chance.random() < 0.2:
            command = bytes((CommandKind.DELETE_RANGE,)) + encode(m.DeleteRangeRequest(key))
        elif chance.random() < 0.1 and member.machine.state.kv.compact_revision < revision:
            command = encode_compact(revision)
        member.apply((Index(number), Term(1), [command]))
        former = member.machine.state.kv.index
        if chance.random() < 0.5:
            member.run(chance.choice((0.05, 1)), batches_left=chance.randrange(2))
        was_moved_under_readings |= bool(readings) and former is not member.machine.state.kv.index
        if len(readings) < 3:
            readings.append(Reading(member, chance))
        readings = [reading for reading in readings if not reading.step()]
    while readings:
        readings = [reading for reading in readings if not reading.step()]
    assert was_moved_under_readings
    assert isinstance(member.machine.state.kv.index, LmdbIndex)
    member.run(5)
    member.run(5)
    assert not member.machine.state.kv.compactor.has_garbage, (
        "nobody holds an old revision any more"
    )
    member.close()


def test_statistics_go_on_when_the_index_moves_into_the_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backend_limits, "ROWS_IN_MEMORY", 3)
    monkeypatch.setattr("raftkv.store.limits.USAGE_STEP_ROWS", 2)
    member = StoredMember(tmp_path)
    puts = [bytes((CommandKind.PUT,)) + encode(m.PutRequest(b"%d" % i, b"v")) for i in range(9)]
    member.apply((Index(1), Term(1), puts))
    count = UsageCount(member.machine.state.kv, {}, UsageRequest())
    assert not count.step()
    for number in range(2, 6):
        member.apply((Index(number), Term(1), [puts[0]]))
        member.run(1)
    assert isinstance(member.machine.state.kv.index, LmdbIndex)
    while not count.step():
        pass
    assert sum(group.keys for group in count.groups.values()) == 9
    member.close()
