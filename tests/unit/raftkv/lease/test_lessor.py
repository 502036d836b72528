"""Leases and their keys, as one state machine: what hangs on what, through rows and back."""

from __future__ import annotations

import random
from functools import partial

import pytest

from etcdwire.changes.rows import lease_of
from etcdwire.errors import RequestError
from raftkv.backend.schema import Table
from raftkv.lease import limits
from raftkv.lease.lessor import Lessor
from raftkv.replica.codecs.commands import (
    CommandKind,
    encode_checkpoint,
    encode_grant,
    encode_lease_expire,
    encode_revoke,
)
from raftkv.replica.state.machine import Machine
from raftkv.values import Index, Term
from tests.kit.one_member import new_machine

TERM = Term(5)


def put(key: bytes, lease: int) -> bytes:
    head = bytes((CommandKind.PUT, 0x0A, len(key))) + key
    return head + (b"\x18" + bytes((lease,)) if lease else b"")


def delete(key: bytes) -> bytes:
    return bytes((CommandKind.DELETE_RANGE, 0x0A, len(key))) + key


def apply(machine: Machine, command: bytes) -> object:
    (result,) = machine.apply(Index(1), TERM, (command,), True)
    return result


def attached(machine: Machine) -> dict[bytes, int]:
    """What the rows say."""
    return dict(machine.state.kv.index.leased_keys())


@pytest.mark.parametrize("seed", range(8))
def test_keys_hang_on_what_their_rows_say(seed: int) -> None:
    chance = random.Random(seed)
    machine = new_machine()
    stored: dict[bytes, bytes] = {}
    for _ in range(400):
        lease = chance.randrange(1, 6)
        key = b"k%d" % chance.randrange(12)
        apply(
            machine,
            chance.choice(
                [
                    encode_grant(lease, 100),
                    encode_revoke(lease),
                    encode_lease_expire(TERM, [lease]),
                    put(key, lease),
                    put(key, lease),
                    put(key, 0),
                    delete(key),
                ]
            ),
        )
        lessor = machine.state.lessor
        assert lessor.key_lease == attached(machine)
        for lease_id, found in lessor.leases.items():
            assert set(found.keys) == {k for k, i in lessor.key_lease.items() if i == lease_id}
        for table, name, row in machine.unflushed.take().others:
            assert table is Table.LEASES
            if row is None:
                del stored[name]
            else:
                stored[name] = row
        loaded = Lessor.load(stored.items())
        loaded.attach_all(machine.state.kv.index.leased_keys())
        assert {i: x.granted_s for i, x in loaded.leases.items()} == {
            i: x.granted_s for i, x in lessor.leases.items()
        }
        assert loaded.key_lease == lessor.key_lease


def test_what_a_leader_of_before_says_is_void() -> None:
    machine = new_machine()
    apply(machine, encode_grant(1, 100))
    apply(machine, put(b"k", 1))
    apply(machine, encode_lease_expire(TERM - 1, [1]))
    apply(machine, encode_checkpoint(TERM - 1, [(1, 3)]))
    assert machine.state.lessor.leases[1].remaining_s == 100
    assert machine.state.kv.latest(b"k") is not None
    apply(machine, encode_checkpoint(TERM, [(1, 3), (99, 5)]))
    assert machine.state.lessor.leases[1].remaining_s == 3
    apply(machine, encode_lease_expire(TERM, [1, 99]))
    assert not machine.state.lessor.leases
    assert machine.state.kv.latest(b"k") is None


def test_a_lease_with_many_keys_goes_in_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "KEYS_PER_REVISION", 10)
    machine = new_machine()
    apply(machine, encode_grant(1, 100))
    for number in range(35):
        apply(machine, put(b"k%02d" % number, 1))
    before = machine.state.kv.revision
    left = []
    while 1 in machine.state.lessor.leases:
        apply(machine, encode_lease_expire(TERM, [1]))
        left.append(len(machine.state.lessor.key_lease))
        if 1 in machine.state.lessor.leases:
            refused = apply(machine, put(b"late", 1))
            assert isinstance(refused, RequestError)
    assert left == [25, 15, 5, 0]
    assert machine.state.kv.revision == before + 4


def test_the_lease_of_a_row() -> None:
    machine = new_machine()
    for lease in (1, 127):
        apply(machine, encode_grant(lease, 100))
    apply(machine, put(b"a", 127))
    apply(machine, put(b"b", 0))
    assert [lease_of(machine.state.kv.latest(key) or b"") for key in (b"a", b"b")] == [127, 0]


class CountedKey(bytes):
    comparisons = 0

    def __lt__(self, other: bytes) -> bool:
        CountedKey.comparisons += 1
        return bytes.__lt__(self, other)


def test_the_keys_of_a_lease_that_ends_are_sorted_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "KEYS_PER_REVISION", 10)
    lessor, chance = Lessor(), random.Random(1)
    for _ in range(1000):
        lessor.attach(CountedKey(chance.randbytes(8)), 1)
    CountedKey.comparisons = 0
    while lessor.leases:
        lessor.expire([1], partial(detach, lessor))
    assert CountedKey.comparisons < 20_000


def detach(lessor: Lessor, keys: list[bytes]) -> None:
    for key in keys:
        lessor.attach(key, 0)


@pytest.mark.parametrize("seed", range(20))
def test_the_first_keys_go_first_whatever_happens_between(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As on a member that has just started, or that is of an earlier version."""
    monkeypatch.setattr(limits, "KEYS_PER_REVISION", 3)
    lessor, chance = Lessor(), random.Random(seed)
    for _ in range(60):
        lessor.attach(chance.randbytes(1), 1)
    while lessor.leases:
        keys = sorted(lessor.leases[1].keys)
        detach(lessor, chance.sample(keys, min(len(keys), chance.randrange(3))))
        if chance.random() < 0.3:  # a standby takes its primary's rows as they are
            lessor.attach(chance.randbytes(1), 1)
        first = sorted(lessor.leases[1].keys)[:3]
        assert lessor.expire([1], partial(detach, lessor)).keys == first
