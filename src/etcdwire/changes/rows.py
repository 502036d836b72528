"""Changes of the v3 key space as rows: what a replica needs to repeat them with their revisions.

A row is a number and a ``KeyValue``. The number says the revision, the place within it, and whether
the key was deleted: ``revision << 21 | place << 1 | deleted``. Rows sort by time. The bytes of a
``KeyValue`` are those that the source stores, so that both sides have the same ``HashKV``.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Final

from etcdwire.hot import encode_key_value, encode_tombstone
from etcdwire.messages import Event
from etcdwire.protobuf import decode_varint, encode_varint, to_signed

Row = tuple[int, bytes]
REVISION_SHIFT: Final = 21
CHANGES_MAX: Final = 1 << (REVISION_SHIFT - 1)
"""Of one revision: more cannot be numbered. An etcd has more if a request deleted a million keys."""
_HEAD: Final = struct.Struct(">QI")
"""Number and length; the ``KeyValue`` follows."""
_VARINT: Final = rb"[\x80-\xff]{0,9}[\x00-\x7f]"
_BEFORE_VALUE: Final = re.compile(rb"\x10%b\x18%b\x20%b\x2a(%b)" % ((_VARINT,) * 4))
"""What a put has between its key and its value; the group is the value's length."""
_encode_length: Final = lru_cache(maxsize=4096)(encode_varint)


class TooManyChangesError(ValueError):
    """A revision has more changes than can be numbered."""

    def __init__(self, revision: int) -> None:
        super().__init__(
            f"revision {revision} has more than {CHANGES_MAX} changes: "
            "nobody can follow the cluster until it has compacted them"
        )
        self.revision = revision


def revision_of(row: Row) -> int:
    """The revision that a row belongs to."""
    return row[0] >> REVISION_SHIFT


def change_of(row: Row) -> tuple[int, bytes]:
    """A row without its place: where a compaction took others of its revision, a watch tells another."""
    return row[0] & 1, row[1]


def key_of(row: bytes) -> bytes:
    """The key of an encoded KeyValue: field 1 comes first, as we write it."""
    length = row[1]
    if length < 128:
        return row[2 : 2 + length]
    at, shift, length = 2, 7, length & 127
    while True:
        byte = row[at]
        at += 1
        length |= (byte & 127) << shift
        if byte < 128:
            return row[at : at + length]
        shift += 7


def is_of_no_key(row: bytes) -> bool:
    """Whether an encoded KeyValue has the empty key: ``etcdutl`` writes such a row."""
    return row[1] == 0


def origin_of(row: bytes) -> tuple[int, int]:
    """(create revision, version) of an encoded KeyValue; its fields stand in order, as we write them."""
    size, at = decode_varint(row, 1)
    at += size
    created = version = 0
    end = len(row)
    while at < end:
        tag = row[at]
        if tag >= 0x2A:  # the value: nothing of interest follows
            break
        number, at = decode_varint(row, at + 1)
        if tag == 0x10:
            created = number
        elif tag == 0x20:
            version = number
    return created, version


def numbers_of(row: bytes) -> tuple[int, int, int]:
    """(create revision, version, lease) of an encoded KeyValue, 0 for what is not there."""
    size, at = decode_varint(row, 1)
    at += size
    found = {0x10: 0, 0x20: 0, 0x30: 0}
    end = len(row)
    while at < end:
        tag = row[at]
        number, at = decode_varint(row, at + 1)
        if tag == 0x2A:
            at += number
        else:
            found[tag] = number
    return found[0x10], found[0x20], to_signed(found[0x30])


def lease_of(row: bytes) -> int:
    """The lease of an encoded KeyValue, 0 for none.

    Most rows end with their value, and so have none. That is quicker to see than to decode them.
    """
    size = len(row)
    usual = size > 1 and row[1] < 128 and _BEFORE_VALUE.match(row, 2 + row[1])
    if usual and usual[1] == _encode_length(size - usual.end()):
        return 0
    return numbers_of(row)[2]


def rows_of(events: Iterable[Event]) -> Iterator[Row]:
    """The rows of whole revisions, from the events of a watch over all keys, in their order.

    Raises:
        TooManyChangesError: see there.
    """
    revision = place = 0
    for event in events:
        kv = event.kv
        if kv is None:
            continue
        if kv.mod_revision != revision:
            revision, place = kv.mod_revision, 0
        if place >= CHANGES_MAX:
            raise TooManyChangesError(revision)
        number = revision << REVISION_SHIFT | place << 1 | event.type
        place += 1
        if event.type:
            yield number, encode_tombstone(kv.key, revision)
        else:
            yield (
                number,
                encode_key_value(
                    kv.key, kv.create_revision, revision, kv.version, kv.value, kv.lease
                ),
            )


def encode_rows(rows: Iterable[Row]) -> bytes:
    """Rows as bytes, one after the other."""
    return b"".join(_HEAD.pack(number, len(row)) + row for number, row in rows)


def decode_rows(data: bytes) -> Iterator[Row]:
    """Rows from bytes.

    Raises:
        ValueError: cut short.
    """
    at = 0
    while at < len(data):
        if at + _HEAD.size > len(data):
            raise ValueError("a row is cut short")
        number, size = _HEAD.unpack_from(data, at)
        at += _HEAD.size
        if at + size > len(data):
            raise ValueError("a row is cut short")
        yield number, data[at : at + size]
        at += size
