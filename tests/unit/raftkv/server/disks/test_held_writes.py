"""Writes that wait for the store are bounded in time and memory, and keep their order."""

from __future__ import annotations

from raftkv.replica.codecs.commands import CommandKind, encode_lease_expire
from raftkv.server.disks.pressure.held_writes import HELD_BYTES_MAX, WAIT_MAX_S, HeldWrites

PUT = bytes((CommandKind.PUT,))


def test_they_keep_their_order_and_expiry_passes_them() -> None:
    held, expiry = HeldWrites(), encode_lease_expire(1, [7])
    assert held.hold([PUT + b"a", expiry, PUT + b"b"], [1, 2, 3], 0) == ([expiry], [2])
    assert held.release([PUT + b"c"], [4]) == ([PUT + b"a", PUT + b"b", PUT + b"c"], [1, 3, 4])
    assert not held


def test_those_beyond_either_limit_are_refused_and_never_proposed() -> None:
    held, half = HeldWrites(), PUT + bytes(HELD_BYTES_MAX // 2)
    held.hold([half], [1], 0)
    held.hold([half, half], [2, 3], 1)
    assert held.take_refused(1) == [3]
    assert held.take_refused(WAIT_MAX_S) == [1]
    held.hold([half], [4], WAIT_MAX_S)
    assert held.take_refused(WAIT_MAX_S) == []
    assert held.release([], [])[1] == [2, 4]


def test_no_command_of_a_standby_is_left_out() -> None:
    held, rows = HeldWrites(), bytes((CommandKind.STANDBY,)) + bytes(HELD_BYTES_MAX)
    assert held.hold([rows, rows], [1, 2], 0) == ([], [])
    assert held.take_refused(2 * WAIT_MAX_S) == []
    assert held
    assert held.release([rows], [3])[1] == [1, 2, 3]


def test_only_commands_of_a_standby_end_with_the_term() -> None:
    held = HeldWrites()
    held.hold([bytes((CommandKind.STANDBY,)), PUT], [1, 2], 0)
    assert held.end_term() == [1]
    assert held.release([], []) == ([PUT], [2])
