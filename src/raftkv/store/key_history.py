"""A key's history in an index in memory: one flat list, since millions of them must fit.

    [create_revision, version, row id, row id, ...]        row ids ascending, newest last

``create_revision`` and ``version`` are those of the newest row, and count unless that is a deletion. They
do not follow from the older rows: ``etcdctl migrate`` writes over some of them, and adds first versions
to keys that exist. A member that counted would differ from one that started after a compaction.
"""

from __future__ import annotations

from bisect import bisect_right

from etcdwire.changes.rows import REVISION_SHIFT, origin_of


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
