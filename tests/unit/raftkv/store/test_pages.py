"""Pages and counts equal a plain scan of every revision, and do not cost a scan."""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import replace
from itertools import accumulate
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire.protobuf import decode, encode
from raftkv.backend import limits as backend_limits
from raftkv.replica.codecs.commands import CommandKind, encode_compact
from raftkv.store import limits
from raftkv.store.interfaces import NoRows
from raftkv.store.lmdb_index import LmdbIndex
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.range_walk import walk
from raftkv.store.ranges import LargeAnswerError, answer_range
from raftkv.store.running_totals import RunningTotals
from raftkv.store.txn import in_range
from raftkv.values import Index, Term
from tests.kit.stored_member import StoredMember

KEYS = [b"k%02d" % n for n in range(40)] + [b"k05\0", b"k1" * 80, b"k2" * 300, b"\xff"]
LEASE = 7
LIMITS = {
    "BLOCK_KEYS": (1, 2, 5),
    "PROGRESS_KEYS": (1, 3, 2000),
    "BLOCKS_COUNTED": (1, 8),
    "LOGGED_KEYS": (2, 10, 1000),
    "COUNT_BLOCK_ROWS": (1, 3, 8),
    "COUNT_BLOCKS_MAX": (10, 1000),
    "PAGE_KEYS": (3, 4000),
    "KEPT_PIECE_KEYS": (2, 250),
    "KEPT_BYTES": (50, 1 << 20),
}


class Modelled:
    """A member with real files, beside a copy of all its keys for every revision."""

    def __init__(self, directory: Path) -> None:
        self.member = StoredMember(directory)
        self.log: list[tuple[Index, Term, list[bytes]]] = []
        self.states: list[dict[bytes, m.KeyValue]] = [{}, {}]
        self.member.machine.state.lessor.grant(LEASE, 600)

    @property
    def store(self) -> KeyValueStore:
        return self.member.machine.state.kv

    def apply(self, command: bytes) -> None:
        self.log.append((Index(len(self.log) + 1), Term(1), [command]))
        self.member.apply(self.log[-1])

    def put(self, key: bytes, value: bytes = b"", lease: int = 0) -> None:
        self.apply(bytes((CommandKind.PUT,)) + encode(m.PutRequest(key, value, lease)))
        revision = len(self.states)
        before = self.states[-1].get(key, m.KeyValue(create_revision=revision))
        row = m.KeyValue(key, before.create_revision, revision, before.version + 1, value, lease)
        self.states.append(self.states[-1] | {key: row})

    def delete(self, key: bytes, end: bytes) -> None:
        self.apply(bytes((CommandKind.DELETE_RANGE,)) + encode(m.DeleteRangeRequest(key, end)))
        left = {k: row for k, row in self.states[-1].items() if not in_range(k, key, end)}
        if left != self.states[-1]:
            self.states.append(left)

    def change(self, chance: random.Random) -> None:
        draw, key = chance.random(), chance.choice(KEYS)
        if draw < 0.65:
            self.put(key, bytes(chance.choice((0, 3, 200))), chance.choice((0, 0, LEASE)))
        elif draw < 0.85:
            self.delete(key, chance.choice(KEYS) if draw < 0.68 else b"")
        elif draw < 0.88 and self.store.compact_revision < self.store.revision:
            oldest = self.store.compact_revision + 1
            self.apply(encode_compact(chance.randint(oldest, self.store.revision)))
        elif draw < 0.99:
            self.member.run(chance.choice((0.05, 1)), batches_left=chance.randrange(2))
        else:
            self.member.run(5)
            self.member.restart(self.log)

    def scan(self, request: m.RangeRequest) -> m.RangeResponse:
        state = self.states[request.revision or -1]
        rows = [state[k] for k in sorted(state) if in_range(k, request.key, request.range_end)]
        if request.count_only:
            return m.RangeResponse(count=len(rows))
        page = rows[: request.limit or None]
        if request.keys_only:
            page = [replace(row, value=b"") for row in page]
        return m.RangeResponse(None, page, len(page) < len(rows), len(rows))


@pytest.fixture(params=["in memory", "on disk"])
def modelled(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Modelled]:
    if request.param == "on disk":
        monkeypatch.setattr(backend_limits, "ROWS_IN_MEMORY", 3)
    made = Modelled(tmp_path)
    for key in KEYS[::3]:
        made.put(key)
        made.member.run(1)
    assert isinstance(made.store.index, LmdbIndex) == (request.param == "on disk")
    yield made
    made.member.close()


def choose_request(store: KeyValueStore, chance: random.Random) -> m.RangeRequest:
    first, end = sorted(chance.sample(KEYS, 2), reverse=chance.random() < 0.1)
    return m.RangeRequest(
        chance.choice((first, first, b"\0")),
        chance.choice((end, end, b"\0")),
        chance.choice((0, 1, 2, 7)),
        chance.choice((0, chance.randint(store.compact_revision or 1, store.revision))),
        keys_only=chance.random() < 0.4,
        count_only=chance.random() < 0.3,
    )


@pytest.mark.parametrize("seed", range(8))
def test_answers_equal_a_plain_scan(
    modelled: Modelled, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    chance = random.Random(seed)
    for name, choices in LIMITS.items():
        monkeypatch.setattr(limits, name, chance.choice(choices))
    for _ in range(150):
        modelled.change(chance)
        request = choose_request(modelled.store, chance)
        expected = encode(modelled.scan(request))
        try:
            answer = answer_range(modelled.store, request, chance.choice((None, 500)))
        except LargeAnswerError:
            walked = walk(modelled.store, request)
            while not walked.measure(chance.choice((1, 5)), 300):
                modelled.put(chance.choice(KEYS))
                modelled.delete(chance.choice(KEYS), b"")
            answer = b"".join(walked.pieces(3, 300))
            assert len(answer) == walked.size_bytes
            answer += walked.tail
            walked.close()
        assert answer == expected, request


def test_a_page_and_its_count_look_at_few_keys(
    modelled: Modelled, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "COUNT_BLOCK_ROWS", 8)
    store = modelled.store
    store.begin()
    for number in range(1000):
        store.put(b"many/%04d" % number, b"value", 0)
    revision = store.commit()
    modelled.apply(bytes((CommandKind.PUT,)) + encode(m.PutRequest(b"many/new")))
    modelled.member.run(5)
    request = m.RangeRequest(b"many/0100", b"many0", 5, revision)
    answer_range(store, request)  # an index on disk learns its blocks
    monkeypatch.setattr(limits, "PAGE_KEYS", 50)  # looking at more raises LargeAnswerError
    page = decode(m.RangeResponse, answer_range(store, request, 1000))
    assert (len(page.kvs), page.count, page.more) == (5, 900, True)


def test_keys_only_reads_no_row_from_an_index_in_memory() -> None:
    store = KeyValueStore(NoRows())
    store.begin()
    store.put(b"key", b"value", 0)
    store.commit()
    store.mark_flushed([change.row_id for change in store.changes])  # the view does not have it
    answer = answer_range(store, m.RangeRequest(b"a", b"z", keys_only=True))
    assert decode(m.RangeResponse, answer).kvs == [m.KeyValue(b"key", 2, 2, 1)]


def test_running_totals_equal_sums() -> None:
    chance = random.Random(1)
    numbers = [chance.randrange(9) for _ in range(21)]
    totals = RunningTotals(numbers)
    for at in range(len(numbers)):
        numbers[at] -= 3
        totals.add(at, -3)
        found = [totals.between(at, end) for end in range(at, len(numbers) + 1)]
        assert found == [0, *accumulate(numbers[at:])]
