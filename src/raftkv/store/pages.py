"""Reading a range in key order, one page at a time: a page costs its own size."""

from __future__ import annotations

import re
from typing import Final

from etcdwire.protobuf import decode_varint, encode_varint
from raftkv.store.mvcc import KeyValueStore

_HEADS_MAX: Final = 4096
_NUMBERS: Final = re.compile(rb"(?:[\x10\x18\x20][\x80-\xff]*[\x00-\x7f])*")
"""The fields of a KeyValue between its key and its value."""


class _Heads(dict[int, bytes]):
    """What precedes a row in a RangeResponse, by the row's size."""

    def __missing__(self, size_bytes: int) -> bytes:
        head = b"\x12" + encode_varint(size_bytes)
        if size_bytes < _HEADS_MAX:
            self[size_bytes] = head
        return head


_HEADS: Final = _Heads()


def join_rows(rows: list[bytes], tail: bytes = b"") -> bytes:
    """Rows as the fields of a RangeResponse, and the fields that follow them."""
    parts = rows * 2
    parts[::2], parts[1::2] = map(_HEADS.__getitem__, map(len, rows)), rows
    parts.append(tail)
    return b"".join(parts)


def size_of_rows(rows: list[bytes]) -> int:
    """The length of ``join_rows``."""
    sizes = list(map(len, rows))
    return sum(sizes) + sum(map(len, map(_HEADS.__getitem__, sizes)))


def find_keys(
    store: KeyValueStore, first: bytes, range_end: bytes, revision: int, wanted: int, keys_max: int
) -> tuple[list[bytes], list[int], bytes | None]:
    """The first ``wanted`` keys that exist, their row ids, and where the range goes on, if it may.

    Deleted keys stay in the index until a compaction. It looks at ``keys_max`` keys at most.
    """
    seen = min(wanted, keys_max)
    keys, row_ids, rest = store.index.page(first, range_end, revision, seen)
    while rest is not None and len(keys) < wanted and seen < keys_max:
        step = min(max(wanted, seen) - len(keys), keys_max - seen)
        more_keys, more_ids, rest = store.index.page(rest, range_end, revision, step)
        keys += more_keys
        row_ids += more_ids
        seen += step
    if len(keys) > wanted:
        return keys[:wanted], row_ids[:wanted], keys[wanted]
    return keys, row_ids, rest


def read_rows(
    store: KeyValueStore, keys: list[bytes], row_ids: list[int], bytes_max: int, *, keys_only: bool
) -> list[bytes]:
    """The rows of keys as an answer shows them; the first ones only, once ``bytes_max`` were read."""
    if not keys_only:
        return store.rows.get_many(row_ids, bytes_max)
    rows = store.index.encode_keys(keys, row_ids, store.leases.key_lease)
    if all(rows):
        return rows
    missing = [at for at, row in enumerate(rows) if not row]
    found = store.rows.get_many([row_ids[at] for at in missing], bytes_max)
    for at, row in zip(missing, found, strict=False):
        rows[at] = without_value(row)
    return rows if len(found) == len(missing) else rows[: missing[len(found)]]


def without_value(row: bytes) -> bytes:
    """A row as ``keys_only`` shows it."""
    size, at = decode_varint(row, 1)
    numbers = _NUMBERS.match(row, at + size)
    assert numbers is not None
    value_at = numbers.end()
    if value_at == len(row) or row[value_at] != 0x2A:
        return row
    size, at = decode_varint(row, value_at + 1)
    return row[:value_at] + row[at + size :]
