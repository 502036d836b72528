"""Sums over a list of numbers that change: a Fenwick tree."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import accumulate


class RunningTotals:
    """Changing one number and summing a run of them both cost O(log n)."""

    __slots__ = ("_tree",)

    def __init__(self, numbers: Iterable[int]) -> None:
        totals = [0, *accumulate(numbers)]
        self._tree = [total - totals[at & at - 1] for at, total in enumerate(totals)]

    def add(self, at: int, change: int) -> None:
        """Change the number at an index."""
        tree = self._tree
        at += 1
        while at < len(tree):
            tree[at] += change
            at += at & -at

    def between(self, first: int, end: int) -> int:
        """The sum of the numbers with first <= index < end."""
        tree, total = self._tree, 0
        while end > first:
            total += tree[end]
            end &= end - 1
        while first > end:
            total -= tree[first]
            first &= first - 1
        return total
