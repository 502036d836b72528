"""Duration of recent log syncs: whether the event loop may sync a small write itself."""

from __future__ import annotations

from typing import Final

FAST_MAX_S: Final = 0.002
WEIGHT: Final = 1 / 8
"""Of the latest one in the average. A slow one now and then is usual: the store's commits share the disk."""


class LatestSyncs:
    """A moving average."""

    __slots__ = ("_average_s",)

    def __init__(self) -> None:
        self._average_s = 0.0

    @property
    def are_fast(self) -> bool:
        """Whether the loop loses less time with a sync than with handing it over."""
        return self._average_s < FAST_MAX_S

    def note(self, elapsed_s: float) -> None:
        """One more has ended."""
        self._average_s += (elapsed_s - self._average_s) * WEIGHT
