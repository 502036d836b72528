"""How many keys exist in each block of the key space, for a store whose index is on disk.

Counting a range for the first time scans it, and divides it into blocks on the way. From then on every
creation and deletion updates its block, and a count scans only the two blocks at its ends.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort

from raftkv.store.running_totals import RunningTotals


class BlockCounts:
    """Blocks cover all keys; each reaches from its first key to that of the next."""

    __slots__ = ("_counts", "_firsts", "_totals", "_uncounted")

    def __init__(self) -> None:
        self._firsts = [b""]
        self._counts = [0]
        self._uncounted = [b""]
        """The first keys of the blocks whose count means nothing, in order."""
        self._totals: RunningTotals | None = None
        """Made when a count needs it, and dropped when a block splits."""

    def __len__(self) -> int:
        return len(self._firsts)

    def add(self, key: bytes, change: int) -> None:
        """Change the count of the block that holds a key."""
        at = bisect_right(self._firsts, key) - 1
        self._counts[at] += change
        if self._totals is not None:
            self._totals.add(at, change)

    def remove_all(self, keys: list[bytes]) -> None:
        """Keys were deleted; there may be a million."""
        keys = sorted(keys)
        done = 0
        while done < len(keys):
            end = self.block_of(keys[done])[1]
            stop = len(keys) if end is None else bisect_left(keys, end, done)
            self.add(keys[done], done - stop)
            done = stop

    def block_of(self, key: bytes) -> tuple[bytes, bytes | None, bool]:
        """(first key, end, whether it is counted) of the block that holds a key."""
        at = bisect_right(self._firsts, key)
        first = self._firsts[at - 1]
        end = self._firsts[at] if at < len(self._firsts) else None
        return first, end, self._next_uncounted(first) != first

    def _next_uncounted(self, first: bytes) -> bytes | None:
        at = bisect_left(self._uncounted, first)
        return self._uncounted[at] if at < len(self._uncounted) else None

    def sum_from(self, first: bytes, end: bytes | None) -> tuple[int, bytes | None]:
        """Sum the counted blocks that follow each other from a block's first key, up to ``end``.

        Returns their keys, and the first key of the block behind them if there is one.
        """
        stops = [key for key in (end, self._next_uncounted(first)) if key is not None]
        last = bisect_right(self._firsts, min(stops)) - 1 if stops else len(self._firsts)
        if self._totals is None:
            self._totals = RunningTotals(self._counts)
        count = self._totals.between(bisect_left(self._firsts, first), last)
        return count, self._firsts[last] if last < len(self._firsts) else None

    def record(self, first: bytes, end: bytes | None, count: int) -> None:
        """Make a counted block of a part of an uncounted one."""
        at = self._split(first)
        if end is not None:
            self._split(end)
        del self._uncounted[bisect_left(self._uncounted, first)]
        self._counts[at], self._totals = count, None

    def _split(self, key: bytes) -> int:
        """The index of the block that begins at a key; a new one is uncounted."""
        at = bisect_left(self._firsts, key)
        if self._firsts[at : at + 1] != [key]:
            self._firsts.insert(at, key)
            self._counts.insert(at, 0)
            insort(self._uncounted, key)
        return at

    def forget(self, first: bytes) -> None:
        """Have a counted block that has grown too large counted again, in smaller ones."""
        insort(self._uncounted, first)
