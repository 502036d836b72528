"""The answer of a watch over all keys as rows, without a look into more than each row's numbers.

An event holds the bytes of a ``KeyValue`` as the source stores them, which is what a row wants: to
decode and encode them again takes three times as long. Answers of another shape than the usual one
are for the tables.
"""

from __future__ import annotations

from typing import Final

from etcdwire.changes.rows import CHANGES_MAX, Row
from etcdwire.protobuf import decode_varint, to_signed

_HEADER: Final = 0x0A
_WATCH_ID: Final = 0x10
_EVENT: Final = 0x5A
_TYPE: Final = 0x08
_KV: Final = 0x12


def read_rows(body: bytes) -> tuple[list[Row], set[int]] | None:
    """The rows of a ``WatchResponse`` and the leases that they name.

    Nothing if it says anything but events, or says them unusually; nor for more rows than one revision
    may have, as their places may not fit into their numbers.
    """
    rows: list[Row] = []
    leases: set[int] = set()
    at, end = 0, len(body)
    last = place = 0
    try:
        while at < end:
            tag = body[at]
            size, at = decode_varint(body, at + 1)
            if tag == _WATCH_ID:
                continue
            stop = at + size
            if tag == _EVENT:
                is_deletion = body[at] == _TYPE
                if is_deletion:
                    if body[at + 1] != 1:
                        return None
                    at += 2
                if body[at] != _KV:
                    return None
                size, at = decode_varint(body, at + 1)
                if at + size != stop:
                    return None
                revision, lease = _read_numbers(body, at, stop, is_deletion=is_deletion)
                if revision != last:
                    last, place = revision, 0
                rows.append((revision << 21 | place << 1 | is_deletion, body[at:stop]))
                place += 1
                if lease:
                    leases.add(lease)
            elif tag != _HEADER:
                return None
            at = stop
    except (IndexError, ValueError):  # damaged, or of another shape
        return None
    return (rows, leases) if 0 < len(rows) <= CHANGES_MAX and at == end else None


def _read_numbers(data: bytes, at: int, stop: int, *, is_deletion: bool) -> tuple[int, int]:
    """The revision and the lease of a ``KeyValue`` whose fields stand in their order, each once.

    Raises:
        ValueError: they do not.
    """
    if data[at] != 0x0A:
        raise ValueError
    size, at = decode_varint(data, at + 1)
    at += size
    revision = lease = 0
    tags = (0x18,) if is_deletion else (0x10, 0x18, 0x20)
    for tag in tags:
        if data[at] != tag:
            raise ValueError
        number, at = decode_varint(data, at + 1)
        if tag == 0x18:
            revision = number
    if at < stop and data[at] == 0x2A:
        size, at = decode_varint(data, at + 1)
        at += size
    if at < stop and data[at] == 0x30:
        lease, at = decode_varint(data, at + 1)
    if at != stop:
        raise ValueError
    return revision, to_signed(lease)
