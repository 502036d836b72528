"""A sorted set of keys in blocks: order for ranges, touched only when a key is new or forgotten.

Point look-ups never come here (a dictionary serves them). One flat list would move megabytes on
each insert into a million keys; blocks of ``BLOCK_KEYS`` keep an insert below a microsecond.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator
from itertools import chain
from typing import Final

from raftkv.store import limits
from raftkv.store.running_totals import RunningTotals

_SORTED_PER_INSERT: Final = 10
"""Sorting in so many keys takes as long as inserting one."""


class KeyOrder:
    """Keys in byte order."""

    __slots__ = ("_blocks", "_firsts", "_totals")

    def __init__(self, sorted_keys: list[bytes] | None = None) -> None:
        keys = sorted_keys or []
        self._blocks = [
            keys[i : i + limits.BLOCK_KEYS] for i in range(0, len(keys), limits.BLOCK_KEYS)
        ] or [[]]
        self._firsts = [block[0] if block else b"" for block in self._blocks]
        self._totals: RunningTotals | None = None
        """Of the blocks' sizes: made when a count needs it, dropped when blocks come or go."""

    def add(self, key: bytes) -> None:
        """Insert a key that is not in the set."""
        at = max(bisect_right(self._firsts, key) - 1, 0)
        block = self._blocks[at]
        insort(block, key)
        self._firsts[at] = block[0]
        if len(block) > 2 * limits.BLOCK_KEYS:
            self._blocks.insert(at + 1, block[limits.BLOCK_KEYS :])
            self._firsts.insert(at + 1, block[limits.BLOCK_KEYS])
            del block[limits.BLOCK_KEYS :]
            self._totals = None
        elif self._totals is not None:
            self._totals.add(at, 1)

    def add_all(self, keys: list[bytes]) -> None:
        """Insert keys that are not in the set; many are sorted in with the blocks around them."""
        size = limits.BLOCK_KEYS
        if len(keys) > size:
            first = max(bisect_right(self._firsts, min(keys)) - 1, 0)
            end = max(bisect_right(self._firsts, max(keys)), 1)
            if (end - first) * size <= _SORTED_PER_INSERT * len(keys):
                merged = sorted(chain(*self._blocks[first:end], keys))
                starts = range(0, len(merged), size)
                self._blocks[first:end] = [merged[at : at + size] for at in starts]
                self._firsts[first:end] = merged[::size]
                self._totals = None
                return
        for key in keys:
            self.add(key)

    def remove(self, key: bytes) -> None:
        """Remove a key that is in the set."""
        at = max(bisect_right(self._firsts, key) - 1, 0)
        block = self._blocks[at]
        del block[bisect_left(block, key)]
        if self._totals is not None:
            self._totals.add(at, -1)
        if block:
            self._firsts[at] = block[0]
        elif len(self._blocks) > 1:
            del self._blocks[at]
            del self._firsts[at]
            self._totals = None
        else:
            self._firsts[at] = b""

    def free(self, keys_count: int) -> bool:
        """Free about so many keys of a set that nobody needs any more; whether they were the last."""
        del self._blocks[-1 - keys_count // limits.BLOCK_KEYS :]
        return not self._blocks

    def count(self, start: bytes, end: bytes | None) -> int:
        """How many keys are in a range, in O(log n)."""
        blocks = self._blocks
        first = max(bisect_right(self._firsts, start) - 1, 0)
        last = len(blocks) if end is None else bisect_left(self._firsts, end)
        if last <= first:
            return 0
        if last - first <= limits.BLOCKS_COUNTED:
            count = sum(map(len, blocks[first:last]))
        else:
            if self._totals is None:
                self._totals = RunningTotals(map(len, blocks))
            count = self._totals.between(first, last)
        count -= bisect_left(blocks[first], start)
        if end is not None:
            count -= len(blocks[last - 1]) - bisect_left(blocks[last - 1], end)
        return max(count, 0)

    def take(self, start: bytes, end: bytes | None, keys_max: int) -> list[bytes]:
        """The first keys of ``scan``, several times as fast."""
        at = max(bisect_right(self._firsts, start) - 1, 0)
        position = bisect_left(self._blocks[at], start)
        keys: list[bytes] = []
        while len(keys) < keys_max and at < len(self._blocks):
            keys += self._blocks[at][position : position + keys_max - len(keys)]
            if end is not None and keys and keys[-1] >= end:
                return keys[: bisect_left(keys, end)]
            at, position = at + 1, 0
        return keys

    def scan(self, start: bytes, end: bytes | None) -> Iterator[bytes]:
        """Keys with start <= key < end; no end means to the last."""
        at = max(bisect_right(self._firsts, start) - 1, 0)
        position = bisect_left(self._blocks[at], start)
        while at < len(self._blocks):
            block = self._blocks[at]
            if end is not None and block and block[-1] >= end:
                yield from block[position : bisect_left(block, end)]
                return
            yield from block[position:] if position else block
            position = 0
            at += 1
