"""Transactions of the usual shape do what all transactions do."""

from __future__ import annotations

from random import Random

import pytest

from etcdwire import messages as m
from etcdwire.errors import RequestError
from etcdwire.protobuf import encode
from etcdwire.usual_txn import read_usual_txn
from kvclient import delete, put
from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.txn import apply_txn, check_txn

KEYS = [b"a", b"b", b"c" * 127]
NUMBERS = ("version", "create_revision", "mod_revision")


def make_guard(random: Random) -> m.Compare:
    target = random.randrange(3)
    guard = m.Compare(random.randrange(4), target, random.choice(KEYS))
    setattr(guard, NUMBERS[target], random.choice([0, 1, 2, 3, 10, -1]))
    return guard


def make_operation(random: Random) -> m.RequestOp:
    key = random.choice(KEYS)
    kind = random.choice(["range", "put", "delete"])
    if kind == "range":
        return m.RequestOp(request_range=m.RangeRequest(key))
    if kind == "delete":
        return m.RequestOp(request_delete_range=m.DeleteRangeRequest(key))
    value = random.randbytes(random.choice([0, 1, 127, 128, 300]))
    return m.RequestOp(request_put=m.PutRequest(key, value, random.choice([0, 0, 0, 7])))


def make_txn(random: Random) -> m.TxnRequest:
    return m.TxnRequest(
        [make_guard(random) for _ in range(random.randrange(3))],
        [make_operation(random) for _ in range(random.randrange(4))],
        [make_operation(random) for _ in range(random.randrange(3))],
    )


def result_of(store, txn, *, is_answered):
    try:
        return apply_txn(store, txn, is_answered=is_answered)
    except RequestError as error:
        return error.message


@pytest.mark.parametrize("seed", range(40))
def test_both_decoders_give_the_same_responses_and_rows(seed: int) -> None:
    random = Random(seed)
    one, other = KeyValueStore(NoRows()), KeyValueStore(NoRows())
    usual_count = 0
    for _ in range(60):
        txn = make_txn(random)
        usual = read_usual_txn(encode(txn))
        if usual is None:
            continue
        usual_count += 1
        check_txn(txn, 128)
        is_answered = random.random() < 0.7
        found = result_of(one, usual, is_answered=is_answered)
        assert found == result_of(other, txn, is_answered=is_answered)
        assert one.changes == other.changes
        assert one.revision == other.revision
    assert usual_count > 15


@pytest.mark.parametrize(
    "txn",
    [
        m.TxnRequest([m.Compare(0, m.CompareTarget.VALUE, b"a", value=b"v")]),
        m.TxnRequest([m.Compare(0, m.CompareTarget.MOD, b"a", mod_revision=1, range_end=b"b")]),
        m.TxnRequest([m.Compare(0, m.CompareTarget.MOD, b"a", version=1)]),
        m.TxnRequest([m.Compare(0, 9, b"a", version=1)]),
        m.TxnRequest([m.Compare(0, 0, b"", version=1)]),
        m.TxnRequest([], [m.RequestOp(request_put=m.PutRequest(b""))]),
        m.TxnRequest([], [m.RequestOp(request_put=m.PutRequest(b"a", b"v", prev_kv=True))]),
        m.TxnRequest([], [m.RequestOp(request_range=m.RangeRequest(b"a", b"b"))]),
        m.TxnRequest([], [m.RequestOp(request_txn=m.TxnRequest())]),
        m.TxnRequest([], [m.RequestOp(request_put=m.PutRequest(b"a"))] * 2),
        m.TxnRequest([], [put("a", ""), put("b", ""), delete("a")]),
    ],
)
def test_fast_decoder_declines_other_shapes(txn: m.TxnRequest) -> None:
    assert read_usual_txn(encode(txn)) is None


def test_truncated_transaction_is_not_decoded_as_whole() -> None:
    txn = make_txn(Random(3))
    whole = encode(txn)
    assert read_usual_txn(whole) is not None
    for end in range(1, len(whole)):
        part = read_usual_txn(whole[:end])
        assert part is None or part != read_usual_txn(whole)


def test_fast_decoder_stops_at_the_operation_limit() -> None:
    put = m.RequestOp(request_put=m.PutRequest(b"a", b"1"))
    guards = [m.Compare(0, 0, b"a", version=1)] * 3
    whole = encode(m.TxnRequest(guards, [put]))
    assert read_usual_txn(whole, 3) is not None
    assert read_usual_txn(whole, 2) is None
