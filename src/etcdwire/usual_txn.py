"""Transactions as nearly all clients send them, as plain tuples: a third of the time of messages.

Kubernetes, locks and elections compare numbers of some keys, write some, and read some others.
What has any other shape is decoded as a ``TxnRequest``.
"""

from __future__ import annotations

import sys
from typing import Final

from etcdwire.protobuf import DecodeError, decode_varint, to_signed

RANGE: Final = 0x0A
PUT: Final = 0x12
DELETE: Final = 0x1A
"""Tags of ``RequestOp``."""

Guard = tuple[bytes, int, int, int]
"""Key, target and result as ``CompareTarget`` and ``CompareResult`` have them, and the number."""
Operation = tuple[int, bytes, bytes, int]
"""Tag, key, and of a put value and lease."""
UsualTxn = tuple[list[Guard], list[Operation], list[Operation], bool]
"""What is compared, what follows when all of it holds, what else, and whether a branch has a put."""

_NUMBER_TAGS: Final = (0x20, 0x28, 0x30)
"""Of version, create and mod revision: in ``CompareTarget``'s order."""


def read_usual_txn(data: bytes, ops_max: int = sys.maxsize) -> UsualTxn | None:
    """Read a TxnRequest of the usual shape; None for all others, and for what is damaged.

    It writes, and no key twice in a branch. One with more guards, or more operations in a branch,
    than ``ops_max`` is read no further.
    """
    guards: list[Guard] = []
    success: list[Operation] = []
    failure: list[Operation] = []
    written_count = 0
    has_put = False
    at, end = 0, len(data)
    try:
        while at < end:
            tag = data[at]
            begin, stop = _find_field(data, at)
            if stop > end:
                return None
            if tag == 0x0A:
                guard = _read_guard(data, begin, stop)
                if guard is None:
                    return None
                guards.append(guard)
                if len(guards) > ops_max:
                    return None
            elif tag in (0x12, 0x1A):
                operation = _read_operation(data, begin, stop)
                if operation is None:
                    return None
                branch = success if tag == 0x12 else failure
                branch.append(operation)
                if len(branch) > ops_max:
                    return None
                if operation[0] != RANGE:
                    written_count += 1
                    has_put = has_put or operation[0] == PUT
            else:
                return None
            at = stop
    except (IndexError, DecodeError):
        return None
    if not written_count:
        return None
    if written_count > 1 and (_writes_twice(success) or _writes_twice(failure)):
        return None
    return guards, success, failure, has_put


def _writes_twice(operations: list[Operation]) -> bool:
    keys = [key for tag, key, _, _ in operations if tag != RANGE]
    return len(set(keys)) < len(keys)


def _find_field(data: bytes, at: int) -> tuple[int, int]:
    """(begin, end) of a field's bytes; beyond all data where its length has three bytes."""
    size = data[at + 1]
    if size < 128:
        return at + 2, at + 2 + size
    high = data[at + 2]
    if high > 127:
        return at, len(data) + 1
    return at + 3, at + 3 + (size & 127 | high << 7)


def _read_guard(data: bytes, at: int, stop: int) -> Guard | None:
    result = target = 0
    if data[at] == 0x08:
        result = data[at + 1]
        at += 2
    if data[at] == 0x10:
        target = data[at + 1]
        at += 2
    if data[at] != 0x1A or result > 3 or target > 2:
        return None
    size = data[at + 1]
    number_at = at + 2 + size
    if not 0 < size < 128 or data[number_at] != _NUMBER_TAGS[target]:
        return None
    number, end = decode_varint(data, number_at + 1)
    return (data[at + 2 : number_at], target, result, to_signed(number)) if end == stop else None


def _read_operation(data: bytes, at: int, stop: int) -> Operation | None:
    tag = data[at]
    key_at, end = _find_field(data, at)
    if end != stop or data[key_at] != 0x0A:
        return None
    size = data[key_at + 1]
    rest = key_at + 2 + size
    if not 0 < size < 128:
        return None
    key = data[key_at + 2 : rest]
    if rest == stop:
        return (tag, key, b"", 0) if tag in (RANGE, PUT, DELETE) else None
    if tag != PUT or data[rest] != 0x12:
        return None
    value_at, value_end = _find_field(data, rest)
    lease = 0
    if value_end < stop and data[value_end] == 0x18:
        number, end = decode_varint(data, value_end + 1)
        lease = to_signed(number)
    else:
        end = value_end
    return (tag, key, data[value_at:value_end], lease) if end == stop else None
