"""The ranges that are watched, found by a key without trying each.

All keys of a range begin with its *stem*: what its first key and its end begin with. Where each of
thousands of clients watches a prefix of its own, their stems have a few lengths.
"""

from __future__ import annotations

Range = tuple[bytes, bytes]
"""First key and end; an end of one zero byte means that there is none."""


class WatchedRanges:
    """A set of ranges."""

    __slots__ = ("by_length",)

    def __init__(self) -> None:
        self.by_length: dict[int, dict[bytes, dict[Range, None]]] = {}
        """By the length of their stems, then by these."""

    def add(self, watched: Range) -> None:
        """Add a range, unless it is there."""
        stem = _stem_of(watched)
        self.by_length.setdefault(len(stem), {}).setdefault(stem, {})[watched] = None

    def remove(self, watched: Range) -> None:
        """Remove a range that is there."""
        stem = _stem_of(watched)
        stems = self.by_length[len(stem)]
        del stems[stem][watched]
        if not stems[stem]:
            del stems[stem]
            if not stems:
                del self.by_length[len(stem)]


def _stem_of(watched: Range) -> bytes:
    start, end = watched
    if end == b"\0":
        return b""
    differing = (at for at, pair in enumerate(zip(start, end, strict=False)) if pair[0] != pair[1])
    return start[: next(differing, len(end))]
