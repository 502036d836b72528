"""However a request is encoded: workers, the member that is asked and all others read the same."""

from __future__ import annotations

import random
from types import SimpleNamespace
from typing import Any, cast

import pytest

from etcdwire import errors
from etcdwire import messages as m
from etcdwire.protobuf import DEPTH_MAX, Message
from raftkv.api.access import Caller
from raftkv.server.workers import frames as f
from raftkv.server.workers.relays import Gathering
from raftkv.store.txn import NESTING_MAX
from raftkv.values import Index
from tests.kit.odd_encodings import encode_oddly, hide_nesting
from tests.kit.one_member import METHODS, OneMember, new_machine
from tests.unit.raftkv.api.test_batches import Shape, serve_together

KEYS = (b"", b"a", b"a", b"b", b"b", b"\x12", b"k" * 127, b"k" * 128)
VALUES = (b"", b"v", b"v", b"v" * 128, b"v" * 3000)
GATHERED = {"Put": f.PUTS, "Range": f.RANGES, "Txn": f.TXNS}
SHAPES = {"Put": Shape.PUT, "Range": Shape.READ, "Txn": Shape.TXN}


class Pair(OneMember):
    """With another member, which knows the log alone."""

    def __init__(self) -> None:
        super().__init__()
        self.other = new_machine()

    def apply(self, command: bytes) -> object:
        self.other.apply(Index(self.applied_index + 1), self.term, (command,), False)
        result = super().apply(command)
        assert self.other.chain == self.machine.chain, command
        return result


def draw_request(chance: random.Random, depth: int = 0) -> tuple[str, Message]:
    name = chance.choice(("Put", "Put", "Range", "DeleteRange", *["Txn"] * (3, 1, 0)[depth]))
    key = chance.choice(KEYS)
    if name == "Put":
        return name, m.PutRequest(key, chance.choice(VALUES), prev_kv=chance.random() < 0.1)
    if name != "Txn":
        kind = m.RangeRequest if name == "Range" else m.DeleteRangeRequest
        return name, kind(key, chance.choice((b"", b"", b"", b"c")))
    txn = m.TxnRequest()
    if chance.random() < 0.6:
        txn.compare.append(m.Compare(chance.randrange(4), key=key, version=chance.randrange(2)))
    names = ("Range", "Put", "DeleteRange", "Txn")
    for _ in range(chance.randrange(4)):
        inner, request = draw_request(chance, depth + 1)
        members: list[Any] = [request if one == inner else None for one in names]
        chance.choice((txn.success, txn.failure)).append(m.RequestOp(*members))
    return name, txn


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_what_one_accepts_all_read_alike(seed: int) -> None:
    chance, member, behind_worker = random.Random(seed), Pair(), Pair()
    link = SimpleNamespace(touch=lambda: None)
    gathering = Gathering(cast(Any, link), cast(Any, SimpleNamespace(max_txn_ops=128)))
    for _ in range(3000):
        name, request = draw_request(chance)
        data = encode_oddly(request, chance)
        applied = member.applied_index
        answer = member.call_bytes(METHODS[name], data, Caller())
        if answer.error is not None and answer.error.code == errors.Code.INTERNAL:
            assert "unmarshalling" in answer.error.message, (name, data)
            assert member.applied_index == applied, "it was refused before the log"
        if name in GATHERED and gathering.take(GATHERED[name], 1, 1, 1, data):
            relayed = serve_together(behind_worker, SHAPES[name], [("", data)])
            assert relayed == [answer.error or answer.body], (name, data)
        else:
            behind_worker.call_bytes(METHODS[name], data, Caller())
        assert behind_worker.machine.chain == member.machine.chain, (name, data)
    assert member.machine.state.kv.revision > 500


@pytest.mark.parametrize("has_long_tags", [False, True])
def test_nesting_that_no_check_sees_is_bounded(has_long_tags: bool) -> None:
    member = Pair()
    for levels in (NESTING_MAX, DEPTH_MAX // 2 - 1, DEPTH_MAX // 2, 160, 400, 2000):
        data = hide_nesting(levels, has_long_tags=has_long_tags)
        error = member.call_bytes(METHODS["Txn"], data, Caller()).error
        assert error == (None if levels < DEPTH_MAX // 2 else errors.TOO_MANY_OPS), levels
