"""Transactions: which contradict themselves, and that none is left half done."""

from __future__ import annotations

import random
import tracemalloc
from typing import Final

import pytest

from etcdwire.errors import DUPLICATE_KEY, TOO_MANY_OPS, RequestError
from etcdwire.hot import encode_field
from etcdwire.messages import (
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from raftkv.api.access import Caller
from raftkv.store.interfaces import NoRows
from raftkv.store.mvcc import KeyValueStore
from raftkv.store.txn import apply_txn, check_txn
from tests.kit.one_member import METHODS, OneMember

ALL: Final = (b"\0", b"\0")


def put(key: bytes, *, keeps: bool = False) -> RequestOp:
    return RequestOp(request_put=PutRequest(key, b"" if keeps else b"v", ignore_value=keeps))


def delete(key: bytes, end: bytes = b"") -> RequestOp:
    return RequestOp(request_delete_range=DeleteRangeRequest(key, end))


def inner(*success: RequestOp) -> RequestOp:
    return RequestOp(request_txn=TxnRequest([], [*success]))


@pytest.mark.parametrize(
    ("operations", "is_possible"),
    [
        ([put(b"a"), put(b"b")], True),
        ([put(b"a"), put(b"a")], False),
        ([delete(b"a"), put(b"a")], False),
        ([delete(b"a", b"c"), put(b"b")], False),
        ([delete(b"a", b"c"), put(b"c")], True),
        ([delete(*ALL), put(b"a")], True),
        ([put(b"a"), delete(*ALL)], True),
        ([put(b"b"), delete(b"a", b"\0")], True),
        ([delete(*ALL), inner(put(b"a"))], True),
        ([put(b"a"), inner(delete(*ALL))], True),
        ([delete(*ALL), put(b"a", keeps=True)], False),
        ([delete(*ALL), inner(put(b"a", keeps=True))], False),
        ([inner(delete(*ALL)), inner(put(b"a", keeps=True))], False),
        ([delete(b"b", b"\0"), put(b"a", keeps=True)], True),
    ],
)
def test_what_is_deleted_and_put(operations: list[RequestOp], *, is_possible: bool) -> None:
    """As in etcd, but for the last ones: there they end the member."""
    for txn in (TxnRequest([], operations), TxnRequest([], [], operations)):
        if is_possible:
            check_txn(txn, 128)
            continue
        with pytest.raises(RequestError) as caught:
            check_txn(txn, 128)
        assert caught.value == DUPLICATE_KEY


def _draw(chance: random.Random, depth: int = 0) -> list[RequestOp]:
    found = []
    for _ in range(chance.randrange(1, 4)):
        key = chance.choice((b"a", b"b", b"c"))
        kind = chance.randrange(5 if depth < 2 else 4)
        if kind < 2:
            found.append(put(key, keeps=chance.random() < 0.3))
        elif kind < 4:
            found.append(delete(key, chance.choice((b"", b"c", b"\0"))))
        else:
            branches = _draw(chance, depth + 1), _draw(chance, depth + 1)
            found.append(RequestOp(request_txn=TxnRequest([], *branches)))
    return found


def test_what_is_accepted_is_done_whole_or_not_at_all() -> None:
    chance = random.Random(36)
    done = undone = 0
    for _ in range(5000):
        txn = TxnRequest([], _draw(chance))
        try:
            check_txn(txn, 128)
        except RequestError:
            continue
        store = KeyValueStore(NoRows())
        present = chance.sample((b"a", b"b", b"c"), chance.randrange(4))
        apply_txn(store, TxnRequest([], [put(key) for key in present]))
        before = store.revision
        store.changes = []
        try:
            apply_txn(store, txn)
            done += 1
        except RequestError:
            assert (store.revision, store.changes) == (before, [])
            undone += 1
    assert done > 500
    assert undone > 50


@pytest.mark.parametrize("depth", [65, 600, 4000])
def test_transactions_within_transactions_have_an_end(depth: int) -> None:
    """However deep: also where decoding them goes deeper than functions may."""
    data = b""
    for _ in range(depth):
        data = encode_field(b"\x12", encode_field(b"\x22", data))
    answer = OneMember().call_bytes(METHODS["Txn"], data, Caller())
    assert answer.error == TOO_MANY_OPS


def test_each_level_of_a_transaction_may_have_all_operations() -> None:
    """In etcd the levels share them."""
    nested = RequestOp(
        request_txn=TxnRequest(success=[put(b"%d" % number) for number in range(4)])
    )
    check_txn(TxnRequest(success=[nested, put(b"a"), put(b"b"), put(b"c")]), 4)
    with pytest.raises(RequestError) as caught:
        check_txn(TxnRequest(success=[nested]), 3)
    assert caught.value == TOO_MANY_OPS


def test_a_comparison_of_a_range_has_one_value_in_memory_at_a_time() -> None:
    store, value = KeyValueStore(NoRows()), bytes(100_000)
    store.begin()
    for number in range(100):
        store.put(b"k%d" % number, value, 0)
    store.commit()
    guard = Compare(target=CompareTarget.VERSION, key=b"k", version=1, range_end=b"l")
    tracemalloc.start()
    try:
        assert apply_txn(store, TxnRequest([guard])) == (2, b"\x10\x01")
        assert tracemalloc.get_traced_memory()[1] < 10 * len(value)
    finally:
        tracemalloc.stop()
