"""Conditions that may begin and end between two samples: a full disk, an alarm, a broken link."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Generic, TypeVar

K = TypeVar("K")
V = TypeVar("V")


class Conditions(Generic[K, V]):
    """What a sample has to tell: what is wrong now, and what came and went since the last one.

    What the last sample has told, and has ended since, is not told again: the charm takes the newest
    sample for the present.
    """

    def __init__(self) -> None:
        self._present: dict[K, V] = {}
        self._untold: dict[K, V] = {}
        self._told: set[K] = set()

    def look(self, found: Mapping[K, V]) -> None:
        """Take the present state, in which a false value means that all is well.

        What only one look shows is not kept, such as a connection that is being replaced.
        """
        former, self._present = self._present, {key: one for key, one in found.items() if one}
        self._told &= self._present.keys()
        for key in (former.keys() & self._present.keys()) - self._told:
            self._untold[key] = self._present[key]

    def forget(self) -> None:
        """Leave out what has ended."""
        self._untold.clear()

    def take(self) -> dict[K, V]:
        """The conditions of the interval that ends with the last look."""
        found = self._untold | self._present
        self._untold, self._told = {}, set(self._present)
        return found
