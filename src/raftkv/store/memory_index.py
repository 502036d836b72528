"""The index of a store that is small enough to keep it in memory.

Each key has a history, which is one flat list so that millions of them fit:

    [create_revision, version, row id, row id, ...]        row ids ascending

The first two belong to the newest row, and mean nothing if that is a tombstone. They cannot be derived
from older rows, because ``etcdctl migrate`` overwrites some and restarts the versions of live keys.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Container, Iterator
from itertools import compress

from etcdwire.changes.rows import REVISION_SHIFT, key_of, lease_of, origin_of
from etcdwire.protobuf import encode_varint
from raftkv.store.index import NEWEST, ROW_END, Count, Origin, Page, bounds_of, last_row_id
from raftkv.store.interfaces import ReadView
from raftkv.store.key_order import KeyOrder
from raftkv.store.row_table import RowTable

_KEY_HEADS = [b"\x0a%c" % size for size in range(128)]


class MemoryIndex:
    """Implements ``KeyIndex`` with a dictionary and a sorted set."""

    def __init__(self, rows: RowTable[ReadView]) -> None:
        self._rows = rows
        self._histories: dict[bytes, list[int]] = {}
        self._order, self._deleted = KeyOrder(), KeyOrder()
        self._prune_from = b""
        self.live_count = 0

    def load(self, on_progress: Callable[[int], None]) -> int:
        """Index all flushed rows, and return the revision of the last one."""
        histories, main = self._histories, 0
        for number, (row_id, row) in enumerate(self._rows.view.scan_rows(0, ROW_END)):
            if not number & 0xFFFF:
                on_progress(number)
            key = key_of(row)
            history = histories.get(key)
            main = row_id >> REVISION_SHIFT
            if history is not None:
                history.append(row_id)
            else:
                created, version = (main, 0) if row_id & 1 else _read_origin(row, len(key), main)
                histories[key] = [created, version, row_id]  # unpacking would over-allocate
        deleted = []
        for key, history in histories.items():
            newest = history[-1]
            if newest & 1:
                deleted.append(key)
            elif newest != history[2]:
                row = self._rows.get(newest)
                history[0], history[1] = _read_origin(row, len(key), newest >> REVISION_SHIFT)
        self._order, self._deleted = KeyOrder(sorted(histories)), KeyOrder(sorted(deleted))
        self.live_count = len(histories) - len(deleted)
        return main

    def free(self, keys_max: int) -> bool:
        """Free part of a replaced index, to avoid one long pause; return whether it is empty."""
        histories = self._histories
        for _ in range(min(keys_max, len(histories))):
            histories.popitem()
        return not histories and self._order.free(keys_max) and self._deleted.free(keys_max)

    def add_put(self, key: bytes, row_id: int, main: int) -> tuple[list[int], int]:
        history = self._histories.get(key)
        if history is None:
            self._histories[key] = history = [main, 1, row_id]
            self._order.add(key)
            self.live_count += 1
            return history, 0
        previous = history[-1]
        if previous & 1:
            self.live_count += 1
            self._deleted.remove(key)
            history[0], history[1] = main, 1
            previous = 0
        else:
            history[1] += 1
        history.append(row_id)
        return history, previous

    def add_row(self, key: bytes, row_id: int, row: bytes) -> int:
        main = row_id >> REVISION_SHIFT
        history, previous = self.add_put(key, row_id, main)
        if row_id & 1:
            self._deleted.add(key)
            self.live_count -= 1
        else:
            history[0], history[1] = _read_origin(row, len(key), main)
        return previous

    def add_tombstones(self, keys: list[bytes], row_ids: list[int]) -> None:
        for key, row_id in zip(keys, row_ids, strict=True):
            self._histories[key].append(row_id)
        self._deleted.add_all(keys)
        self.live_count -= len(keys)

    def find(self, key: bytes, until: int = NEWEST) -> int:
        history = self._histories.get(key)
        if history is None:
            return 0
        row_id = history[-1]
        if row_id > until:
            return _find_earlier(history, until)
        return 0 if row_id & 1 else row_id

    def revisions(self, key: bytes) -> tuple[int, int, int]:
        history = self._histories.get(key)
        if history is None or history[-1] & 1:
            return 0, 0, 0
        return history[-1] >> REVISION_SHIFT, history[0], history[1]

    def page(self, key: bytes, range_end: bytes, revision: int, keys_max: int) -> Page:
        keys = self._order.take(*bounds_of(key, range_end), keys_max + 1)
        rest = keys.pop() if len(keys) > keys_max else None
        until = last_row_id(revision)
        row_ids = [
            (0 if last & 1 else last) if (last := one[-1]) <= until else _find_earlier(one, until)
            for one in map(self._histories.__getitem__, keys)
        ]
        if all(row_ids):
            return keys, row_ids, rest
        return list(compress(keys, row_ids)), list(filter(None, row_ids)), rest

    def origins(self, key: bytes, range_end: bytes) -> list[Origin]:
        histories = map(self._histories.__getitem__, self._order.scan(*bounds_of(key, range_end)))
        return [(one[-1], one[0], one[1]) for one in histories if not one[-1] & 1]

    def count(self, start: bytes, end: bytes | None, revision: int, steps_max: int) -> Count:
        if revision <= 0:
            return self._order.count(start, end) - self._deleted.count(start, end), None
        keys, _, rest = self.page(start, end or b"\0", revision, steps_max)
        return len(keys), rest

    def count_at_most(self, start: bytes, end: bytes | None) -> int:
        return self._order.count(start, end)

    def versions(
        self, start: bytes, below: int, end: bytes | None
    ) -> Iterator[tuple[bytes, int, bool]]:
        for key in self._order.scan(start, end):
            history = self._histories[key]
            is_newest = key != start or below == ROW_END
            last = len(history) if is_newest else bisect_left(history, below, 2)
            for at in range(last - 1, 1, -1):
                yield key, history[at], is_newest
                is_newest = False

    def encode_keys(
        self, keys: list[bytes], row_ids: list[int], leased: Container[bytes]
    ) -> list[bytes]:
        """A history suffices for the newest row of a short key without a lease."""
        histories = map(self._histories.__getitem__, keys)
        rows = []
        known, modified, numbers = 0, b"", b""  # the keys of one transaction share their revision
        for key, row_id, history in zip(keys, row_ids, histories, strict=True):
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

    def leased_keys(self) -> Iterator[tuple[bytes, int]]:
        for key, history in self._histories.items():
            if not history[-1] & 1 and (lease := lease_of(self._rows.get(history[-1]))):
                yield key, lease

    def prune(self, revision: int, steps_max: int, due: int) -> tuple[list[int], bool]:
        obsolete: list[int] = []
        empty: list[bytes] = []
        cursor: bytes | None = None
        left, until = steps_max + due, last_row_id(revision)
        for key in self._order.scan(self._prune_from, None):
            if left <= 0:
                cursor = key
                break
            history = self._histories[key]
            stop = bisect_right(history, until, 2)
            last = history[stop - 1]
            if stop > 2 and (not last & 1 or last >> REVISION_SHIFT == revision):
                stop -= 1  # the newest compacted row stays, unless it is an older tombstone
            if stop > 2:
                if stop - 2 > left:  # a long history takes several calls
                    stop, cursor = 2 + left, key
                obsolete.extend(history[2:stop])
                del history[2:stop]
            left -= max(stop - 2, 1)
            if len(history) == 2:
                empty.append(key)
            if cursor is not None:
                break
        for key in empty:
            del self._histories[key]
            self._order.remove(key)
            self._deleted.remove(key)
        self._prune_from = cursor or b""
        return obsolete, cursor is None

    def evict(self, last_id: int, rows: list[bytes]) -> None:
        """Flushed rows stay in this index."""


def _find_earlier(history: list[int], until: int) -> int:
    at = bisect_right(history, until, 2)
    return 0 if at == 2 or history[at - 1] & 1 else history[at - 1]


def _read_origin(row: bytes, key_bytes: int, main: int) -> tuple[int, int]:
    """``origin_of``, but faster for a key that was written once, as most keys at a start are."""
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
