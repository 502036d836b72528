"""A key's history in an index in memory: one flat list, since millions of them must fit.

    [create_revision, version, row id, row id, ...]        row ids ascending, newest last

``create_revision`` and ``version`` are those of the newest row, and count unless that is a deletion. They
do not follow from the older rows: ``etcdctl migrate`` writes over some of them, and adds first versions
to keys that exist. A member that counted would differ from one that started after a compaction.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Container, Iterable

from etcdwire.changes.rows import REVISION_SHIFT, key_of, origin_of
from etcdwire.protobuf import encode_varint

_KEY_HEADS = [b"\x0a%c" % size for size in range(128)]


def visible_at(history: list[int], revision: int) -> int:
    """The row id of a key at a revision (0: now), 0 when it does not exist then."""
    if revision <= 0:
        row_id = history[-1]
    else:
        at = bisect_right(history, (revision + 1 << REVISION_SHIFT) - 1, 2)
        if at == 2:
            return 0
        row_id = history[at - 1]
    return 0 if row_id & 1 else row_id


def all_visible_at(histories: Iterable[list[int]], revision: int) -> list[int]:
    """``visible_at`` for many keys."""
    last = last_row_id(revision)
    return [
        row_id if (row_id := one[-1]) <= last and not row_id & 1 else visible_at(one, revision)
        for one in histories
    ]


def last_row_id(revision: int) -> int:
    """The last row id that a revision (0: now) can have."""
    return (revision + 1 << REVISION_SHIFT) - 1 if revision > 0 else (1 << 63) - 1


def first_needed(history: list[int], compacted: int) -> int:
    """The position of the oldest row that a compaction keeps.

    The newest row at or before the compacted revision stays, unless it is an older deletion.
    """
    at = bisect_right(history, (compacted + 1 << REVISION_SHIFT) - 1, 2)
    if at > 2 and (not history[at - 1] & 1 or history[at - 1] >> REVISION_SHIFT == compacted):
        return at - 1
    return at


def read_histories(
    rows: Iterable[tuple[int, bytes]], row_of: Callable[[int], bytes], tell: Callable[[int], None]
) -> tuple[dict[bytes, list[int]], int]:
    """The history of every key, and the last revision; ``tell`` hears how many rows are done."""
    index: dict[bytes, list[int]] = {}
    main = 0
    for number, (row_id, row) in enumerate(rows):
        if not number & 0xFFFF:
            tell(number)
        key = key_of(row)
        history = index.get(key)
        main = row_id >> REVISION_SHIFT
        if history is not None:
            history.append(row_id)
        elif row_id & 1:
            index[key] = [main, 0, row_id]
        else:
            created, version = read_origin(row, len(key), main)
            index[key] = [created, version, row_id]  # unpacking would leave spare room
    for key, history in index.items():
        newest = history[-1]
        if newest != history[2] and not newest & 1:
            history[0], history[1] = read_origin(
                row_of(newest), len(key), newest >> REVISION_SHIFT
            )
    return index, main


def read_origin(row: bytes, key_bytes: int, main: int) -> tuple[int, int]:
    """(create revision, version) of an encoded KeyValue that was written at revision ``main``.

    At a start this is asked once per key. Its fields stand in order, as we write them; nearly all
    keys of a large store were written once.
    """
    at = 2 + key_bytes
    if key_bytes >= 128 or row[at] != 0x10:
        return origin_of(row)
    created, shift = 0, 0
    while True:
        at += 1
        byte = row[at]
        created |= (byte & 127) << shift
        if byte < 128:
            break
        shift += 7
    if created == main:
        return main, 1
    return origin_of(row)


def encode_key_rows(
    keys: list[bytes], row_ids: list[int], index: dict[bytes, list[int]], leased: Container[bytes]
) -> list[bytes]:
    """Encode KeyValues without a value from the histories alone.

    A row stays empty unless it is the newest of a short key without a lease.
    """
    rows = []
    known, modified, numbers = 0, b"", b""  # the keys of one transaction share their revision
    for key, row_id, history in zip(keys, row_ids, map(index.__getitem__, keys), strict=True):
        size = len(key)
        if history[-1] != row_id or size > 127 or key in leased:
            rows.append(b"")
            continue
        main = row_id >> REVISION_SHIFT
        if main != known:
            known, modified, numbers = main, encode_varint(main), b""
        if history[0] == main and history[1] == 1:
            numbers = numbers or b"\x10%b\x18%b\x20\x01" % (modified, modified)
            rows.append(_KEY_HEADS[size] + key + numbers)
        else:
            parts = encode_varint(history[0]), modified, encode_varint(history[1])
            rows.append(_KEY_HEADS[size] + key + b"\x10%b\x18%b\x20%b" % parts)
    return rows
